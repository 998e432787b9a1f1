"""django-celery-beat's scheduler and its subclasses, on a member whose clock the test moves."""

import asyncio
from types import SimpleNamespace

import django
import pytest
from celery import Celery, beat
from celery.signals import after_task_publish
from django.apps import apps
from django.conf import settings
from django.db import connections
from django.test.utils import CaptureQueriesContext

from sybline.celery.beat import distant_entries
from sybline.celery.beat.clock import to_datetime
from sybline.celery.beat.record import Record
from sybline.v1.queues_pb2 import ConfigureQueueRequest, ConfigureScheduleRequest, RunScheduleRequest
from tests.support.admin_cli import ask
from tests.support.clocked_beats import START_MS, serving_beats

START = to_datetime(START_MS)  # 08:00 UTC.


@pytest.fixture(scope="module")
def _django():
    if not settings.configured:
        database = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}
        settings.configure(INSTALLED_APPS=["django_celery_beat"], DATABASES={"default": database}, TIME_ZONE="UTC")
        django.setup()


@pytest.fixture
async def site(_django, monkeypatch):
    """`Beats` with an empty database that all threads share. Django and Celery have the test's clock."""
    from django_celery_beat import models, schedulers

    def now(*_):
        return to_datetime(START_MS + 1000 * beats.now_s)

    def add(name="job", **fields):
        every = None if "crontab" in fields else models.IntervalSchedule.objects.create(every=60, period="seconds")
        return models.PeriodicTask.objects.create(name=name, task="job", interval=every, **fields)

    (database := connections.create_connection("default")).inc_thread_sharing()
    monkeypatch.setenv("DJANGO_ALLOW_ASYNC_UNSAFE", "1")
    monkeypatch.setattr(connections, "_connections", SimpleNamespace(default=database))
    monkeypatch.setattr(schedulers, "Finalize", lambda *_, **__: None)
    monkeypatch.setattr("django.utils.timezone.now", now)
    for owner, name in ((Celery, "now"), (schedulers.ModelEntry, "_default_now"), (schedulers, "aware_now")):
        monkeypatch.setattr(owner, name, now, raising=False)  # Older releases lack the last one.
    with database.schema_editor() as editor:
        for model in apps.get_models():
            editor.create_model(model)
    async with serving_beats() as beats:
        beats.add, beats.models, beats.database, beats.stock = add, models, database, schedulers.DatabaseScheduler
        yield beats
    database.connection.close()


async def test_one_off_entry_whose_run_was_skipped_is_disabled(site):
    row = site.add(one_off=True)
    await site.runs_at(10, running := site.start(None, kind=site.stock))
    await ask(
        site.api.address,
        "Queues.ConfigureSchedule",
        ConfigureScheduleRequest(name="celery", schedule="job", paused=True),
    )
    assert await site.runs_at(60, running) == 0
    row.refresh_from_db()
    assert (row.enabled, site.row().skipped) == (False, 1)


@pytest.mark.parametrize("fault", ["none", "claim", "send"])
async def test_burst_sends_and_saves_each_run_once_and_leaves_out_a_paused_entry(site, monkeypatch, fault):
    monkeypatch.setattr("sybline.celery.beat.scheduler._BATCH_ENTRIES_MIN", 3)
    rows = [site.add(name, one_off=name == "once") for name in ("a", "b", "job", "once", "z")]
    first, second = site.start(None, kind=site.stock), site.start(None, kind=site.stock)
    await site.runs_at(10, first, second)
    pause = ConfigureScheduleRequest(name="celery", schedule="job", paused=True)
    await ask(site.api.address, "Queues.ConfigureSchedule", pause)
    applied, singles = [], []

    def apply_entry(self, entry, producer):
        applied.append(entry.name)
        if fault == "send" and len(applied) == 1:
            raise OSError("the first try fails")
        beat.Scheduler.apply_entry(self, entry, producer)

    def claim(self, *times, claim=Record.claim):
        singles.append(self.entry.name)
        return claim(self, *times)

    if fault == "claim":  # The second scheduler is faster for one entry.
        await site.runs_at(60)
        await asyncio.to_thread(second.entry_runners["b"].attempt)
    monkeypatch.setattr(type(first), "apply_entry", apply_entry)
    monkeypatch.setattr(Record, "claim", claim)
    assert await site.runs_at(60, first, ticks=4) == 4
    assert sorted(applied) == {"none": ["a", "b"], "claim": ["a"], "send": ["a", "a", "b"]}[fault] + ["once", "z"]
    assert fault == "send" or sorted(singles) == ["job", "once"]  # A burst would disable it after its task has run.
    assert await site.runs_at(90, second, first) == 4
    assert await site.runs_at(120, second, first) == 7
    for row in rows:
        row.refresh_from_db()
    assert ([each.total_run_count for each in rows], rows[3].enabled) == ([2, 2, 0, 0, 2], False)


