"""The versions of grpcio and protobuf without which no server starts.

The extras `broker` and `operator` require them. But the client allows older ones, and pip does not remember extras, so
the installation of another package can downgrade them without a warning.
"""

import re
from importlib import import_module
from typing import Final, NamedTuple


class OutdatedPackageError(Exception):
    """A package is good enough for the client, but not for a server."""


class PackageFloor(NamedTuple):
    """The versions of a package that a server accepts."""

    package: str
    module: str
    lowest: str

    @property
    def requirement(self) -> str:
        """The requirement as pyproject.toml writes it."""
        return f"{self.package}>={self.lowest}"


SERVER_FLOORS: Final = (
    # In some earlier versions, one request with a path that is not UTF-8 ends the listener.
    PackageFloor("grpcio", "grpc", "1.86.1"),
    PackageFloor("protobuf", "google.protobuf", "7.35.1"),
)


def check_server_packages(extra: str) -> None:
    """Check the packages that this process has imported, or would import.

    Raises:
        OutdatedPackageError: one has a version that the `extra` does not allow.
    """
    for floor in SERVER_FLOORS:
        found = import_module(floor.module).__version__
        if _numbers(found) < _numbers(floor.lowest):
            raise OutdatedPackageError(
                f"a server needs {floor.requirement}, and {found} is installed: install sybline[{extra}], in an "
                "environment of its own if an application needs that version"
            )


def _numbers(version: str) -> list[int]:
    return [int(each) for each in re.findall(r"\d+", version)[:3]]
