"""An application with a subclass of django-celery-beat's scheduler, and entries for the packages of `OPTIONS`."""

import json
import os
from datetime import UTC, datetime

from celery import signals
from celery_packages import PACKAGES, create_tables, start_django, start_packages, start_sentry
from observing import BROKER_URL, IS_CONVERTED, REDIS_URL, note

if "monitor" in PACKAGES:
    start_sentry(monitor_beat_tasks=True)
start_django()
app = start_packages()("beat_app", broker=BROKER_URL)
if IS_CONVERTED:
    import sybline.celery

    sybline.celery.setup(app)
app.conf.update(
    beat_scheduler="beat_app:Own",
    beat_max_loop_interval=0.5,
    result_expires=0,
    broker_connection_timeout=60,
    ONCE={"backend": "celery_once.backends.Redis", "settings": {"url": REDIS_URL}},
    singleton_backend_url=REDIS_URL,
)

from celery_once import QueueOnce  # noqa: E402
from celery_singleton import Singleton  # noqa: E402
from django.db import connection, transaction  # noqa: E402
from django_celery_beat.models import CrontabSchedule, IntervalSchedule, PeriodicTask  # noqa: E402

if "schemas" in PACKAGES:
    from tenant_schemas_celery.db_scheduler import TenantAwareDatabaseScheduler as DatabaseScheduler

    _started = {"schedule": 30 * 86_400, "start_time": datetime(2025, 1, 1, tzinfo=UTC)}
    app.conf.beat_schedule = {"for all": {"task": "job", "args": ["job"], **_started}}
else:
    from django_celery_beat.schedulers import DatabaseScheduler


class Own(DatabaseScheduler):
    def tick(self, *values, **named):
        note("_ticks", os.getpid())
        if "by-name" in PACKAGES:
            return DatabaseScheduler.tick(self, *values, **named)
        return super().tick(*values, **named)

    def enabled_models(self):
        return [each for each in super().enabled_models() if each.name != "excluded"]

    def apply_entry(self, entry, producer=None):
        note("applied entries", entry.model.name)
        if entry.name != "silent":
            super().apply_entry(entry, producer=producer)

    def get_tenant_schema_names(self, exclude_schemas):
        return []  # On SQLite, all schemas have the same rows.


def run(name):
    note(f"runs of entry {name}", getattr(connection, "schema_name", None))


for _name, _base in {"job": app.Task, "once": QueueOnce, "singleton": Singleton}.items():
    app.task(name=_name, base=_base, lazy=False)(run)
signals.task_postrun.connect(lambda **_: note("_ends"), weak=False)


def add(name, days=0, task="job", **fields):
    interval = IntervalSchedule.objects.create(every=days, period="days") if days else None
    PeriodicTask.objects.create(name=name, task=task, args=json.dumps([name]), interval=interval, **fields)


def prepare():
    create_tables()
    add("idle", 30)  # The package does not notice the first change of an empty table.
    if "idle" in PACKAGES:
        night = CrontabSchedule.objects.create(minute=0, hour=(app.now().hour + 12) % 24)
        PeriodicTask.objects.bulk_create(PeriodicTask(name=str(n), task="job", crontab=night) for n in range(600))
    if "schemas" in PACKAGES:
        from django_site.models import Customer

        Customer.objects.bulk_create(Customer(schema_name=name) for name in ("one", "two", "three"))


@transaction.atomic
def add_due_entries(*tasks):
    for name, task in {"excluded": "job", "silent": "job", **{each: each for each in tasks}}.items():
        add(name, 30, task, start_time=app.now())


def note_rows():
    for row in PeriodicTask.objects.all():
        note(f"row {row.name}", [row.enabled, row.total_run_count, row.last_run_at and str(row.last_run_at.date())])
