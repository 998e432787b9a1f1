"""The packages of the compared applications, installed in build/comparison from requirements/comparison.

One environment has the newest of each. A *layer* is a directory with other releases, such as Celery 5.3, which comes
first in a program's path. `python -m tests.frameworks.comparison.environments` installs them all ahead of the tests.
"""

import fcntl
import shutil
import subprocess
import sys
from collections.abc import Iterable
from functools import cache
from pathlib import Path

from tests.support.cluster import ROOT

LOCKS = ROOT / "requirements" / "comparison"
INSTALLED = ROOT / "build" / "comparison"
PRE_RELEASE = "celery-pre"  # The only layer without a lock: the newest that is published.
INSTALL_S = 500.0


@cache
def python() -> Path:
    """Return the interpreter of the environment."""
    place, lock = INSTALLED / "base", LOCKS / "base.txt"
    install = ("pip", "install", "--python", place / "bin" / "python", "--no-build-isolation")
    commands = [
        ("venv", "--python", sys.executable, place),
        (*install, "--require-hashes", "-r", ROOT / "requirements" / "build.txt"),
        (*install, "--require-hashes", "-r", lock),
        (*install, "--no-deps", "-e", ROOT),
    ]
    _install(place, lock.read_text(), commands)
    return place / "bin" / "python"


@cache
def layer(name: str) -> Path:
    """Return the directory of a layer, which is named as its lock."""
    place = INSTALLED / name
    install = ("pip", "install", "--python", python(), "--target", place)
    if name == PRE_RELEASE:
        pins = _uv(("pip", "compile", "--python", python(), "--no-header", "--prerelease=allow", "-"), "celery")
        print(pins)
        _install(place, pins, [(*install, *(line for line in pins.splitlines() if "==" in line))])
    else:
        lock = LOCKS / f"{name}.txt"
        _install(place, lock.read_text(), [(*install, "--no-deps", "--require-hashes", "-r", lock)])
    return place


def _install(place: Path, pins: str, commands: Iterable[Iterable[object]]) -> None:
    """Fill a directory, unless it has these pins. Other processes wait for that."""
    INSTALLED.mkdir(parents=True, exist_ok=True)
    stamp = place / "pins.txt"
    with (INSTALLED / f"{place.name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not stamp.exists() or stamp.read_text() != pins:
            shutil.rmtree(place, ignore_errors=True)
            for command in commands:
                _uv(command)
            stamp.write_text(pins)


def _uv(arguments: Iterable[object], given: str = "") -> str:
    command = [str(ROOT / ".venv-tools" / "bin" / "uv"), *map(str, arguments)]
    ran = subprocess.run(command, input=given, capture_output=True, text=True, timeout=INSTALL_S, check=False)
    assert ran.returncode == 0, ran.stderr
    return ran.stdout


if __name__ == "__main__":
    print(python(), *(layer(lock.stem) for lock in sorted(LOCKS.glob("*-*.txt"))), sep="\n")
