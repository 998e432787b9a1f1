"""How long django-celery-beat takes to send 1,000 entries that are due together, without `setup` and with it.

    python -m tests.bench.due_schedules [sqlite] [postgres]

The two schedulers run one after the other, each with three new members and a new database.
"""

import asyncio
import json
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

from tests.frameworks.comparison import environments
from tests.support.cluster import Cluster
from tests.support.postgres_server import PostgresServer
from tests.support.processes import Processes, cpu_s
from tests.support.waiting import wait_for

ENTRIES, DUE_AFTER_S, RUN_S_MAX, AIM = 1_000, 30, 300, 1.2
DATABASES = ("sqlite", "postgres")
SOURCE = f"""
import datetime, json, os, sys, time, celery, django, django.conf, django.db
app = celery.Celery("shop", broker=os.environ["BROKER"], result_expires=0)
if os.environ["SIDE"] == "setup":
    import sybline.celery
    sybline.celery.setup(app)
databases = dict(default=json.loads(os.environ["DATABASE"]))
django.conf.settings.configure(INSTALLED_APPS=["django_celery_beat"], DATABASES=databases, TIME_ZONE="UTC")
django.setup()
app.conf.beat_scheduler = "django_celery_beat.schedulers:DatabaseScheduler"
from django_celery_beat.models import *
queries, connects = [], []
django.db.connection.execute_wrappers.append(lambda execute, *values: queries.append(1) or execute(*values))
django.db.backends.signals.connection_created.connect(lambda **_: connects.append(1), weak=False)

@celery.signals.after_task_publish.connect
def note(**_):
    with open("runs", "a") as runs:
        print(json.dumps([time.monotonic(), time.process_time(), len(queries), len(connects)]), file=runs)

if sys.argv[1] == "fill":
    from django.core.management import call_command
    call_command("migrate", verbosity=0)
    due = dict(start_time=app.now() + datetime.timedelta(seconds={DUE_AFTER_S}))
    print(time.monotonic() + {DUE_AFTER_S}, file=open("due", "w"), flush=True)
    due["interval"] = IntervalSchedule.objects.create(every=1, period="hours")
    PeriodicTask.objects.bulk_create(PeriodicTask(name=str(n), task="job", **due) for n in range({ENTRIES}))
"""


async def measure(directory: Path, database: str, side: str) -> float:
    """Print one row, and return the seconds from the due time to the last task."""
    (directory / "shop.py").write_text(SOURCE)
    (runs := directory / "runs").touch()
    with ExitStack() as stack:
        cluster = stack.enter_context(Cluster(directory / "cluster", amqp=True))
        await cluster.start_and_wait()
        settings: dict[str, object] = {"ENGINE": "django.db.backends.sqlite3", "NAME": "db"}
        if database == "postgres":
            address = {"HOST": "127.0.0.1", "PORT": stack.enter_context(PostgresServer()).port}
            settings = {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "USER": "postgres", **address}
        python, processes = environments.python(), Processes()
        stack.callback(processes.stop)
        environment = {"BROKER": cluster.amqp_url(1), "DATABASE": json.dumps(settings), "SIDE": side}
        fill = await asyncio.create_subprocess_exec(python, "shop.py", "fill", cwd=directory, env=environment)
        assert await fill.wait() == 0
        processes.start([python, "-m", "celery", "-A", "shop", "beat"], directory / "beat.log", environment)

        async def wait_for_runs(count: int) -> float:
            await wait_for(lambda: runs.read_text().count("\n") >= count, what="runs", deadline_s=RUN_S_MAX, poll_s=0.2)
            return sum(cpu_s(each.process.pid) for each in cluster.members.values())

        members_s = -await wait_for_runs(1) + await wait_for_runs(ENTRIES)
        first, *_, last = map(json.loads, runs.read_text().splitlines()[:ENTRIES])
    first[0] = float((directory / "due").read_text())
    took_s, own_s, queries, connects = (end - start for start, end in zip(first, last, strict=True))
    print(f"| {database} | {side} | {took_s:.1f} s | {own_s:.1f} s | {members_s:.1f} s | {queries:,} | {connects:,} |")
    return float(took_s)


def compare(database: str) -> bool:
    """Return whether `setup` meets the aim."""
    times_s = []
    for side in ("plain", "setup"):
        with tempfile.TemporaryDirectory() as folder:
            times_s.append(asyncio.run(measure(Path(folder), database, side)))
    return times_s[1] <= AIM * times_s[0]


if __name__ == "__main__":
    if unknown := set(sys.argv[1:]) - set(DATABASES):
        sys.exit(f"there is no part {min(unknown)}; choose from {', '.join(DATABASES)}")
    print("| Database | Scheduler | Time | Its CPU time | The members' | Queries | Connects |\n" + "| --- " * 7 + "|")
    if missed := [each for each in sys.argv[1:] or DATABASES if not compare(each)]:
        sys.exit(f"over {AIM} times as long as the plain scheduler: {', '.join(missed)}")
