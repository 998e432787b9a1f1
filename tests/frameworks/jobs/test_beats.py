"""Real schedulers enqueue each occurrence once. BEAT_ROUNDS and BEAT_SEED give a longer or another series of kills."""

import asyncio
import os
import random
import sqlite3
import subprocess
import sys
from collections import Counter
from contextlib import closing
from itertools import pairwise

import pytest

from sybline.v1.queues_pb2 import ListSchedulesRequest
from tests.support import releases
from tests.support.admin_cli import ask
from tests.support.beats import APPLICATION, beside_cluster
from tests.support.waiting import HANG_S, wait_for, wall_clock_s

pytestmark = pytest.mark.integration
ROUNDS, SEED = int(os.environ.get("BEAT_ROUNDS") or 2), int(os.environ.get("BEAT_SEED") or 0)
ENTRIES = """
app.conf.beat_schedule = {f"every {each}": {"task": "job", "schedule": each} for each in (1, 3)}
celery.signals.beat_init.connect(lambda **_: open(f"started-{os.getpid()}", "w").close(), weak=False)
"""
SEVERAL = """
class Thrice(celery.Task):
    def apply_async(self, *values, **options):
        for _ in range(3):
            super().apply_async(*values, **options)

@app.task(name="thrice", base=Thrice)
def thrice():
    pass

app.conf.beat_schedule["thrice"] = {"task": "thrice", "schedule": 1}
"""
DJANGO = """
import celery.schedules, django, django.conf
database = {"ENGINE": "django.db.backends.sqlite3", "NAME": "db", "OPTIONS": {"timeout": 60}}
django.conf.settings.configure(INSTALLED_APPS=["django_celery_beat"], DATABASES={"default": database})
django.setup()
app.conf.beat_scheduler = "django_celery_beat.schedulers:DatabaseScheduler"

class Own(celery.schedules.schedule):
    def is_due(self, last_run_at):
        return super().is_due(last_run_at)

class Again(celery.schedules.schedule):
    def is_due(self, last_run_at):
        return (self.now() - last_run_at).days > 0 or os.path.exists("due-again"), 1

from django_celery_beat.models import PeriodicTask
stock = PeriodicTask.schedule.fget  # The package itself stores only Celery's own classes.
PeriodicTask.schedule = property(lambda task: {"own": Own(1), "own one-off": Again(1)}.get(task.name) or stock(task))
if __name__ == "__main__":
    from datetime import timedelta
    from django.core.management import call_command
    from django.utils.timezone import now
    from django_celery_beat.models import *

    call_command("migrate", verbosity=0)
    second = IntervalSchedule.objects.create(every=1, period="seconds")
    for name, fields in {
        "every 1": {"interval": second},
        "clocked": {"clocked": ClockedSchedule.objects.create(clocked_time=now()), "one_off": True},
        "one-off": {"interval": second, "one_off": True},
        "own": {"interval": second},
        "own one-off": {"interval": second, "one_off": True, "last_run_at": now() - timedelta(2)},
        "expired": {"interval": second, "expires": now()},
        "tomorrow": {"interval": second, "start_time": now() + timedelta(1)},
        "yearly": {"crontab": CrontabSchedule.objects.create(
            minute=0, hour=9, day_of_month=29, month_of_year=2, timezone="Asia/Tokyo"
        )},
    }.items():
        PeriodicTask.objects.create(name=name, task="job", **fields)
"""
SEARCHES = """
import celery.beat
from django_celery_beat.schedulers import DatabaseScheduler, ModelEntry

class InSchemas(DatabaseScheduler):
    class Entry(ModelEntry):
        def save(self):
            super().save()

    def all_as_schedule(self):
        print("search")
        return super().all_as_schedule()

PeriodicTask.objects.exclude(name__in=("expired", "tomorrow", "yearly")).delete()
celery.signals.beat_init.send(sender=(service := celery.beat.Service(app, scheduler_cls=InSchemas)))
service.scheduler.schedule["expired"].is_due()  # This disables it, and clears its last run.
print("started")
service.scheduler.tick()
print(*sorted(service.scheduler.entry_runners))
"""


