"""Runs the schedulers of beat_app.py through two past months, and switches to `setup` and back on the way."""

from datetime import UTC, datetime, timedelta

import time_machine
from beat_app import add, app, note_rows, prepare
from celery import beat, signals
from django_celery_beat.models import ClockedSchedule, CrontabSchedule, PeriodicTask, PeriodicTasks, SolarSchedule
from observing import IS_CONVERTED, OPTIONS, note

START = datetime(2025, 1, 1, 3, tzinfo=UTC)
# Whether a deployment may use `setup`, and the days on which it runs. The other days are outages.
DEPLOYMENTS = (
    (False, (0, 1)),
    (True, (1, 2, 3, 4, 7, 8)),
    (True, (8, 20, 21, 27, 29, 30, 33)),
    (False, (33, 34, 59, 60)),
)

if IS_CONVERTED:
    from sybline import clock
    from sybline.jobs import schedule_headers

    clock.SystemClock.monotonic_s = staticmethod(lambda: (app.now() - START).total_seconds())
    schedule_headers.CLOCK_HEADER = "simulated-clock"  # Otherwise the member would correct it.


def add_entries(day):
    now = app.now()
    for days in (1, 7, 30):
        add(f"every {days} from day {day}", days, start_time=now)
    add(f"weekly after day {day}", 7)
    add(f"weekly that starts later than day {day}", 7, start_time=now + timedelta(2))
    add(f"one-off of day {day}", 1, start_time=now, one_off=True)
    add(
        f"clocked after day {day}",
        clocked=ClockedSchedule.objects.create(clocked_time=now + timedelta(1)),
        one_off=True,
    )
    add(f"noon after day {day}", solar=SolarSchedule.objects.create(event="solar_noon", latitude=day, longitude=135))
    for name, fields in {"nightly": {}, "monthly": {"day_of_month": 15}}.items():
        add(f"{name} after day {day}", crontab=CrontabSchedule.objects.create(minute=0, hour=2, **fields))


def start_scheduler(has_setup):
    service = beat.Service(app, scheduler_cls=app.conf.beat_scheduler)
    if has_setup:
        signals.beat_init.send(sender=service)
    return service.scheduler


def send_due_entries(scheduler):
    # Read the entries exactly once. If the plain scheduler rebuilds its heap after a send, it repeats that run.
    scheduler.schedule_changed()
    scheduler._initial_read, scheduler._heap, scheduler._heap_invalidated = True, None, False
    while scheduler.tick() <= 0:
        pass


def note_enqueued(day):
    with app.connection_for_read() as connection:
        queue = app.amqp.default_queue(connection.default_channel)
        while message := queue.get(no_ack=True):
            note(f"days of {message.payload[0][0]}", day)


def switch_back_after_punctual_run(traveller, name, *, reloads):
    """Send a solar entry right at its event. With `reloads`, the application's code reads changed entries meanwhile."""

    def read_changed_entries(**_):
        if reloads:
            PeriodicTasks.update_changed()
            note("entries during a send", list(scheduler.schedule))

    PeriodicTask.objects.update(enabled=False)
    add(name, solar=(noon := SolarSchedule.objects.first()))
    send_due_entries(scheduler := start_scheduler(IS_CONVERTED))
    traveller.shift(noon.schedule.remaining_estimate(app.now()) + timedelta(seconds=2))
    signals.after_task_publish.connect(read_changed_entries)
    send_due_entries(scheduler)
    signals.after_task_publish.disconnect(read_changed_entries)
    scheduler.close()
    note_enqueued("at noon")
    traveller.shift(60)
    send_due_entries(scheduler := start_scheduler(has_setup=False))
    scheduler.close()
    note_enqueued("after the switch")
    note(f"count of {name}", PeriodicTask.objects.get(name=name).total_run_count)


app.conf.broker_transport_options = {"confirm_publish": True}
with time_machine.travel(START, tick=False) as traveller:
    prepare()
    for may_have_setup, days in DEPLOYMENTS:
        has_setup = may_have_setup and IS_CONVERTED
        schedulers = [start_scheduler(has_setup) for _ in range(OPTIONS["schedulers"] if has_setup else 1)]
        for day in days:
            traveller.move_to(START + timedelta(day))
            if day in (0, 3):
                add_entries(day)
            schedulers.append(schedulers.pop(0))  # Another one is first each day.
            for scheduler in schedulers if has_setup else schedulers * 2:  # The second turn disables one-off entries.
                send_due_entries(scheduler)
            note_enqueued(day)
        for scheduler in schedulers:
            scheduler.close()
        note_rows()
    switch_back_after_punctual_run(traveller, "punctual", reloads=False)
    switch_back_after_punctual_run(traveller, "reloaded", reloads=True)
