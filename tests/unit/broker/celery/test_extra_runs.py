"""`sybline schedules run-now` with schedulers on a member whose clock the test moves."""

import asyncio

import pytest

from sybline.celery.beat import Scheduler
from sybline.state_machine.commands import ChangeSchedule, RunSchedule
from sybline.v1.queues_pb2 import RunScheduleRequest
from tests.support.admin_cli import ask
from tests.support.clocked_beats import START_MS, serving_beats
from tests.support.python_client import connect
from tests.support.schedules import occurrence


@pytest.fixture
async def beats():
    async with serving_beats() as made:
        yield made
        made.api.log.machine.check_invariants()


def request_run(beats, key="", name="job"):
    return beats.api.log.apply(RunSchedule(beats.api.admin, "celery", name, key or str(beats.now_s))).count


async def status_of(beats, due_ms):
    request = RunScheduleRequest(name="celery", schedule="job", due_at_ms=due_ms)
    return (await ask(beats.api.address, "Queues.RunSchedule", request)).status


async def test_extra_run_is_sent_once_by_several_schedulers_and_moves_no_regular_run(beats):
    await beats.runs_at(10, *(both := (beats.start(), beats.start())))
    await beats.runs_at(59)
    due_ms = request_run(beats, "once")
    assert (request_run(beats, "second user"), await status_of(beats, due_ms)) == (due_ms, "waiting")
    assert (await beats.runs_at(61, *both), await status_of(beats, due_ms)) == (2, "sent")
    assert request_run(beats, "once") == due_ms, "a retry requests nothing"
    assert [await beats.runs_at(each, *both) for each in (65, 120)] == [2, 3]
    assert (beats.row().runs, beats.row().gaps, beats.row().next_ms) == (3, 0, START_MS + 180_000)


async def test_paused_schedule_runs_on_request_and_stays_paused(beats):
    running = beats.start(name="first")
    running.update_from_dict({"job": {"task": "job", "schedule": 60}})
    await beats.runs_at(10, running)
    beats.api.log.apply(ChangeSchedule(beats.api.admin, "celery", "job", "pause"))
    for runs in (1, 2):
        request_run(beats)
        assert await beats.runs_at(10 + 5 * runs, running) == runs
    assert (beats.row().paused, beats.row().runs) == (True, 2)


async def test_request_expires_without_a_scheduler_and_no_late_one_stores_it(beats):
    await beats.runs_at(10, beats.start(3_600))
    due_ms = request_run(beats)
    await beats.runs_at(31)
    assert await status_of(beats, due_ms) == "expired"
    async with connect(beats.api) as broker:
        await broker.publish("celery", b"late", headers=occurrence(due_ms, name="job", extra=1, part=1))
    assert (await beats.runs_at(32, beats.start(3_600)), await status_of(beats, due_ms)) == (0, "expired")


async def test_another_scheduler_finishes_the_extra_run_of_one_that_dies(beats):
    class Twice(Scheduler):
        dies = False

        def apply_entry(self, entry, producer=None):
            super().apply_entry(entry, producer)
            if self.dies:
                raise SystemExit
            super().apply_entry(entry, producer)

    await beats.runs_at(10, dying := beats.start(3_600, kind=Twice), other := beats.start(3_600, kind=Twice))
    dying.dies, beats.now_s = True, 13
    request_run(beats)
    await asyncio.to_thread(pytest.raises, SystemExit, dying.tick)
    assert [await beats.runs_at(each, other) for each in (15, 35, 40)] == [1, 2, 2]
    assert beats.row().runs == 1


async def test_run_whose_unique_key_is_taken_is_skipped(beats):
    def job(): ...

    (running := beats.start()).app.task(job, name="job", shared=False, unique=True)
    assert [await beats.runs_at(each, running) for each in (10, 60)] == [0, 1]
    due_ms = request_run(beats)
    assert (await beats.runs_at(65, running), await status_of(beats, due_ms)) == (1, "skipped")
