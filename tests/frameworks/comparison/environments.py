"""The packages of the compared applications, installed in build/comparison from requirements/comparison.

One environment has the newest of each. A *layer* is a directory with other releases, such as Celery 5.6, which comes
first in a program's path. A release of Sybline gets its own Python and its own locks.
`python -m tests.frameworks.comparison.environments` installs those of this tree ahead of the tests.
"""

import fcntl
import shutil
import subprocess
import sys
from collections.abc import Iterable
from functools import cache
from pathlib import Path

from tests.support import releases
from tests.support.cluster import ROOT

CURRENT = "current"  # In place of the commit of a release.
LOCKS = "requirements/comparison"
INSTALLED = ROOT / "build" / "comparison"
PRE_RELEASE = "celery-pre"  # The only layer without a lock: the newest that is published.
INSTALL_S = 500.0


def tree(package: str) -> Path:
    """Return the source of this program or of a release."""
    return ROOT if package == CURRENT else releases.installed(package).source


@cache
def python(package: str = CURRENT) -> Path:
    """Return the interpreter of the environment."""
    place, lock = INSTALLED / package / "base", tree(package) / LOCKS / "base.txt"
    interpreter = sys.executable if package == CURRENT else releases.installed(package).python
    install = ("pip", "install", "--python", place / "bin" / "python", "--no-build-isolation", "--no-deps")
    commands = [
        ("venv", "--no-project", "--python", interpreter, place),
        (*install, "--require-hashes", "-r", tree(package) / "requirements" / "build.txt"),
        (*install, "--require-hashes", "-r", lock),
        (*install, "-e", tree(package)),
    ]
    # An editable install keeps the entry points that the project had at that time.
    _install(place, lock.read_text() + (tree(package) / "pyproject.toml").read_text(), commands)
    return place / "bin" / "python"


@cache
def layer(name: str, package: str = CURRENT) -> Path:
    """Return the directory of a layer, which is named as its lock."""
    place = INSTALLED / package / name
    install = ("pip", "install", "--python", python(package), "--target", place)
    if name == PRE_RELEASE:
        pins = _uv(("pip", "compile", "--python", python(package), "--no-header", "--prerelease=allow", "-"), "celery")
        print(pins)
        _install(place, pins, [(*install, *(line for line in pins.splitlines() if "==" in line))])
    else:
        lock = tree(package) / LOCKS / f"{name}.txt"
        _install(place, lock.read_text(), [(*install, "--no-deps", "--require-hashes", "-r", lock)])
    return place


def _install(place: Path, pins: str, commands: Iterable[Iterable[object]]) -> None:
    """Fill a directory, unless it has these pins. Other processes wait for that."""
    place.parent.mkdir(parents=True, exist_ok=True)
    stamp = place / "pins.txt"
    with (place.parent / f"{place.name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not stamp.exists() or stamp.read_text() != pins:
            shutil.rmtree(place, ignore_errors=True)
            for command in commands:
                _uv(command)
            stamp.write_text(pins)


def _uv(arguments: Iterable[object], given: str = "") -> str:
    command = [str(releases.UV), "--no-config", *map(str, arguments)]
    ran = subprocess.run(command, input=given, capture_output=True, text=True, timeout=INSTALL_S, check=False)
    assert ran.returncode == 0, ran.stderr
    return ran.stdout


if __name__ == "__main__":
    print(python(), *(layer(lock.stem) for lock in sorted((ROOT / LOCKS).glob("*-*.txt"))), sep="\n")
