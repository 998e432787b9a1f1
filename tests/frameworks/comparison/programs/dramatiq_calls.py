"""What a sender of the dramatiq application does. The workloads are named as those of `celery_calls`."""

import dramatiq_app as actors
from dramatiq import Message, group
from dramatiq.results import ResultFailure, ResultMissing
from dramatiq_app import add
from observing import expect, note, note_most_at_once, note_pace, wait_for_runs

_messages = []


def prepare():
    actors.broker.declare_queue("default", ensure=True)


def send(*workloads):
    for name in workloads:
        _messages.extend(globals()[name]() or ())


def collect():
    wait_for_runs(lambda: all(map(_read_result, reversed(_messages))))
    for message in _messages:
        note(f"results of {message.actor_name}", _read_result(message) or "missing")
    _messages.clear()


def _read_result(message):
    try:
        return repr(message.get_result())
    except ResultFailure as error:
        return error.orig_exc_type
    except ResultMissing:
        return None


def fill_slots(slots):
    _messages.extend(actors.together.send(slots) for _ in range(2 * slots))
    collect()
    note_most_at_once()


def run_backlog(slots):
    _messages.extend(group([actors.brief.message() for _ in range(10 * slots)]).run().children)
    collect()
    note_pace(slots)


def calls():
    expect(callback=1)
    yield add.send(1, second=2)
    yield add.send_with_options(args=(3, 4), on_success=actors.callback)
    yield actors.delayed.send_with_options(args=(1,), delay=500)
    yield actors.throwing.send()


def canvas():
    yield from (add.message(1, 1) | add.message(2) | actors.unique_part.message()).run().messages
    parts, last = group([actors.unique_part.message(1), actors.unique_part.message(1)]), actors.unique_part.message(1)
    parts.add_completion_callback(last)
    yield from (*parts.run().children, last)
    yield from group([actors.delayed.message(2), actors.delayed.message(3)]).run(delay=100).children


def retries():
    expect(paging=3)
    yield from (actors.retried.send_with_options(args=(number,), color="red") for number in range(4))
    yield actors.paging.send("acme", 1)


def failing():
    yield actors.exhausted.send()


def tenants():
    expect(child=5)
    (actors.parent.message("acme") | actors.child.message()).run()
    parts = group([actors.parent.message("acme"), actors.parent.message("acme")])
    parts.add_completion_callback(actors.child.message())
    parts.run()


def duplicate():
    expect(duplicate=1)
    actors.duplicate.send(1)


def debounced():
    expect(debounced=1)
    actors.debounced.send(1)


def expired():
    yield actors.aged.send()


def unknown():
    actors.broker.enqueue(Message("default", "missing", (), {}, {}))


def overdue():
    yield actors.slow.send()


def long():
    yield actors.long.send()
