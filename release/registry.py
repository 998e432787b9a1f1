"""The OCI registry of a release, and the names of the images and charts in it."""

import re
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from charts.generate import VERSION
from release.tools import ReleaseError, run

# Docker takes a first part without a dot or a port for an account on its default registry, and Helm for a host.
_ADDRESS: Final = re.compile(
    r"(localhost|[a-z0-9-]+(\.[a-z0-9-]+)+|[a-z0-9-]+(?=:))(:\d{1,5})?(/[a-z0-9]+((\.|__?|-+)[a-z0-9]+)*)*"
)
_LOOPBACK: Final = re.compile(r"(localhost|127(\.\d+){3})([:/]|$)")
_DIGEST: Final = re.compile(r"^Digest:\s+(sha256:[0-9a-f]{64})$", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Registry:
    """A registry and a path in it. An invalid address raises ReleaseError."""

    address: str

    def __post_init__(self) -> None:
        if not _ADDRESS.fullmatch(self.address):
            raise ReleaseError(
                f"REGISTRY is {self.address!r}, but must be HOST[:PORT][/PATH] in lower case and without a scheme, "
                "as in `make release REGISTRY=registry.example/team`"
            )
        if f".{self.address.partition('/')[0]}".endswith(".docker.io"):
            raise ReleaseError(f"REGISTRY is on Docker Hub, which rejects nested names such as {self.charts}/NAME")

    @property
    def charts(self) -> str:
        return f"oci://{self.address}/charts"

    @property
    def helm_flags(self) -> list[str]:
        return ["--plain-http"] if _LOOPBACK.match(self.address) else []  # as Docker does by itself

    def repository(self, name: str) -> str:
        """Return the name of an image without its tag."""
        return f"{self.address}/{name}"

    def image(self, name: str) -> str:
        """Return the name of an image of this release."""
        return f"{self.repository(name)}:{VERSION}"

    def push_chart(self, name: str, package: Path) -> str:
        """Push a packaged chart, and return its reference with the digest."""
        printed = run("helm", "push", package, self.charts, *self.helm_flags)
        return f"{self.image(f'charts/{name}')}@{find_digest(printed)}"


def find_digest(printed: str) -> str:
    """Return the digest that Helm or buildx printed, or raise ReleaseError."""
    found = _DIGEST.search(printed)
    if found is None:
        raise ReleaseError(f"there is no digest in this output:\n{printed}")
    return found[1]
