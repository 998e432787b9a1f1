"""Runs the tasks of chords in chosen orders, some of them twice, and asserts that each body is sent once.

This process is sender and worker, over `memory://`. Its arguments are the result backend and the port of PostgreSQL,
or a file for SQLite. Under gevent, it runs only the cases in which two tasks overlap.
"""

import multiprocessing
import os
import sys
import threading
import time
from contextlib import suppress

from celery import Celery, chain, chord, group, signals
from celery.app.task import Context
from celery.app.trace import build_tracer
from celery.canvas import Signature, _chain
from kombu.exceptions import EncodeError

import sybline.celery
from sybline.celery.application import chords

BACKEND, PORT = sys.argv[1:]
if BACKEND == "django-db":
    import django
    from django.conf import settings
    from django.core.management import call_command
    from django.db import connections

    database = {"ENGINE": "django.db.backends.postgresql", "HOST": "127.0.0.1", "PORT": PORT}
    database |= {"NAME": "postgres", "USER": "postgres"}
    if not PORT.isdigit():
        database = {"ENGINE": "django.db.backends.sqlite3", "NAME": PORT}
    settings.configure(DATABASES={"default": database}, INSTALLED_APPS=["django_celery_results"])
    django.setup()
    call_command("migrate", verbosity=0)
    os.register_at_fork(before=connections.close_all)

app = Celery(broker="memory://", backend=BACKEND)
sybline.celery.setup(app)
app.set_default()
app.conf.update(task_track_started=True, task_publish_retry=False, broker_connection_timeout=1)
app.conf.result_chord_join_timeout = 1
chords._LEASE_S = 1
sent, before_body, errbacks = [], [], []


@app.task(name="part")
def part(number):
    assert number >= 0
    return number, time.monotonic()


@app.task(name="body")
def body(results):
    return results


@app.task(name="errback")
def errback(_request, _error, _traceback, name):
    errbacks.append(name)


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


def chord_that_is_sent_in_part_leaves_no_poll():
    with suppress(EncodeError):
        new_chord(0, object()).delay()
        raise AssertionError("the second part cannot be serialized")
    take("part")
    assert sent == []


def poll_has_the_tenant_of_the_parts():
    chord([part.si(0).set(headers={"x-sybline-group": "acme"}), part.si(1)], body.s()).delay()
    take("part")
    assert [each["x-sybline-group"] for each in take("celery.chord_unlock")] == ["acme"]


def second_run_ends_while_the_first_sends_the_body():
    last = run_all_but_the_last()
    second = threading.Thread(target=run, args=[last])
    before_body.append(lambda: (second.start(), second.join(1.5 * chords._LEASE_S)))
    run(last)
    second.join()
    assert take_bodies() == [[0, 1]]


def other_task_ends_while_the_body_is_sent():
    result = part.delay(9)
    other = threading.Thread(target=run, args=take("part"))
    last = run_all_but_the_last()
    before_body.append(lambda: (other.start(), other.join()))
    run(last)
    assert (take_bodies(), result.state) == ([[0, 1]], "SUCCESS")


def result_is_forgotten_while_the_body_is_sent():
    last = run_all_but_the_last()
    other = threading.Thread(target=app.AsyncResult(last["id"]).forget)
    before_body.append(lambda: (other.start(), other.join(0.5)))
    run(last)
    other.join()
    assert take_bodies() == [[0, 1]]


@Signature.register_type()
class OwnChord(chord):
    def __init__(self, *values, **options):
        super().__init__(*values, **options)
        self.subtask_type = "OwnChord"


def part_of_the_next_chord_ends_while_that_is_sent():
    bodies = {
        "a chord": lambda: new_chord(2, 3),
        "a chain": lambda: _chain(group(part.si(2), part.si(3)), body.s()),  # `chain` would return a chord.
        "a group": lambda: group(part.si(4), new_chord(2, 3)),
        "a subclass": lambda: OwnChord([part.si(2), part.si(3)], body.s()),
    }

    def run_early(body, **_):
        if list(body[0]) == [3]:
            other = threading.Thread(target=run, args=[sent.pop(-2)])
            other.start()
            other.join()

    signals.before_task_publish.connect(run_early)
    for name, new_body in bodies.items():
        chord([part.si(0), part.si(1)], new_body()).delay()
        run(*take("part"), *take("celery.chord_unlock"))
        run(*take("part"))
        assert take_bodies() == [[2, 3]], f"in {name}"
    signals.before_task_publish.disconnect(run_early)


def kill_before_the_body():
    last = run_all_but_the_last()
    before_body.append(lambda: os._exit(9))
    child = multiprocessing.get_context("fork").Process(target=run, args=[last])
    child.start()
    child.join()
    before_body.clear()
    assert child.exitcode == 9
    return last


