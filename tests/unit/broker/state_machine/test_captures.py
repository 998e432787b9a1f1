"""Paged checkpoints equal a full dump: at every index, under concurrent commands, and after failures."""

import random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from sybline.state_machine.commands import PutVhost, RaiseVersion, VhostSettings
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.metadata.headers import join_headers
from sybline.state_machine.queues.structures import moves, parking, ranges, runs
from tests.support.checkpoints import PageStore
from tests.support.command_log import Log, build_log
from tests.support.queue_definitions import stream_declaration
from tests.support.replicas import Replicas, frame, header_set

pytestmark = pytest.mark.slow

LENGTH = 160


@pytest.fixture(autouse=True)
def small_chunks(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let short logs fill many chunks."""
    monkeypatch.setattr(runs, "CHUNK_RUNS", 4)
    monkeypatch.setattr(ranges, "CHUNK_RANGES", 4)
    monkeypatch.setattr(moves, "CHUNK_RECORDS", 4)
    monkeypatch.setattr(parking, "_PARKED_PER_PAGE", 4)


@pytest.mark.parametrize("seed", range(1, 7))
def test_checkpoint_at_any_index_restores_the_state_at_that_index(seed: int) -> None:
    machine, disk = StateMachine(), PageStore()
    for meta, command in build_log(seed, LENGTH):
        machine.apply(meta, command)
        disk.save(machine)
        restored = disk.load()
        assert restored.dump() == machine.dump()
        restored.check_invariants()
        assert restored.next_due_ms() == machine.next_due_ms()


@given(seed=st.integers(0, 1 << 32))
@settings(max_examples=30, deadline=None)
def test_checkpoint_capture_is_isolated_from_later_commands(seed: int) -> None:
    log, choices = build_log(seed, LENGTH), random.Random(seed)
    machine, disk = StateMachine(), PageStore()
    at = 0
    while at < len(log):
        at = run(machine, log, at, choices.randint(1, 20))
        expected = machine.dump()
        capture = machine.begin_checkpoint(disk.next_page)
        while not capture.is_whole and choices.random() < 0.9:
            disk.collect(capture, choices.choice([1, 100, 1000]))
            at = run(machine, log, at, choices.randint(0, 5))
        saved = choices.random() < 0.8
        disk.finish(capture, saved=saved)
        if saved:
            restored = disk.load()
            assert restored.dump() == expected
            restored.check_invariants()
            if choices.random() < 0.5:  # a restart: the rest of the log is applied again
                run(restored, log, restored.applied_index, at - restored.applied_index)
                assert restored.dump() == machine.dump()
                machine = restored


def run(machine: StateMachine, log: Log, at: int, count: int) -> int:
    """Apply further commands of a log and return how many are applied."""
    for meta, command in log[at : at + count]:
        machine.apply(meta, command)
    return min(at + count, len(log))


def test_unchanged_pages_are_not_rewritten() -> None:
    machine, disk = StateMachine(), PageStore()
    for meta, command in build_log(3, LENGTH):
        machine.apply(meta, command)
    disk.save(machine)
    assert disk.written > 10
    disk.written = 0
    disk.save(machine)
    assert disk.written == 0
    restored = disk.load()
    disk.save(restored)
    assert disk.written == 0


def test_all_pages_are_rewritten_if_the_files_of_the_loaded_checkpoint_cannot_be_reused() -> None:
    machine, disk = StateMachine(), PageStore()
    for meta, command in build_log(3, LENGTH):
        machine.apply(meta, command)
    disk.save(machine)
    pages = len(disk.pages)
    restored = disk.load(is_kept=False)
    disk.written = 0
    disk.save(restored)
    assert disk.written == pages
    assert disk.load().dump() == machine.dump()


def test_incremental_checkpoint_keeps_the_retention_grace_period_started_by_an_upgrade() -> None:
    log, disk, headers = Replicas(version=5), PageStore(), header_set({"h": "x" * 100})
    log.apply(PutVhost(log.root, "", VhostSettings(max_bytes=10 * len(headers)), max_share=50))
    log.apply(stream_declaration(log.root, "s", retention_bytes=len(headers)))
    for _ in range(3):
        log.apply(frame(log.root, ("s", b""), headers=join_headers([(1, headers)])))
    disk.save(log.machine)
    log.apply(RaiseVersion(6))
    disk.save(log.machine)
    restored = disk.load()
    assert restored.stream(restored.queue_number("s")).pending_deletion(log.now_ms, 600_000) == (2, None)
