"""A scheduler whose `tick` calls its parent by name."""

import time

from celery import Celery
from celery.beat import Service
from celery_packages import create_tables, start_django
from observing import BROKER_URL, note, noted

import sybline.celery

PERIOD_S, RUNS = 2, 8
start_django()
app = Celery("own_tick_app", broker=BROKER_URL)
sybline.celery.setup(app)
app.conf.update(beat_scheduler="own_tick_app:Heartbeat", broker_connection_timeout=60, result_expires=0)

from django_celery_beat.models import IntervalSchedule, PeriodicTask  # noqa: E402
from django_celery_beat.schedulers import DatabaseScheduler  # noqa: E402


class Heartbeat(DatabaseScheduler):
    def tick(self):
        note("_ticks")
        return DatabaseScheduler.tick(self)


def run_two_schedulers():
    """Run them in turns, so that both have loaded the entry before either sends it."""
    create_tables()
    interval = IntervalSchedule.objects.create(every=PERIOD_S, period="seconds")
    PeriodicTask.objects.create(name="bill", task="bill", interval=interval, queue="bills")
    began = time.monotonic()
    schedulers = [Service(app, scheduler_cls=app.Beat(app=app).scheduler_cls).scheduler for _ in range(2)]
    with app.connection() as connection:
        queue = app.amqp.queues["bills"](connection)
        while (runs := queue.queue_declare().message_count) < RUNS:
            for scheduler in schedulers:
                scheduler.tick()
            time.sleep(0.05)
    note(
        "runs of two schedulers with their own tick",
        "single" if time.monotonic() - began > (runs - 1) * PERIOD_S else "doubled",
    )
    note("calls of an own tick", bool(noted("_ticks")))
