"""Runs the programs that make a release."""

import shlex
import subprocess
import sys
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).resolve().parents[1]
COMMAND_TIMEOUT_S: Final = 1_800.0
_PREREQUISITES: Final = {
    "git": ("git", "rev-parse", "HEAD"),
    "a running Docker engine": ("docker", "version"),
    "Docker's buildx plugin": ("docker", "buildx", "version"),
    "Helm": ("helm", "version"),
    "Syft": ("syft", "version"),
}


class ReleaseError(Exception):
    """The release cannot be made; the text says why."""


def run(*words: str | Path, quiet: bool = False, cwd: Path = ROOT) -> str:
    """Run a command, and return its standard output followed by its standard error.

    Raises:
        ReleaseError: the program is missing, failed or timed out.
    """
    command = [str(word) for word in words]
    if not quiet:
        sys.stderr.write(f"$ {shlex.join(command)}\n")
    try:
        ran = subprocess.run(  # noqa: S603 - no shell
            command, cwd=cwd, capture_output=True, text=True, timeout=COMMAND_TIMEOUT_S, check=False
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise ReleaseError(f"{command[0]}: {error}") from error
    printed = ran.stdout + ran.stderr
    if ran.returncode:
        raise ReleaseError(f"`{shlex.join(command)}` exited with status {ran.returncode}:\n{printed.rstrip()}")
    return printed


def require_tools() -> None:
    """Raise a ReleaseError that names every missing prerequisite."""
    missing = []
    for name, command in _PREREQUISITES.items():
        try:
            run(*command, quiet=True)
        except ReleaseError:
            missing.append(f"{name} (`{shlex.join(command)}` fails)")
    if missing:
        raise ReleaseError(f"a release needs {', '.join(missing)}")
