"""The threads that write a member's files."""

import asyncio
import random
import threading
import weakref
from collections.abc import Callable

import pytest

from sybline.clock import SystemClock
from sybline.storage import threads
from sybline.storage.journal import Entry, Journal
from sybline.storage.threads import StorageThreads, Worker
from sybline.util.fail_stop import ExitOnError
from tests.simulation.disk import SimulatedDisk, SimulatedFile
from tests.support.journal_model import journal_on, send_image
from tests.support.paged_bytes import finish_install, save_state
from tests.support.waiting import HANG_S, wait_until


def test_worker_finishes_its_jobs_without_errors_after_the_event_loop_has_closed(
    caplog: pytest.LogCaptureFixture,
) -> None:
    may_end, ended = threading.Event(), threading.Event()

    async def begin() -> Worker:
        worker = Worker("test", edge=ExitOnError(pytest.fail), clock=SystemClock(), then=lambda: None)
        worker.start(may_end.wait, lambda: None)
        worker.start(ended.set, lambda: None)
        return worker

    worker = asyncio.run(begin())
    may_end.set()
    assert ended.wait(60)
    worker.close()
    assert not caplog.records


async def test_event_loop_waits_synchronously_for_a_fast_disk_job_but_not_for_a_slow_one(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(threads, "QUICK_S", HANG_S)
    worker = Worker("test", edge=ExitOnError(pytest.fail), clock=SystemClock(), then=lambda: None)
    events: list[str] = []
    worker.start(lambda: events.append("run"), lambda: events.append("done"), is_awaited=True)
    assert events == ["run", "done"]
    monkeypatch.setattr(threads, "QUICK_S", 0.001)
    worker.seconds_taken = 0.0
    may_end = threading.Event()
    worker.start(lambda: may_end.wait(HANG_S), lambda: events.append("done"), is_awaited=True)
    assert events == ["run", "done"], "the loop went on"
    may_end.set()
    await asyncio.wait_for(worker.wait_until_idle(), HANG_S)
    assert events == ["run", "done", "done"]
    worker.close()


async def test_worker_keeps_no_reference_to_a_finished_job() -> None:
    worker = Worker("test", edge=ExitOnError(pytest.fail), clock=SystemClock(), then=lambda: None)
    written = {1, 2, 3}
    reference = weakref.ref(written)
    worker.start(written.copy, lambda: None)
    del written
    await asyncio.wait_for(worker.wait_until_idle(), HANG_S)

    async def is_gone() -> bool:
        return reference() is None

    await wait_until(is_gone, what="memory that is free again")
    worker.close()


async def test_exception_in_a_worker_job_stops_the_member_and_skips_the_completion_callbacks() -> None:
    reasons: list[str] = []
    worker = Worker("test", edge=ExitOnError(reasons.append), clock=SystemClock(), then=lambda: pytest.fail("done"))
    worker.start(lambda: 1 // 0, lambda: pytest.fail("done"))
    await asyncio.wait_for(worker.wait_until_idle(), HANG_S)
    assert len(reasons) == 1
    assert "ZeroDivisionError" in reasons[0]
    worker.close()


def vote(journal: Journal) -> Callable[[], object]:
    return lambda: journal.set_vote(2, 1)


def switch_to_snapshot(journal: Journal) -> Callable[[], object]:
    leader = journal_on(SimulatedDisk(random.Random(2)), member=2)
    leader.set_vote(1, None)
    leader.append([Entry(1, 1, 1, b"entry")])
    leader.sync()
    assert save_state(leader, 1, b"state")
    installation = send_image(leader, journal, 1_000)
    installation.run_verify()
    return lambda: finish_install(installation)


@pytest.mark.slow
@pytest.mark.parametrize("prepare", [vote, switch_to_snapshot])
async def test_member_stops_with_a_reason_if_a_hanging_disk_blocks_its_loop(
    prepare: Callable[[Journal], Callable[[], object]], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(threads, "LOOP_WAITS_S", 1)
    reasons: list[str] = []
    has_ended = threading.Event()

    def die(reason: str) -> None:
        reasons.append(reason)
        has_ended.set()

    journal = journal_on(SimulatedDisk(random.Random(1)))
    journal.set_vote(1, None)
    sync = prepare(journal)
    storage = StorageThreads(
        journal, clock=SystemClock(), edge=ExitOnError(die), synced=lambda: None, written=lambda: None
    )
    monkeypatch.setattr(SimulatedFile, "sync", lambda _: has_ended.wait(HANG_S))
    sync()
    assert has_ended.is_set()
    assert reasons[0].startswith("the disk has not responded for 1 s at threads.py")
    assert reasons[0].endswith("Check the disk and its file system, then start this member again.")
    await storage.stop()
