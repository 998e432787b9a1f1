"""The files of a release: the package, the charts, install.yaml, compose.yaml and the checksums."""

import hashlib
import shutil
import sys
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from charts.generate import CHARTS, KUBE_VERSION_FLAG, MANIFEST, VERSION
from release.images import BROKER, OPERATOR
from release.pages import Pages
from release.registry import Registry
from release.tools import ROOT, ReleaseError, run

CHART_NAMES: Final = ("sybline-operator", "sybline-cluster")
REFERENCES: Final = "references.txt"  # the images and charts in the registry, by digest; the workflow signs each line
CHECKSUMS: Final = "SHA256SUMS"
NOTES: Final = "NOTES.md"


def build_package(pages: Pages | None, output: Path) -> None:
    """Build the sdist and the wheel. A commit always gives the same bytes, so an upload can be repeated."""
    build = (sys.executable, "-m", "hatchling", "build", "-d")
    with tempfile.TemporaryDirectory(prefix="sybline-package-") as directory:
        source = Path(directory, f"sybline-{VERSION}")
        run(*build, directory, "-t", "sdist")
        run("tar", "-C", directory, "-xf", f"{source}.tar.gz")
        (source / "PKG-INFO").unlink()  # It has the README of the repository.
        if pages is not None:
            (source / "README.md").write_text(pages.build_readme(), encoding="utf-8")
            with (source / "pyproject.toml").open("a", encoding="utf-8") as project:
                project.write("\n[project.urls]\n" + "".join(f'{name} = "{url}"\n' for name, url in pages.urls.items()))
        run(*build, output, cwd=source)


def package_charts(registry: Registry, output: Path) -> dict[str, Path]:
    """Package the charts with the registry's images as their defaults, and return the packages by name.

    The defaults are tags without digests, so that setting `image.repository` alone still works.
    """
    with tempfile.TemporaryDirectory(prefix="sybline-charts-") as directory:
        copies = [shutil.copytree(CHARTS / name, Path(directory, name)) for name in CHART_NAMES]
        values = Path(directory, "sybline-operator/values.yaml")
        changes = {
            f"repository: {OPERATOR}\n": f"repository: {registry.repository(OPERATOR)}\n",
            f"brokerImage: {BROKER}:{VERSION}\n": f"brokerImage: {registry.image(BROKER)}\n",
        }
        values.write_text(_replace(values, changes), encoding="utf-8")
        run("helm", "lint", KUBE_VERSION_FLAG, *copies)
        run("helm", "package", *copies, "--destination", output)
    return {name: output / f"{name}-{VERSION}.tgz" for name in CHART_NAMES}


def write_manifests(images: Mapping[str, str], output: Path) -> None:
    """Write install.yaml and compose.yaml. They name images by digest, so their checksums cover the images too."""
    broker = {f"{BROKER}:{VERSION}": images[BROKER]}
    install = {f"{OPERATOR}:{VERSION}": images[OPERATOR], **broker, "operator/install.yaml": "install.yaml"}
    (output / "install.yaml").write_text(_replace(MANIFEST, install), encoding="utf-8")
    (output / "compose.yaml").write_text(_replace(ROOT / "compose.yaml", broker), encoding="utf-8")


def write_checksums(output: Path) -> None:
    """Write the checksums of all files in the format of `sha256sum`."""
    lines = [f"{hashlib.sha256(path.read_bytes()).hexdigest()}  {path.name}\n" for path in sorted(output.iterdir())]
    (output / CHECKSUMS).write_text("".join(lines), encoding="utf-8")


def _replace(path: Path, changes: Mapping[str, str]) -> str:
    text = path.read_text(encoding="utf-8")
    for old, new in changes.items():
        if old not in text:
            raise ReleaseError(f"{path.name} does not contain {old.strip()!r}; run `make manifest`")
        text = text.replace(old, new)
    return text
