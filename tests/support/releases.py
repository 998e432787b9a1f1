"""The last release of Sybline, taken from git and run beside this program, with its own Python and its own lock.

Code that a test hands to that Python must parse there, or come from the release's tree.
"""

import fcntl
import json
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.support.cluster import ROOT, SYBLINE
from tests.support.needs import missing

LATEST = "89f4142b9"  # 0.11.0
LATEST_VERSION = 11  # of its state
PYTHON = "3.12"  # of its images
UV = ROOT / ".venv-tools" / "bin" / "uv"
INSTALLED = ROOT / "build" / "releases"
INSTALL_S = 600.0
STATE_S = 120.0
# A release refuses settings that it does not know. Those are the ones that `Cluster` gives every member.
RUN = """\
#!/bin/sh
unset SYBLINE_GRPC__DRAIN_S
PYTHONPATH="{source}/broker/src${{PYTHONPATH:+:$PYTHONPATH}}" exec "{python}" {arguments}"$@"
"""


@dataclass(frozen=True)
class Release:
    """A program that members can be started with."""

    program: Path

    @property
    def python(self) -> Path:
        """Return the interpreter that has this release."""
        return self.program.with_name("python")

    @property
    def source(self) -> Path:
        """Return the tree of an installed release."""
        return self.program.parents[1] / "source"


THIS = Release(SYBLINE)


def installed(commit: str = LATEST) -> Release:
    """Return a release. The first call installs it, and other processes wait for that."""
    place = INSTALLED / commit
    INSTALLED.mkdir(parents=True, exist_ok=True)
    with (INSTALLED / f"{commit}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (place / "installed").exists():
            shutil.rmtree(place, ignore_errors=True)
            _install(commit, place)
            (place / "installed").touch()
    return Release(place / "bin" / "sybline")


def _install(commit: str, place: Path) -> None:
    source, programs, python = place / "source", place / "bin", place / "venv" / "bin" / "python"
    source.mkdir(parents=True)
    programs.mkdir()
    archive = subprocess.run(["git", "archive", commit], cwd=ROOT, capture_output=True, check=True, timeout=INSTALL_S)
    subprocess.run(["tar", "x"], cwd=source, input=archive.stdout, check=True, timeout=INSTALL_S)
    pinned = source / ".python-version"
    version = pinned.read_text().strip() if pinned.exists() else PYTHON
    found = _uv("python", "find", "--system", "--no-project", version, check=False)
    if found.returncode != 0:
        missing(f"{commit} runs on Python {version}: put it in PATH, or run `{UV} python install {version}`")
    _uv("venv", "--no-project", "--python", found.stdout.strip(), place / "venv")
    install = ("pip", "install", "--python", python, "--no-build-isolation", "--no-deps")
    for lock in ("build.txt", "dev.txt"):
        _uv(*install, "--require-hashes", "-r", source / "requirements" / lock)
    _uv(*install, "--editable", source)
    for name, arguments in (("python", ""), ("sybline", "-m sybline ")):
        write_program(programs / name, source, python, arguments)


def _uv(*arguments: str | Path, check: bool = True) -> subprocess.CompletedProcess[str]:
    # Without --no-config, uv would apply the Python and the overrides of this tree to the release.
    command = [UV, "--no-config", *arguments]
    done = subprocess.run(command, cwd=INSTALLED, capture_output=True, text=True, timeout=INSTALL_S, check=False)
    assert done.returncode == 0 or not check, done.stderr
    return done


def write_program(program: Path, source: Path, python: Path, arguments: str) -> None:
    """Write a script that runs an interpreter with the Sybline of a tree."""
    program.write_text(RUN.format(source=source, python=python, arguments=arguments))
    program.chmod(0o755)


@dataclass(frozen=True)
class StoredState:
    """The replicated state that a data directory leads to."""

    last: int  # entry of the log
    version: int
    digest: str  # of the state's dump


def stored_state(release: Release, data_dir: Path, *, cluster_id: str, until: int | None = None) -> StoredState:
    """Return the state that a release finds in a copy of a stopped member's directory, up to an entry of its log."""
    copy = data_dir.with_name(f"{data_dir.name}-copy")
    subprocess.run(["cp", "--recursive", "--sparse=always", str(data_dir), str(copy)], check=True, timeout=STATE_S)
    try:
        found = subprocess.run(
            [str(release.python), "-c", _STORED_STATE, str(copy), cluster_id, str(until or 0)],
            capture_output=True,
            text=True,
            timeout=STATE_S,
            check=False,
        )
        assert found.returncode == 0, found.stderr
        told: dict[str, Any] = json.loads(found.stdout.splitlines()[-1])
        return StoredState(**told)
    finally:
        shutil.rmtree(copy)


_STORED_STATE = """
import hashlib, json, sys
try:
    from sybline.replication.calls.machine_state import MachineState
    from sybline.replication.counters import Counters
    from sybline.storage.journal import COMMAND, Journal
except ModuleNotFoundError:  # the first release
    from sybline.replication.journal import COMMAND, Journal
    from sybline.replication.machine_state import MachineState
    from sybline.replication.measures import Counters
from sybline.state_machine.machine import StateMachine

directory, cluster_id, until = sys.argv[1], sys.argv[2], int(sys.argv[3])
journal = Journal.open(directory, cluster_id=cluster_id, member=None)
state = MachineState(factory=StateMachine, replied=lambda *_: None, counters=Counters())
saved = journal.load_checkpoint()
if saved is not None:
    state.restore(saved)
    saved.close()
assert not until or journal.checkpoint_index <= until, "the checkpoint is of a later entry"
for index in range(journal.checkpoint_index + 1, (until or journal.last) + 1):
    entry = journal.entry(index)
    if entry.kind == COMMAND:
        state.apply(index, entry.term, entry.payload)
state.machine.check_invariants()
print(json.dumps({
    "last": journal.last,
    "version": getattr(state.machine, "version", 1),
    "digest": hashlib.sha256(state.machine.dump()).hexdigest(),
}))
journal.close()
"""
