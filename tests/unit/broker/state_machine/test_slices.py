"""The slices from which state digests are computed are small, and equal exactly for equal states."""

import hashlib
import re
import subprocess
import sys

import msgspec
import pytest

from sybline.replication.calls import codec
from sybline.state_machine import versions
from sybline.state_machine.checkpoints import rows, slices
from sybline.state_machine.checkpoints.pages import PageReader
from sybline.state_machine.checkpoints.slices import Cursor
from sybline.state_machine.commands import DeclareQueue
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.meta import Meta
from sybline.state_machine.streams.history import StreamHistory
from sybline.state_machine.streams.segments import IndexSegment, SegmentSummary
from tests.support.checkpoints import restarted
from tests.support.cluster import ROOT
from tests.support.command_log import build_log
from tests.support.released_logs import SEEDS, recorded, replay
from tests.support.releases import LATEST_VERSION
from tests.support.replicas import Replicas, batch


def read_passes(machine: StateMachine, passes: int = 1, first: int = 0) -> list[list[bytes]]:
    found, cursor = [], Cursor(first)
    while cursor.turn < first + passes:
        parts, cursor, _ = machine.read_digest_slice(cursor)
        found.append(parts)
    return found


def digest(seed: int) -> str:
    machine, found = StateMachine(), hashlib.sha256()
    for meta, command in build_log(seed, 1_500):
        machine.apply(meta, command)
        if meta.index % 20 == 0:
            found.update(msgspec.msgpack.encode(read_passes(machine, first=meta.index)))
    return found.hexdigest()


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(1, 4))
def test_restarts_do_not_change_state_digests(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rows, "WINDOW_ROWS", 3)
    monkeypatch.setattr(rows, "LARGE_ROWS", 3)
    monkeypatch.setattr(slices, "SLICE_BYTES", 2_000)
    running, restarting = StateMachine(), StateMachine()
    for meta, command in build_log(seed, 1_500):
        running.apply(meta, command)
        restarting.apply(meta, codec.decode_command(codec.encode_request(0, 0, 0, command)))
        if meta.index % 11 == 0:
            restarting = restarted(restarting)
        if meta.index % 7 == 0:
            assert read_passes(running, first=meta.index) == read_passes(restarting, first=meta.index), meta


@pytest.mark.slow
@pytest.mark.parametrize("version", range(3, LATEST_VERSION + 1))
def test_checkpoint_of_an_earlier_release_has_the_same_digests_as_its_replayed_log(version: int) -> None:
    recording = recorded(version)
    root, pages = msgspec.msgpack.decode(recording.checkpoint)
    loaded = StateMachine.load_checkpoint(root, PageReader(pages.__getitem__, is_kept=True))
    assert read_passes(loaded, 5) == read_passes(replay(recording.log), 5)


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("version", range(versions.INTEGRITY_CHECKS, LATEST_VERSION + 1))
def test_log_of_a_release_has_the_digests_that_the_release_computed(version: int, seed: int) -> None:
    """Otherwise the members would dispute their states during an upgrade, and send no snapshot."""
    recording = recorded(version, seed)
    passes = msgspec.msgpack.encode(read_passes(replay(recording.log), 5))
    assert hashlib.sha256(passes).digest() == recording.passes_sha256


@pytest.mark.slow
def test_digests_do_not_depend_on_the_hash_seed() -> None:
    code = "from tests.unit.broker.state_machine.test_slices import digest; print(digest(3))"
    environment = {"PYTHONHASHSEED": "4242", "PYTHONPATH": str(ROOT)}
    printed = subprocess.check_output([sys.executable, "-c", code], cwd=ROOT, env=environment, text=True, timeout=500)
    assert printed.strip() == digest(3)


def with_backlog(runs: int) -> StateMachine:
    replicas = Replicas()
    replicas.apply(DeclareQueue(replicas.root, "q", "q", 1_000_000, 0, False))
    for index in range(100, 100 + runs):
        replicas.machine.apply(Meta(index, 1, replicas.now_ms), batch(replicas.root, ("q", b"body")))
    return replicas.machine


@pytest.mark.parametrize("row", [0, 1_023, 1_024, 2_499])
def test_corrupt_message_size_in_a_large_queue_is_detected_by_one_of_three_consecutive_state_digests(row: int) -> None:
    sound = with_backlog(2_500)
    wrong = restarted(sound)
    wrong._state.numbers[1].fresh._chunks[row // 1_024].sizes[row % 1_024] ^= 1
    assert sum(read_passes(sound, first=turn) != read_passes(wrong, first=turn) for turn in (7, 8, 9)) == 1


def test_setting_a_queue_option_to_its_default_value_does_not_change_the_state_digest() -> None:
    one, other = with_backlog(0), with_backlog(0)
    one._state.numbers[1].set_options(QueueFeatures(retry_delay_ms=1))
    other._state.numbers[1].set_options(QueueFeatures(retry_delay_ms=1, retry_delay_max_ms=int("3600000")))
    assert read_passes(one) == read_passes(other)


def test_only_queue_options_and_definitions_are_serialized_with_omit_defaults() -> None:
    """The bytes of such a structure depend on object identity. In the row of a table, it would cause false alarms."""
    sources = (ROOT / "broker/src/sybline/state_machine").rglob("*.py")
    assert {each.name for each in sources if re.search(r"omit_defaults|\(StoredMap", each.read_text())} == {
        "versions.py",
        "stored_options.py",
        "queue_definition.py",
    }


def test_state_digest_has_the_same_parts_whether_computed_at_once_or_incrementally(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    machine = with_backlog(10)
    [whole] = read_passes(machine)
    monkeypatch.setattr(slices, "SLICE_BYTES", 1)
    assert read_passes(machine) == [[part] for part in whole]


def test_successive_state_digests_each_read_only_the_next_page_of_a_streams_index() -> None:
    machine, read = with_backlog(0), []
    history = machine._state.numbers[1].history = StreamHistory()
    for number in range(1, 101):
        segment = IndexSegment(SegmentSummary(number, 0, 0, 0, 0))
        page = segment.dump()
        segment.is_closed, segment.page = True, number
        segment.on_saved(lambda number, page=page: read.append(number) or page)
        history.segments.append(segment)
    read_passes(machine, 3)
    assert read == [1, 2, 3]