def process_dies_before_it_sends_the_body():
    run(kill_before_the_body())
    assert take_bodies() == [[0, 1]]


def part_is_killed_for_good_while_it_is_counted():
    """As by a time limit. The chord may count the stored success or the failure."""
    last = Context(kill_before_the_body())
    app.backend.mark_as_failure(last.id, TimeoutError(), request=last)
    state = app.AsyncResult(last.chord["options"]["task_id"]).state
    assert (take_bodies(), state) in (([], "FAILURE"), ([[0, 1]], "PENDING"))


def success_of_a_dead_process_is_counted_once():
    last = Context(kill_before_the_body())
    for _ in range(2):
        chords.count_lost_part(app.backend, last, app.AsyncResult(last.id).result)
    assert take_bodies() == [[0, 1]]


def failure_of_a_nested_chord_reaches_the_end():
    canvases = {
        "in a header": chord([new_chord(0, -1), part.si(2)], body.s()),
        "twice in a header": chord([chord([new_chord(0, -1), part.si(2)], body.s()), part.si(3)], body.s()),
        "after a link in a header": chord([part.si(1) | new_chord(0, -1), part.si(2)], body.s()),
        "before a link in a header": chord([new_chord(0, -1) | part.si(1), part.si(2)], body.s()),
        "before a link": chain(part.si(1), new_chord(0, -1), part.si(2)),
        "before a chord": chain(new_chord(0, -1), new_chord(1, 2)),
        "as a body": chord([part.si(0), part.si(1)], new_chord(2, -1)),
        "around a body": chord([part.si(0), part.si(-1)], new_chord(2, 3)),
    }
    results = {name: each.delay() for name, each in canvases.items()}
    for _ in range(6):
        run(*take("part"), *take("body"), *take("celery.chord_unlock"))
    pending = [name for name, each in results.items() if each.state != "FAILURE"]
    assert not pending, pending


def revoked_link_fails_the_chord_around_its_chain():
    later = {
        "a link": part.si(1),
        "two links": part.si(1) | part.si(2),
        "a group": group(part.si(1), part.si(2)),
        "a chord": new_chord(1, 2),
    }
    for name, rest in later.items():
        result = chord([part.si(0) | rest, part.si(3)], body.s()).delay()
        first, other = take("part")
        for _ in range(2):
            app.backend.mark_as_revoked(first["id"], "expired", request=Context(first))
        run(other)
        assert (take_bodies(), result.state) == ([], "FAILURE"), f"before {name}"


def link_that_expires_after_it_has_run_spares_its_chord():
    chord([part.si(0) | part.si(1), part.si(2)], body.s()).delay()
    first, other = take("part")
    run(first, other)
    app.backend.mark_as_revoked(first["id"], "expired", request=Context(first))
    run(*take("part"))
    assert take_bodies() == [[1, 2]]


def revoked_link_leaves_a_plain_chain_pending():
    result = (part.si(0) | part.si(1) | new_chord(2, 3)).delay()
    [first] = take("part")
    app.backend.mark_as_revoked(first["id"], "expired", request=Context(first))
    assert (sent, result.state) == ([], "PENDING")


def error_callbacks_of_nested_chords_run_once():
    inner = new_chord(0, -1).on_error(errback.s(name="inner"))
    middle = chord([part.si(2), inner], body.s())
    chord([part.si(3), middle], body.s()).on_error(errback.s(name="outer")).delay()
    run(*take("part"))
    assert errbacks == ["inner", "outer"], errbacks


second_run_ends_while_the_first_sends_the_body()
other_task_ends_while_the_body_is_sent()
result_is_forgotten_while_the_body_is_sent()
part_of_the_next_chord_ends_while_that_is_sent()
if "gevent.monkey" in sys.modules:
    sys.exit()
parts_run_twice()
task_before_the_chord_runs_twice()
process_dies_before_it_sends_the_body()
revoked_link_fails_the_chord_around_its_chain()
link_that_expires_after_it_has_run_spares_its_chord()
revoked_link_leaves_a_plain_chain_pending()
if BACKEND.startswith("db+"):  # There a poll sends the body.
    poll_has_the_tenant_of_the_parts()
else:
    part_is_killed_for_good_while_it_is_counted()
    success_of_a_dead_process_is_counted_once()
    error_callbacks_of_nested_chords_run_once()
if BACKEND.startswith("redis"):
    assert app.backend.client.keys("*.lease.*") == []
    assert all(app.backend.client.ttl(each) > 0 for each in app.backend.client.keys("*.parts"))
    app.backend._chord_zset = False  # As with `result_chord_ordered=False`.
    parts_run_twice()
failed_part_fails_the_body()
chord_that_is_sent_in_part_leaves_no_poll()
failure_of_a_nested_chord_reaches_the_end()