async def wait_for_runs(beats, seconds):
    until_s = wall_clock_s() + seconds
    await wait_for(lambda: max(beats.dues_s("every 1"), default=0) > until_s, what="further runs", poll_s=0.1)


def steps_s(beats, schedule):
    return {later - earlier for earlier, later in pairwise(beats.dues_s(schedule))}


async def wait_for_overtaken(beats, *periods_s):
    """After a failover, the recorder may get an occurrence before it gets an earlier one again."""
    await wait_for(
        lambda: all(max(steps_s(beats, f"every {each}"), default=0) == each for each in periods_s),
        what="overtaken occurrences",
    )


def read_enabled_of_changed_rows(path):
    with closing(sqlite3.connect(path, timeout=HANG_S)) as database:
        query = "SELECT name, enabled FROM django_celery_beat_periodictask WHERE last_run_at NOT NULL OR NOT enabled"
        return dict(database.execute(query))


async def test_no_occurrence_is_doubled_or_missing_while_schedulers_and_leaders_are_killed(tmp_path):
    print(f"seed {SEED}")
    rng = random.Random(SEED)
    async with beside_cluster(tmp_path, ENTRIES + SEVERAL) as beats:
        running = [beats.start() for _ in range(3)]
        for _ in range(ROUNDS):
            await wait_for(lambda: all((tmp_path / f"started-{each.pid}").exists() for each in running), what="beats")
            await wait_for_runs(beats, 1)
            leader = await beats.cluster.wait_leader()
            for victim in rng.sample(range(3), rng.randint(1, 2)):
                running[victim].kill()
                running[victim] = beats.start()
                await asyncio.sleep(rng.random())
            beats.cluster[leader].kill()
            await wait_for_runs(beats, 1)
            await beats.cluster.restart(leader)
            await wait_for_overtaken(beats, 1, 3)
        print(f"{sum(map(len, beats.seen.values()))} occurrences through {ROUNDS} failovers")
        assert (steps_s(beats, "every 1"), steps_s(beats, "every 3")) == ({1}, {3})
        *finished, _ = Counter(beats.dues_s("thrice")).values()
        assert (set(finished), steps_s(beats, "thrice")) == ({3}, {0, 1})
    assert not list(tmp_path.glob("celerybeat*"))


