"""Logs that a release has written with its own program, with a digest of each reply and of some states.

`make rule-logs` records the random logs of the last release. Those of earlier ones never have to change.
"""

import hashlib
import inspect
import lzma
import subprocess
from pathlib import Path

import msgspec

from sybline.replication.calls import codec
from sybline.state_machine import versions
from sybline.state_machine.declared.stored_options import DEFAULT_FEATURES
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.meta import Meta
from tests.support.cluster import ROOT
from tests.support.releases import installed

PINNED = ROOT / "tests/data/fourth_release/log.xz"
RECORDED = ROOT / "tests/data/random_logs"
SEEDS = range(1, 5)
_RANDOM = """
from tests.support.command_log import build_log
log = build_log({seed}, 1_500)
"""
_APPLY = """
machine = StateMachine()
for meta, command in log:
    machine.apply(meta, command)
"""
_WRITE_CHECKPOINT = """
from tests.support.checkpoints import Checkpoint
saved = {name.lstrip("_"): value for name, value in vars(Checkpoint(machine)).items()}
sys.stdout.buffer.write(msgspec.msgpack.encode((saved["root"], saved["pages"])))
"""
_HASH_PASSES = """
from sybline.state_machine.checkpoints.slices import Cursor
found, cursor = [], Cursor(0)
while cursor.turn < 5:
    parts, cursor, *_ = machine.read_digest_slice(cursor)
    found.append(parts)
sys.stdout.buffer.write(hashlib.sha256(msgspec.msgpack.encode(found)).digest())
"""
_IMPORTS = """
import hashlib, sys, msgspec
try:
    from sybline.replication.calls import codec
except ModuleNotFoundError:  # the first release
    from sybline.replication import codec
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.meta import Meta
"""
_DECODE = """
from sybline import limits
given = msgspec.msgpack.decode(sys.stdin.buffer.read())
log = [(Meta(*meta), codec.decode_command(payload)) for meta, payload in given]
"""
_ENCODE = """
machine, entries = StateMachine(), []
for meta, command in log:
    payload = codec.stamp(codec.encode_request(0, 0, 0, command), 0)
    reply = machine.apply(meta, codec.decode_command(payload))
    entries.append((meta, payload, _digest(reply, machine if meta.index in STATES else None)))
sys.stdout.buffer.write(msgspec.msgpack.encode(entries))
"""
ENTRIES = list[tuple[Meta, bytes, bytes]]  # Each has its payload and its digest, which may be empty.
EVERY_TENTH = range(10, 1 << 30, 10)
DEFAULTS = msgspec.structs.asdict(DEFAULT_FEATURES)


def _digest(reply, machine):
    """Hash a reply, and a dump without default options. Whether it has one depends on what the process has cached."""

    def strip(value):
        if isinstance(value, dict):
            return {key: strip(each) for key, each in value.items() if (key, each) not in DEFAULTS.items()}
        return list(map(strip, value)) if isinstance(value, list) else value

    dump = b"" if machine is None else msgspec.msgpack.encode(strip(msgspec.msgpack.decode(machine.dump())))
    return hashlib.sha256(msgspec.msgpack.encode(reply) + dump).digest()[:8]


def run_in_release(commit: str, program: str, given: object = None) -> bytes:
    """Run a program with the code of a release, and return its output. Its input is `given`, as msgpack."""
    release = installed(commit)
    command, data = [release.python, "-c", _IMPORTS + program], msgspec.msgpack.encode(given)
    done = subprocess.run(command, cwd=release.source, input=data, capture_output=True, check=False, timeout=600)
    assert done.returncode == 0, f"release {commit} failed:\n{done.stderr.decode()}"
    return done.stdout


def state_version_of(commit: str) -> int:
    """Return the newest state version that a release knows. The first release has no module of versions."""
    program = """
import sybline.state_machine as package
sys.stdout.write(str(package.versions.KNOWN if hasattr(package, "versions") else 1))
"""
    return int(run_in_release(commit, program))


def write_log(commit: str, program: str, given: object = None, *, states: range = EVERY_TENTH) -> bytes:
    """Return the `log` that a program builds with the code of a release. `states` are the indexes with a state."""
    hashing = f"DEFAULTS, STATES = {DEFAULTS!r}, {states!r}\n{inspect.getsource(_digest)}"
    return run_in_release(commit, program + hashing + _ENCODE, given)


def rewrite_log(commit: str, log, *, states: range = EVERY_TENTH, lowered=None) -> bytes:
    """Let a release decode, encode and apply the commands of this program, and return the log that it writes."""
    given = [(msgspec.structs.astuple(meta)[:6], codec.encode_request(0, 0, 0, command)) for meta, command in log]
    lowering = "".join(f"assert limits.{name}; limits.{name} = {value}\n" for name, value in (lowered or {}).items())
    return write_log(commit, _DECODE + lowering, given, states=states)


def replay(log: bytes, *, states: range = EVERY_TENTH, before_state=lambda machine: machine) -> StateMachine:
    """Apply a log, and compare the replies and states with those of its release."""
    machine = StateMachine()
    for meta, payload, digest in msgspec.msgpack.decode(log, type=ENTRIES):
        command, has_state = codec.decode_command(payload), meta.index in states
        machine = before_state(machine) if has_state else machine
        found = _digest(machine.apply(meta, command), machine if has_state else None)
        assert found.startswith(digest), f"entry {meta.index}: {command}"
    return machine


def replay_pinned() -> StateMachine:
    """Return the state after the pinned log of 0.4.0.

    In its virtual host `pinned`, queues follow each policy key, and users act with translated permissions.
    """
    return replay(lzma.decompress(PINNED.read_bytes()))


class Recording(msgspec.Struct, frozen=True):
    """A random log of a release, and what that release made of the state at its end."""

    log: bytes
    checkpoint: bytes  # The root and the pages, as msgpack. Only the first seed has one, from state version 3 on.
    passes_sha256: bytes  # It covers the slices of five state digests, in the releases that have those.


def recordings_path(version: int) -> Path:
    return RECORDED / f"version_{version}.xz"


def record(commit: str, version: int) -> None:
    """Let the release with this state version write its random logs."""
    recordings = {}
    for seed in SEEDS:
        program = _RANDOM.format(seed=seed)
        has_checkpoint, has_passes = version >= 3 and seed == SEEDS[0], version >= versions.INTEGRITY_CHECKS
        recordings[seed] = Recording(
            write_log(commit, program),
            run_in_release(commit, program + _APPLY + _WRITE_CHECKPOINT) if has_checkpoint else b"",
            run_in_release(commit, program + _APPLY + _HASH_PASSES) if has_passes else b"",
        )
    recordings_path(version).write_bytes(lzma.compress(msgspec.msgpack.encode(recordings)))


def recorded(version: int, seed: int = SEEDS[0]) -> Recording:
    """Return what the release with this state version has written."""
    path = recordings_path(version)
    assert path.exists(), f"record the logs of state version {version}: make rule-logs"
    return msgspec.msgpack.decode(lzma.decompress(path.read_bytes()), type=dict[int, Recording])[seed]
