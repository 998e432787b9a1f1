"""Schedulers in this process, on a member whose clock the test moves."""

import asyncio
from contextlib import ExitStack, asynccontextmanager
from types import SimpleNamespace

from celery import Celery

from sybline.celery import setup
from sybline.celery.beat import Scheduler
from sybline.celery.beat.adapting import adapt_scheduler
from sybline.state_machine.commands import SetClock
from tests.support.amqp import serving_amqp
from tests.support.celery_apps import url_of

START_MS = 1_800_000_000_000  # A multiple of all periods here.


class Beats(ExitStack):
    def __init__(self, api, url):
        super().__init__()
        self.api, self._url, self.now_s = api, url, 0

    def start(self, period=60, skew_s=0, kind=Scheduler, name="job", **settings):
        entries = {name: {"task": "job", "schedule": period}} if period else {}
        setup(
            app := Celery(broker=self._url, set_as_current=False, beat_schedule=entries, result_expires=0, **settings)
        )
        clock = SimpleNamespace(
            monotonic_s=lambda: self.now_s, wall_ms=lambda: START_MS + int(1000 * (self.now_s + skew_s))
        )
        adapt_scheduler(scheduler := kind(app, clock=clock), clock)
        self.callback(scheduler.close)
        return scheduler

    async def runs_at(self, now_s, *schedulers, ticks=3):
        """Let the schedulers work at a time, and return how many tasks have been enqueued so far."""
        self.now_s = now_s
        self.api.log.apply(SetClock(START_MS + int(1000 * now_s) - self.api.log.now_ms()))
        for each in schedulers * ticks:
            await asyncio.to_thread(each.tick)
        queue = self.api.log.machine.queue("celery")
        return queue.counters.published if queue else 0

    def row(self, queue="celery"):
        return self.api.log.machine.vhost(0).schedules()[queue]["job"]


@asynccontextmanager
async def serving_beats():
    async with serving_amqp() as amqp:
        yield (made := Beats(amqp.api, url_of(amqp)))
        await asyncio.to_thread(made.close)
