"""The package's page and the release's notes. Both are shown outside the repository, where relative links break."""

import posixpath
import re
from dataclasses import dataclass
from typing import Final

from charts.generate import VERSION
from release.registry import Registry
from release.tools import ROOT, ReleaseError

TAG: Final = f"v{VERSION}"
_REPOSITORY: Final = re.compile(r"https?://[\w.:-]+(/[\w.-]+)+(?<!\.git)")
# Code, which stays as it is; or the start of a link or a picture, and its relative target.
_LINK: Final = re.compile(
    r"""```.*?```|`[^`]*`|(?P<start>\]\(|^\[[^\]\n]+\]: +|(?:href|src|srcset)=")(?!\w+:)(?P<target>[^\s)"]+)""",
    re.DOTALL | re.MULTILINE,
)
_PICTURES: Final = (".gif", ".jpg", ".png", ".svg", ".webp")
_INSTALL: Final = """\
## Install

For a Celery application, with a broker for development (`sybline dev`):

```sh
pip install "sybline[broker,celery]{package}"
```

On Kubernetes, the operator and a cluster of three members:

```sh
helm upgrade --install sybline-operator {charts}/sybline-operator --version {version}{flags} \\
  --namespace sybline-system --create-namespace --wait
helm upgrade --install orders {charts}/sybline-cluster --version {version}{flags} \\
  --set spec.amqp.enabled=true
```

The broker's image is `{image}`.
"""


@dataclass(frozen=True, slots=True)
class Pages:
    """The pages of a release in a GitHub repository. An invalid URL or a broken link raises ReleaseError."""

    repository: str
    registry: Registry
    is_on_index: bool  # Otherwise the wheel is only a file of the release, and the name may be someone else's.

    def __post_init__(self) -> None:
        if not _REPOSITORY.fullmatch(self.repository):
            raise ReleaseError(f"REPOSITORY is {self.repository!r}, but must be a URL as https://HOST/OWNER/NAME")

    @property
    def urls(self) -> dict[str, str]:
        """Return the links beside the package's page."""
        files = {"Documentation": "docs/index.md", "Changelog": "CHANGELOG.md"}
        return {"Source": self.repository} | {name: self._resolve(path, "README.md") for name, path in files.items()}

    def build_readme(self) -> str:
        """Return the README, with the commands to install after its first paragraph."""
        text = self._read("README.md").replace(", and no public packages or images", "")
        title, opening, rest = text.split("\n\n", 2)
        clone = f"## Try it in a clone\n\n```sh\ngit clone --branch {TAG} {self.repository} sybline && cd sybline\n```"
        return f"{title}\n\n{opening}\n\n{self._describe_install()}\n{clone}\n\n{rest}"

    def build_notes(self) -> str:
        """Return the release's notes without their title, followed by the commands to install."""
        _, _, text = self._read(path := f"docs/releases/{VERSION}.md").partition("\n\n")
        entry = "".join(line for line in self._read("CHANGELOG.md").splitlines() if f"[{VERSION}]" in line)
        for page, words in ((path, text), ("CHANGELOG.md", entry)):
            if "not released yet" in words.lower():
                raise ReleaseError(f'{page} says "not released yet"')
        return f"{text}\n{self._describe_install()}"

    def _describe_install(self) -> str:
        wheel = f"{self.repository}/releases/download/{TAG}/sybline-{VERSION}-py3-none-any.whl"
        return _INSTALL.format(
            package=f"=={VERSION}" if self.is_on_index else f" @ {wheel}",
            charts=self.registry.charts,
            flags="".join(f" {each}" for each in self.registry.helm_flags),
            version=VERSION,
            image=self.registry.image("sybline"),
        )

    def _read(self, page: str) -> str:
        text = (ROOT / page).read_text(encoding="utf-8")
        return _LINK.sub(lambda link: link["start"] + self._resolve(link["target"], page) if link[1] else link[0], text)

    def _resolve(self, target: str, page: str) -> str:
        file, sign, anchor = target.partition("#")
        path = posixpath.normpath(posixpath.join(posixpath.dirname(page), file)) if file else page
        if path.startswith(("..", "/")) or not (ROOT / path).exists():
            raise ReleaseError(f"{page} links to {target}, which is not in the repository")
        return f"{self.repository}/{'raw' if path.endswith(_PICTURES) else 'blob'}/{TAG}/{path}{sign}{anchor}"
