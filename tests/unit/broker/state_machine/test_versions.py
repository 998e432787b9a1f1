"""State versions: data of release 0.1.0 keeps its meaning, and unknown versions are rejected."""

import hashlib
import lzma
import re
from pathlib import Path
from typing import ClassVar

import msgspec
import pytest

from sybline.errors import FailStop
from sybline.replication.calls import codec
from sybline.replication.calls.machine_state import MachineState
from sybline.replication.counters import Counters
from sybline.state_machine import versions
from sybline.state_machine.checkpoints.checkpoint import UnreadableCheckpoint
from sybline.state_machine.checkpoints.pages import PageReader
from sybline.state_machine.commands import Command, RaiseVersion, Tick
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.meta import Meta
from sybline.state_machine.replies import Done
from tests.support.checkpoints import Checkpoint
from tests.support.repository import ROOT

AFTER_ALL = versions.KNOWN + 1
# Release 0.1.0 made this log of all its commands, as [[index, term, payload], …], and computed the digest.
RANDOM_LOG = ROOT / "tests/data/releases/0.1.0/random_log.xz"
RANDOM_LOG_DIGEST = "3dc549a4eab0e29956b0d7c798c1b0a71f81cd63e844dfd88ff6dfcfe344662c"


class ExtendedCommand(Command, frozen=True, tag=100):
    """A command that got two fields after the first version."""

    amount: int
    priority: int = 0
    reason: str = ""
    fields_since: ClassVar = {"priority": 2, "reason": 3}


def build_state() -> MachineState:
    return MachineState(factory=StateMachine, replied=lambda *_: None, counters=Counters())


def entry(command: Command) -> bytes:
    return codec.encode_request(0, 0, 0, command)


def test_log_of_release_0_1_replays_to_the_same_state() -> None:
    state = build_state()
    log = msgspec.msgpack.decode(lzma.decompress(RANDOM_LOG.read_bytes()), type=list[tuple[int, int, bytes]])
    for index, term, payload in log:
        state.apply(index, term, payload)
    state.machine.check_invariants()
    assert hashlib.sha256(state.machine.dump()).hexdigest() == RANDOM_LOG_DIGEST


@pytest.mark.parametrize(
    ("command", "written", "needed"),
    [
        (ExtendedCommand(5), [100, 5], 1),
        (ExtendedCommand(5, 7), [100, 5, 7], 2),
        (ExtendedCommand(5, 0, "why"), [100, 5, 0, "why"], 3),
    ],
)
def test_default_valued_command_fields_are_not_encoded_and_need_no_newer_state_version(
    command: ExtendedCommand, written: list[object], needed: int
) -> None:
    data = entry(command)[33:]
    assert msgspec.msgpack.decode(data) == written
    assert msgspec.msgpack.decode(data, type=ExtendedCommand) == command
    assert versions.required_state_version(command) == needed


def test_log_entry_with_an_unknown_command_field_stops_the_member() -> None:
    payload = entry(Tick())
    grown = payload[:33] + msgspec.msgpack.encode([*msgspec.msgpack.decode(payload[33:]), "new"])
    with pytest.raises(FailStop, match="entry 1 cannot be read by this version"):
        build_state().apply(1, 1, grown)


def test_unknown_state_version_stops_the_member_and_is_reported() -> None:
    with pytest.raises(
        FailStop, match=f"of version {AFTER_ALL}, and this program knows versions up to {versions.KNOWN}"
    ):
        build_state().apply(1, 1, entry(RaiseVersion(AFTER_ALL)))


def test_checkpoint_of_a_later_version_is_rejected_naming_both_versions(monkeypatch: pytest.MonkeyPatch) -> None:
    machine = StateMachine()
    machine.apply(Meta(1, 1, 1), RaiseVersion(AFTER_ALL))
    with pytest.raises(UnreadableCheckpoint, match=f"of version {AFTER_ALL}, and this program knows"):
        Checkpoint(machine).load()


@pytest.mark.parametrize("root", [b"\xc1", msgspec.msgpack.encode([99]), msgspec.msgpack.encode([2, "no index"])])
def test_checkpoint_of_an_unknown_format_is_rejected(root: bytes) -> None:
    with pytest.raises(UnreadableCheckpoint):
        StateMachine.load_checkpoint(root, PageReader({}.__getitem__, is_kept=False))


def test_state_version_never_decreases_and_raising_it_requests_a_checkpoint() -> None:
    state = build_state()
    assert not state.wants_checkpoint
    state.apply(1, 1, entry(RaiseVersion(2)))
    assert state.wants_checkpoint
    assert state.machine.apply(Meta(2, 1, 1), RaiseVersion(1)) == Done(changed=False)
    assert (state.machine.version, Checkpoint(state.machine).load().version) == (2, 2)
    state.begin_checkpoint(1)
    assert not state.wants_checkpoint


def test_state_version_checks_use_named_constants_instead_of_literals() -> None:
    sources = Path(versions.__file__).parent.rglob("*.py")
    assert [path.name for path in sources if re.search(r"version (?:[<>]=?|[=!]=) \d", path.read_text())] == []
