"""The two images of the working tree. Their tag is a hash of their content, so an unchanged tree builds nothing."""

import hashlib
import re
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from charts.generate import VERSION
from tests.e2e.kube import Failed, run
from tests.e2e.processes import stream
from tests.support.releases import LATEST, installed

ROOT: Final = Path(__file__).resolve().parents[2]
CONTEXT: Final = (
    "pyproject.toml",
    "README.md",
    "LICENSE",
    "requirements/*.txt",
    "release/pip-target.sh",
    "broker/src/**/*",
    "operator/src/**/*",
)  # as .dockerignore has it
DOCKERFILES: Final = {"broker": "broker/Dockerfile", "operator": "operator/Dockerfile"}
# Only long runs need these: the example, and the broker of the last release.
EXTRAS: Final = {"shop": f"django-shop:{VERSION}", "release": f"sybline:release-{LATEST}"}
BUILD_S: Final = 1_200.0  # the first time; later the layers with the requirements exist


@dataclass(frozen=True, slots=True)
class Images:
    """Names with their tags."""

    broker: str
    operator: str

    @property
    def both(self) -> tuple[str, str]:
        """Return both names, the broker's first."""
        return self.broker, self.operator

    @property
    def released(self) -> tuple[str, str]:
        """Return the names in charts and examples, in the same order."""
        return f"sybline:{VERSION}", f"sybline-operator:{VERSION}"


def wanted_images() -> Images:
    """Return the names of this tree's images."""
    tag = content_tag(ROOT)
    return Images(f"sybline:{tag}", f"sybline-operator:{tag}")


def content_tag(root: Path) -> str:
    """Return a tag that changes with any file that gets into an image."""
    digest = hashlib.sha256()
    for path in sorted(_context(root)):
        digest.update(f"{path.relative_to(root)}\0{path.stat().st_size}\0".encode())
        digest.update(path.read_bytes())
    return f"e2e-{digest.hexdigest()[:12]}"


def build(images: Images, *, network: str = "default") -> None:
    """Build the images that the Docker engine does not have. Tag both also with the names of the release.

    Raises:
        Failed: a build ended with an error or not in time.
    """
    for part, image, released in zip(DOCKERFILES, images.both, images.released, strict=True):
        if not _is_built(image):
            _build(DOCKERFILES[part], image, network, ROOT)
        run(["docker", "tag", image, released])


def build_extra(name: str, *, network: str = "default") -> str:
    """Build one of EXTRAS, after the images of the tree, and return its name with the tag."""
    if name == "shop":
        context, file = ROOT / "examples/django-shop", "Dockerfile"
    else:
        context, file = installed().source, DOCKERFILES["broker"]
    _build(file, EXTRAS[name], network, context)
    return EXTRAS[name]


def base_pythons(*extras: str) -> set[str]:
    """Return the versions of Python on whose images those of this tree and these EXTRAS are built."""
    trees = [ROOT, *([installed().source] if "release" in extras else [])]
    texts = ((tree / file).read_text() for tree in trees for file in DOCKERFILES.values())
    return {version for text in texts for version in re.findall(r"^ARG BASE=python:(.+)-slim$", text, re.MULTILINE)}


def _build(file: str, image: str, network: str, context: Path) -> None:
    options = ["--quiet", "--network", network, "-f", file, "-t", image]
    stream(["docker", "build", *options, "."], cwd=context, deadline_s=BUILD_S)


def _is_built(image: str) -> bool:
    try:
        run(["docker", "image", "inspect", "--format", "{{.Id}}", image])
    except Failed:
        return False
    return True


def _context(root: Path) -> list[Path]:
    found = [path for pattern in (*CONTEXT, *DOCKERFILES.values()) for path in root.glob(pattern)]
    return [path for path in found if path.is_file() and "__pycache__" not in path.parts]