async def test_burst_saves_a_run_that_has_enqueued_no_task(site, monkeypatch):
    monkeypatch.setattr("sybline.celery.beat.scheduler._BATCH_ENTRIES_MIN", 3)
    rows, scheduler = [site.add(name) for name in "abc"], site.start(None, kind=site.stock)
    await site.runs_at(10, scheduler)
    monkeypatch.setattr(type(scheduler), "apply_entry", lambda *_, **__: None)
    assert await site.runs_at(60, scheduler, ticks=4) == 0
    for row in rows:
        row.refresh_from_db()
    assert [each.total_run_count for each in rows] == [1, 1, 1]


async def test_receiver_of_after_task_publish_hears_only_of_stored_tasks(site, monkeypatch):
    monkeypatch.setattr("sybline.celery.beat.scheduler._BATCH_ENTRIES_MIN", 3)
    for name in "abcd":
        site.add(name)
    scheduler, heard = site.start(None, kind=site.stock), []
    await site.runs_at(10, scheduler)
    limit = ConfigureQueueRequest(name="celery", options={"max_messages": 2})
    await ask(site.api.address, "Queues.ConfigureQueue", limit)

    def on_published(**_):
        heard.append(True)

    after_task_publish.connect(on_published)
    try:
        assert await site.runs_at(60, scheduler, ticks=4) == len(heard) == 2
    finally:
        after_task_publish.disconnect(on_published)


async def test_burst_that_fills_its_queue_counts_the_stored_runs(site, monkeypatch):
    monkeypatch.setattr("sybline.celery.beat.scheduler._BATCH_ENTRIES_MIN", 3)
    for name in "abcd":
        site.add(name)
    await site.runs_at(10, scheduler := site.start(None, kind=site.stock))
    for now_s, room in ((60, 2), (100, 4)):
        limit = ConfigureQueueRequest(name="celery", options={"max_messages": room})
        await ask(site.api.address, "Queues.ConfigureQueue", limit)
        assert await site.runs_at(now_s, scheduler, ticks=6) == room
        assert site.models.PeriodicTask.objects.filter(total_run_count=1).count() == room
    assert not any(each.skipped for each in site.api.log.machine.vhost(0).schedules()["celery"].values())


def loop_with(send):
    def tick(self):
        for entry in list(self.schedule.values()):
            if entry.is_due()[0]:
                self.schedule[entry.name] = send(self, entry)
        return 1

    return tick


TICKS = {
    "parent by name": lambda self: self.parent.tick(self),
    "super in a helper": lambda self: super(self.parent, self).tick(),
    "wrapped parent": beat.Scheduler.tick,
    "apply, then reserve": loop_with(lambda self, x: [self.apply_entry(x, self.producer), self.reserve(x)][1]),
    "reserve, then apply": loop_with(
        lambda self, x: [new := self.reserve(x), self.apply_async(new, self.producer, False)][0]
    ),
    "send_task": loop_with(lambda self, x: [self.app.send_task(x.task, producer=self.producer), self.reserve(x)][1]),
}


def with_tick(base, tick):
    class Own(type("Parent", (base,), {})):
        ticks = 0

        def tick(self):
            self.ticks += 1
            return tick(self)

    [Own.parent] = Own.__bases__
    return Own


@pytest.mark.parametrize("has_database", [True, False])
@pytest.mark.parametrize("tick", TICKS)
async def test_own_tick_is_called_and_two_schedulers_send_each_run_once(site, tick, has_database):
    site.add()
    kind = with_tick(site.stock if has_database else beat.Scheduler, TICKS[tick])
    both = [site.start(None if has_database else 60, kind=kind) for _ in range(2)]
    assert [await site.runs_at(each, *both) for each in (10, 61, 90, 122, 183)] == [0, 1, 1, 2, 3]
    assert [each.ticks for each in both] == [15, 15]


