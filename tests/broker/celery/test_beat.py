"""Schedulers on a member whose clock the test moves. tests/integration/test_beats.py has real processes."""

import asyncio
from contextlib import ExitStack
from types import SimpleNamespace

import pytest
from celery import Celery
from celery.schedules import crontab, schedule

from sybline.celery import setup
from sybline.celery.beat import Scheduler
from sybline.state_machine.commands import SetClock
from tests.broker.celery.kombu_programs import ADMIN_IN_URL
from tests.support.amqp import serving_amqp
from tests.support.python_client import connect

START_MS = 1_800_000_000_000  # A multiple of all periods here.


class Beats(ExitStack):
    def __init__(self, api, url):
        super().__init__()
        self.api, self._url, self._now_s = api, url, 0

    def start(self, period=60, skew_s=0, **options):
        entries = {"job": {"task": "job", "schedule": period, "options": options}}
        setup(app := Celery(broker=self._url, set_as_current=False, beat_schedule=entries, result_expires=0))
        clock = SimpleNamespace(
            monotonic_s=lambda: self._now_s, wall_ms=lambda: START_MS + 1000 * (self._now_s + skew_s)
        )
        self.callback((scheduler := Scheduler(app, clock=clock)).close)
        return scheduler

    async def runs_at(self, now_s, *schedulers):
        """Let the schedulers work at a time, and return how many tasks have been enqueued so far."""
        self._now_s = now_s
        self.api.log.apply(SetClock(START_MS + 1000 * now_s - self.api.log.now_ms()))
        for each in schedulers * 3:
            await asyncio.to_thread(each.tick)
        return self.api.log.machine.queue("celery").counters.published

    def row(self):
        return self.api.log.machine.vhost(0).schedules()["celery"]["job"]


@pytest.fixture(params=["amqp", pytest.param("sybline", marks=pytest.mark.slow)])
async def beats(request):
    async with serving_amqp() as amqp:
        address = f"127.0.0.1:{amqp.server.port}" if request.param == "amqp" else amqp.api.address
        yield (made := Beats(amqp.api, f"{request.param}://{ADMIN_IN_URL}@{address}"))
        await asyncio.to_thread(made.close)


async def test_new_schedule_sends_nothing_from_the_past_and_each_later_occurrence_once(beats):
    one, other = beats.start(), beats.start()
    assert [await beats.runs_at(10, one), await beats.runs_at(40, one, other)] == [0, 0]
    assert [await beats.runs_at(each, one, other) for each in (59, 60, 100, 121)] == [0, 1, 1, 2]
    assert await beats.runs_at(130, beats.start()) == 2
    assert await beats.runs_at(155, beats.start(period=10)) == 2, "nor does a changed one"


async def test_outage_ends_with_the_latest_occurrence_and_a_short_interruption_with_all(beats):
    running = beats.start(period=2)
    assert [await beats.runs_at(each, running) for each in (1, 7, 601)] == [0, 3, 4]
    assert (await beats.runs_at(901, beats.start(period=2)), beats.row().last_run_ms) == (5, START_MS + 900_000)


async def test_occurrence_is_caught_up_for_an_hour(beats):
    assert [await beats.runs_at(each, beats.start(period=10_000)) for each in (9_000, 13_500, 23_700)] == [0, 1, 1]
    assert (beats.row().gaps, beats.row().next_ms) == (1, START_MS + 30_000_000)


@pytest.mark.parametrize("skew_s", [3, 86_410, -86_410])
async def test_only_scheduler_is_punctual_despite_its_wrong_clock(beats, skew_s):
    wrong = beats.start(skew_s=skew_s)
    assert [await beats.runs_at(each, wrong) for each in (10, 57, 60, 119, 120)] == [0, 0, 1, 1, 2]


async def test_occurrence_for_a_full_queue_is_sent_again(beats):
    await beats.runs_at(10, running := beats.start())
    async with connect(beats.api) as broker:
        await broker.update_queue("celery", max_messages=1)
        assert [await beats.runs_at(each, running) for each in (60, 120)] == [1, 1]
        await broker.purge("celery")
    assert await beats.runs_at(125, running) == 2


async def test_entry_that_a_running_scheduler_loses_has_no_next_time(beats):
    await beats.runs_at(10, running := beats.start())
    running.schedule.clear()
    assert (await beats.runs_at(60, running), beats.row().next_ms) == (0, 0)


class Own(schedule):
    def is_due(self, last_run_at):
        return super().is_due(last_run_at)


class OwnCrontab(crontab):
    def is_due(self, last_run_at):
        return super().is_due(last_run_at)


async def test_class_with_its_own_is_due_runs_once_and_keeps_its_last_run_through_restarts(beats):
    assert await beats.runs_at(10, one := beats.start(Own(1_000))) == 0
    assert await beats.runs_at(400, one, other := beats.start(Own(1_000))) == 0
    assert [await beats.runs_at(each, one, other) for each in (900, 1_011, 1_401)] == [0, 1, 1]
    assert [await beats.runs_at(each, other, one) for each in (2_010, 2_011)] == [1, 2]
    assert [await beats.runs_at(each, beats.start(Own(1_000))) for each in (3_010, 3_011, 3_012, 9_000)] == [2, 3, 3, 4]
    assert (await beats.runs_at(9_001, one, other), beats.row().gaps) == (4, 0)


@pytest.mark.parametrize("skew_s", [3, 86_410, -86_410])
async def test_class_with_its_own_is_due_runs_once_despite_a_wrong_clock(beats, skew_s):
    both = beats.start(OwnCrontab(), skew_s=skew_s), beats.start(OwnCrontab())
    assert [await beats.runs_at(each, *both) for each in (30, 57, 60, 63, 119, 120)] == [0, 0, 1, 1, 1, 2]


async def test_class_that_ignores_its_last_run_makes_all_schedulers_wait(beats):
    class Always(schedule):
        def is_due(self, last_run_at):
            return True, 5

    one, other = beats.start(Always(60)), beats.start(Always(60))
    assert [await beats.runs_at(each, one, other) for each in (1, 3, 6)] == [1, 1, 2]
    assert [await beats.runs_at(each, other, one) for each in (10, 11)] == [2, 3]


async def test_run_that_a_class_reports_only_once_is_sent_until_it_is_confirmed(beats):
    class Twice(schedule):
        left = 2

        def is_due(self, last_run_at):
            self.left -= 1
            return self.left >= 0, 5

    await beats.runs_at(1, running := beats.start(Twice(60)))
    async with connect(beats.api) as broker:
        await broker.update_queue("celery", max_messages=1)
        assert await beats.runs_at(6, running) == 1
        await broker.purge("celery")
    assert await beats.runs_at(9, running) == 2
