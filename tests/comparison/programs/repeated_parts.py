"""Runs the tasks of chords in chosen orders, some of them twice, and asserts that each body is sent once.

This process is sender and worker, over `memory://`. Its arguments are the result backend and the port of PostgreSQL.
"""

import multiprocessing
import os
import sys
import threading
import time

from celery import Celery, chain, chord, group, signals
from celery.app.trace import build_tracer

import sybline.celery
from sybline.celery.application import chords

BACKEND, PORT = sys.argv[1:]
if BACKEND == "django-db":
    import django
    from django.conf import settings
    from django.core.management import call_command
    from django.db import connections

    database = {"ENGINE": "django.db.backends.postgresql", "HOST": "127.0.0.1", "PORT": PORT}
    settings.configure(
        DATABASES={"default": database | {"NAME": "postgres", "USER": "postgres"}},
        INSTALLED_APPS=["django_celery_results"],
    )
    django.setup()
    call_command("migrate", verbosity=0)
    os.register_at_fork(before=connections.close_all)

app = Celery(broker="memory://", backend=BACKEND)
sybline.celery.setup(app)
app.set_default()
app.conf.update(task_track_started=True, task_publish_retry=False, broker_connection_timeout=1)
app.conf.result_chord_join_timeout = 1
chords._LEASE_S = 1
sent, before_body = [], []


@app.task(name="part")
def part(number):
    assert number >= 0
    return number, time.monotonic()


@app.task(name="body")
def body(results):
    return results


@signals.before_task_publish.connect
def on_publish(sender, headers, body, **_):
    if sender == "body" and before_body:
        before_body.pop()()
    sent.append(headers | body[2] | {"args": body[0], "kwargs": body[1], "delivery_info": {}})


def take(name):
    found = [each for each in sent if each["task"] == name]
    sent[:] = [each for each in sent if each["task"] != name]
    return found


def run(*requests):
    for each in requests:
        request = each | {"chain": list(each["chain"] or ())}
        build_tracer(each["task"], app.tasks[each["task"]], app=app)(each["id"], each["args"], each["kwargs"], request)


def take_bodies():
    """Run each poll twice, and return the numbers that the bodies have got."""
    run(*take("celery.chord_unlock") * 2)
    return [[number for number, _ in each["args"][0]] for each in take("body")]


def new_chord(*numbers):
    return chord([part.si(each) for each in numbers], body.s())


def run_all_but_the_last():
    """Return the task that will send the body."""
    new_chord(0, 1).delay()
    *others, last = take("part") + take("celery.chord_unlock")
    run(*others)
    return last


def parts_run_twice():
    new_chord(0, 1, 2).delay()
    first, second, third = take("part")
    run(first, first, second, second)
    assert take_bodies() == []
    run(third, third, first, second)
    assert take_bodies() == [[0, 1, 2]]


def task_before_the_chord_runs_twice():
    result = chain(part.si(9), group(part.si(0), part.si(1)), body.s()).delay()
    run(*take("part") * 2)
    assert result.state == "PENDING"
    run(*sorted(take("part"), key=lambda each: each["args"]))
    assert take_bodies() == [[0, 1]] * (2 if BACKEND.startswith("db+") else 1)  # Each run sends a poll.


def failed_part_fails_the_body():
    result = new_chord(0, -1).delay()
    first, failing = take("part")
    run(first, first, failing)
    assert (take_bodies(), result.state) == ([], "FAILURE")


def second_run_ends_while_the_first_sends_the_body():
    last = run_all_but_the_last()
    second = threading.Thread(target=run, args=[last])
    before_body.append(lambda: (second.start(), second.join(1.5 * chords._LEASE_S)))
    run(last)
    second.join()
    assert take_bodies() == [[0, 1]]


def process_dies_before_it_sends_the_body():
    last = run_all_but_the_last()
    before_body.append(lambda: os._exit(9))
    child = multiprocessing.get_context("fork").Process(target=run, args=[last])
    child.start()
    child.join()
    before_body.clear()
    assert child.exitcode == 9
    run(last)
    assert take_bodies() == [[0, 1]]


parts_run_twice()
task_before_the_chord_runs_twice()
second_run_ends_while_the_first_sends_the_body()
process_dies_before_it_sends_the_body()
if BACKEND.startswith("redis"):
    assert app.backend.client.keys("*.lease.*") == []
    assert all(app.backend.client.ttl(each) > 0 for each in app.backend.client.keys("*.parts"))
    app.backend._chord_zset = False  # As with `result_chord_ordered=False`.
    parts_run_twice()
failed_part_fails_the_body()