async def test_tick_that_names_its_parent_lists_the_next_run_and_can_hold_it_back(site):
    site.add()
    running = site.start(None, kind=with_tick(site.stock, lambda self: site.now_s == 60 or site.stock.tick(self)))
    assert [await site.runs_at(each, running) for each in (10, 60, 61)] == [0, 0, 1]
    assert site.row().next_ms == START_MS + 120_000


async def test_extra_runs_of_an_own_loop_are_ordinary_tasks(site):
    site.now_s = 30
    site.add()
    kind = with_tick(site.stock, lambda self: self.apply_entry(self.schedule["job"], self.producer))
    assert await site.runs_at(70, site.start(None, kind=kind)) == 3


async def test_own_loop_with_a_fast_clock_loses_no_run(site, caplog):
    site.add()
    running = site.start(None, skew_s=600, kind=with_tick(site.stock, TICKS["apply, then reserve"]))
    site.callback(running.app.pool.force_close_all)
    assert (await site.runs_at(61, running), "correct this clock" in caplog.text) == (1, True)


def add_idle(site, count, hour):
    """Add daily entries. The package itself loads only those within two hours."""
    daily = site.models.CrontabSchedule.objects.create(minute=0, hour=hour)
    return [site.add(f"customer {each}", crontab=daily) for each in range(count)]


def next_hours(site):
    rows = site.api.log.machine.vhost(0).schedules()["celery"]
    return [row.next_ms and to_datetime(row.next_ms).hour for _, row in sorted(rows.items())]


@pytest.mark.parametrize("hour", [9, 20])
async def test_due_runs_are_punctual_while_idle_entries_are_announced(site, hour):
    class Slow(site.stock):
        def is_due(self, entry):
            site.now_s += 0.25 * (entry.name != "job")
            return super().is_due(entry)

        def apply_entry(self, entry, producer=None):
            sent_s.append(site.now_s)

    add_idle(site, 12, hour)
    site.add(start_time=START)
    site.models.IntervalSchedule.objects.update(every=1)
    sent_s, running = [], site.start(None, kind=Slow)
    while site.now_s < 3:
        await site.runs_at(site.now_s, running, ticks=1)
    assert [at_s - due_s <= 0.25 for due_s, at_s in enumerate(sent_s)] == [True] * 3


@pytest.mark.parametrize("hour", [9, 20])
async def test_edit_costs_no_query_for_each_row_and_builds_no_distant_entry_again(site, hour):
    edited, *_ = add_idle(site, 20, hour)
    await site.runs_at(10, running := site.start(None, kind=site.stock))
    untouched = running.schedule["customer 1"]
    edited.args = "[1]"
    edited.save()
    with CaptureQueriesContext(site.database) as queries:
        await site.runs_at(20, running)
    assert (len(queries) < 15, running.schedule["customer 0"].args) == (True, [1])
    assert (running.schedule["customer 1"] is untouched) == (hour == 20)


async def test_distant_entries_are_listed_followed_and_caught_up_in_pages(site, monkeypatch):
    monkeypatch.setattr(distant_entries, "_PAGE_ROWS", 2)
    first, *_ = add_idle(site, 6, 20)
    await site.runs_at(10, running := site.start(None, kind=site.stock))
    assert next_hours(site) == [20] * 6
    site.models.CrontabSchedule.objects.update(hour=21)
    first.delete()
    await site.runs_at(20, running)
    assert next_hours(site) == [0] + [21] * 5
    assert await site.runs_at(86_400, site.start(None, kind=site.stock)) == 5


async def test_extra_run_leaves_the_last_run_of_an_entry_alone(site):
    row = site.add()
    await site.runs_at(10, *(both := [site.start(None, kind=site.stock) for _ in range(2)]))
    await ask(site.api.address, "Queues.RunSchedule", RunScheduleRequest(name="celery", schedule="job"))
    assert [await site.runs_at(each, *both) for each in (15, 59, 60)] == [1, 1, 2]
    row.refresh_from_db()
    assert (row.total_run_count, row.last_run_at) == (1, to_datetime(START_MS + 60_000))
