"""`sybline version`: the versions of Sybline, Python and the main packages."""

import argparse
import platform
from importlib.metadata import PackageNotFoundError
from importlib.metadata import version as version_of
from typing import Any

from sybline.cli.arguments import add_command

_SHOWN = ("grpcio", "protobuf", "pysyncobj")


def add_to(commands: Any) -> None:
    """Register the command."""
    parser = add_command(
        commands, "version", "print the version", description="Print the versions in use, on one line."
    )
    parser.set_defaults(run=run)


def run(_: argparse.Namespace) -> int:
    """Print the versions on one line."""
    parts = [f"Python {platform.python_version()}", *(f"{n} {installed_version(n)}" for n in _SHOWN)]
    print(f"sybline {installed_version('sybline')} ({', '.join(parts)})")
    return 0


def installed_version(distribution: str) -> str:
    """Return the version of an installed distribution."""
    try:
        return version_of(distribution)
    except PackageNotFoundError:
        return "not installed"
