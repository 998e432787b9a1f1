"""How late django-celery-beat sends one frequent entry beside 10,000 idle ones, without `setup` and with it.

    python -m tests.bench.idle_schedules [nightly] [spread] [intervals]

An idle entry is saved every 10 s. The two schedulers run one after the other, each with a new member and database.
"""

import asyncio
import json
import sys
import tempfile
from itertools import pairwise
from pathlib import Path

from tests.support.beats import Beats
from tests.support.cluster import Cluster
from tests.support.waiting import wall_clock_s

ENTRIES, PERIOD_S, EDIT_S, RUN_S, AIM_S = 10_000, 2, 10, 45, 2
KINDS = ("nightly", "spread", "intervals")
SOURCE = f"""
import json, os, sys, time, celery, django, django.conf, django.db
app = celery.Celery("shop", broker=os.environ["BROKER"], result_expires=0)
if os.environ["SIDE"] == "setup":
    import sybline.celery
    sybline.celery.setup(app)
database = dict(ENGINE="django.db.backends.sqlite3", NAME="db", OPTIONS=dict(timeout=60))
django.conf.settings.configure(INSTALLED_APPS=["django_celery_beat"], DATABASES=dict(default=database), TIME_ZONE="UTC")
django.setup()
app.conf.beat_scheduler = "django_celery_beat.schedulers:DatabaseScheduler"
from django_celery_beat.models import *
queries = []
django.db.connection.execute_wrappers.append(lambda execute, *values: queries.append(1) or execute(*values))

@celery.signals.after_task_publish.connect(sender="poll")
def note(**_):
    with open("runs", "a") as runs:
        print(json.dumps([time.time(), len(queries), time.process_time()]), file=runs)

if sys.argv[1] == "fill":
    from django.core.management import call_command
    call_command("migrate", verbosity=0)
    hours = [(time.gmtime().tm_hour + each) % 24 for each in ([12] if sys.argv[2] == "nightly" else range(2, 24))]
    times = [dict(crontab=CrontabSchedule.objects.create(minute=0, hour=each)) for each in hours]
    if sys.argv[2] == "intervals":
        times = [dict(interval=IntervalSchedule.objects.create(every=1, period="days"))]
    rows = [PeriodicTask(name=str(n), task="job", **times[n % len(times)]) for n in range({ENTRIES})]
    PeriodicTask.objects.bulk_create(rows)
    often = IntervalSchedule.objects.create(every={PERIOD_S}, period="seconds")
    PeriodicTask.objects.create(name="poll", task="poll", interval=often, start_time=app.now())
elif sys.argv[1] == "edit":
    for n in range({RUN_S // EDIT_S}):
        time.sleep({EDIT_S})
        PeriodicTask.objects.get(name=str(n)).save()
"""


async def measure(directory: Path, kind: str, side: str) -> tuple[float, float]:
    """Print one row. Return the seconds until the first run, and by how much the longest pause exceeds the period."""
    (directory / "shop.py").write_text(SOURCE)
    (directory / "runs").touch()
    with Cluster(directory / "cluster", members=1, amqp=True) as cluster, Beats(cluster, directory) as beats:
        await cluster.start_and_wait()
        assert await asyncio.to_thread(beats.start("shop.py", "fill", kind, SIDE="plain").wait, 120) == 0
        beats.start("shop.py", "edit", SIDE="plain")
        beats.start(SIDE=side)
        began_s = wall_clock_s()
        await asyncio.sleep(RUN_S)
        runs = [json.loads(line) for line in (directory / "runs").read_text().splitlines()]
    times_s = [*(each[0] - began_s for each in runs), RUN_S]
    late_s = max((later - earlier - PERIOD_S for earlier, later in pairwise(times_s)), default=RUN_S)
    costs = f"{runs[-1][1]:,} | {runs[-1][2]:.1f} s" if runs else "? | ?"
    print(f"| {kind} | {side} | {len(runs)} | {times_s[0]:.1f} s | {late_s:.1f} s | {costs} |", flush=True)
    return times_s[0], late_s


def compare(kind: str) -> bool:
    """Return whether `setup` meets the aim."""
    figures = []
    for side in ("plain", "setup"):
        with tempfile.TemporaryDirectory() as folder:
            figures.append(asyncio.run(measure(Path(folder), kind, side)))
    return all(ours_s <= plain_s + AIM_S for plain_s, ours_s in zip(*figures, strict=True))


if __name__ == "__main__":
    if unknown := set(sys.argv[1:]) - set(KINDS):
        sys.exit(f"there is no part {min(unknown)}; choose from {', '.join(KINDS)}")
    print("| Idle entries | Scheduler | Runs | First run | Longest delay | Queries | CPU time |\n" + "| --- " * 7 + "|")
    if missed := [each for each in sys.argv[1:] or KINDS if not compare(each)]:
        sys.exit(f"more than {AIM_S} s later than the plain scheduler: {', '.join(missed)}")