@pytest.mark.slow
@pytest.mark.timeout(1800)
async def test_kills_during_a_batch_of_many_entries_double_and_miss_nothing(tmp_path):
    print(f"seed {SEED}")
    rng, entries, period_s = random.Random(SEED), 200, 15
    source = f'app.conf.beat_schedule = {{str(n): {{"task": "job", "schedule": {period_s}}} for n in range({entries})}}'

    async def wait_for_next_runs(count):
        now_s = wall_clock_s()
        await wait_for(lambda: sum(beats.dues_s(each)[-1] > now_s for each in beats.seen) >= count, what="the runs")

    async with beside_cluster(tmp_path, source) as beats:
        running = [beats.start(), beats.start()]
        await wait_for_next_runs(entries)
        for _ in range(ROUNDS):
            victims = {await beats.cluster.wait_leader(), 1}  # The schedulers connect to the first member.
            await wait_for_next_runs(rng.randint(10, entries // 2))
            beats.cluster[victim := rng.choice(sorted(victims))].kill()
            running.pop(rng.randrange(2)).kill()
            running.append(beats.start())
            await beats.cluster.restart(victim)
            await wait_for_next_runs(entries)
        print(f"{sum(map(len, beats.seen.values()))} occurrences through {ROUNDS} kills")
        assert [each for each in beats.seen if steps_s(beats, each) != {period_s}] == []


async def test_entries_of_django_celery_beat_run_once_with_two_schedulers(tmp_path):
    async with beside_cluster(tmp_path, DJANGO, members=1) as beats:
        assert await asyncio.to_thread(beats.start("shop.py").wait, HANG_S) == 0
        beats.start()
        beats.start()
        ran = {"every 1": 1, "clocked": 0, "one-off": 0, "own": 1, "own one-off": 0, "expired": 0}
        await wait_for(lambda: read_enabled_of_changed_rows(tmp_path / "db") == ran, what="the rows", poll_s=0.5)
        (tmp_path / "due-again").touch()
        await wait_for_runs(beats, 3)
        await wait_for(lambda: min(len(beats.seen["every 1"]), len(beats.seen["own"])) >= 4, what="runs", poll_s=0.1)
        assert min(steps_s(beats, "own")) > 0.99
        first_s, *later_s = (round(b - a, 3) for a, b in pairwise(beats.dues_s("every 1")))
        assert (first_s >= 1, set(later_s)) == (True, {1}), "the first run is late, and sets the phase"
        assert {name: len(each) for name, each in beats.seen.items() if name not in ("every 1", "own")} == {
            "clocked": 1,
            "one-off": 1,
            "own one-off": 1,
        }
        listed = await ask(beats.cluster.addresses[0], "Queues.ListSchedules", ListSchedulesRequest())
        assert (listed.schedules[-1].name, listed.schedules[-1].next_run_at_ms % 86_400_000) == ("yearly", 0)


@pytest.mark.slow
@pytest.mark.timeout(1800)
async def test_kills_of_database_schedulers_and_leaders_double_and_miss_nothing(tmp_path):
    print(f"seed {SEED}")
    rng = random.Random(SEED)
    async with beside_cluster(tmp_path, DJANGO + ENTRIES.replace("(1, 3)", "()")) as beats:
        assert await asyncio.to_thread(beats.start("shop.py").wait, HANG_S) == 0
        running = [beats.start() for _ in range(3)]
        for _ in range(ROUNDS):
            await wait_for(lambda: all((tmp_path / f"started-{each.pid}").exists() for each in running), what="beats")
            await wait_for_runs(beats, 1)
            await asyncio.sleep(rng.random())
            for _ in range(2):
                running.pop(rng.randrange(len(running))).kill()
            running.extend([beats.start(), beats.start()])
            beats.cluster[leader := await beats.cluster.wait_leader()].kill()
            await wait_for_runs(beats, 1)
            await beats.cluster.restart(leader)
        _, *later_s = (round(b - a, 3) for a, b in pairwise(beats.dues_s("every 1")))  # The first run is late.
        print(f"{len(later_s)} occurrences through {ROUNDS} failovers")
        assert set(later_s) == {1}
        assert [len(beats.seen[each]) for each in ("clocked", "one-off", "own one-off")] == [1, 1, 1]


@pytest.mark.slow
def test_idle_entries_cause_no_search_through_all_schemas(tmp_path):
    command, environment = [sys.executable, "-c", APPLICATION + DJANGO + SEARCHES], os.environ | {"BROKER": "memory://"}
    output = subprocess.check_output(command, cwd=tmp_path, env=environment, stderr=subprocess.STDOUT, timeout=HANG_S)
    assert output.endswith(b"started\nexpired tomorrow yearly\n")


@pytest.mark.slow
async def test_scheduler_of_the_last_release_doubles_no_run_beside_a_new_one(tmp_path):
    async with beside_cluster(tmp_path, DJANGO + ENTRIES.replace("(1, 3)", "(2,)"), members=1) as beats:
        assert await asyncio.to_thread(beats.start("shop.py").wait, HANG_S) == 0
        old = beats.start(python=(await asyncio.to_thread(releases.installed)).python)
        await wait_for_runs(beats, 1)
        new = beats.start()
        await wait_for((tmp_path / f"started-{new.pid}").exists, what="the new scheduler")
        await wait_for_runs(beats, 3)
        old.kill()
        await wait_for_runs(beats, 2)
        assert [min(steps_s(beats, f"every {each}")) for each in (1, 2)] == [1, 2]
        # An interval counts from its first run, which is late if the scheduler starts slowly.
        assert {later - earlier for earlier, later in pairwise(beats.dues_s("every 2")[1:])} == {2}
        assert min(steps_s(beats, "own")) > 0.99
        assert [len(beats.seen[each]) for each in ("clocked", "one-off", "own one-off")] == [1, 1, 1]
