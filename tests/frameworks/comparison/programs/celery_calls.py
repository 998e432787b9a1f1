"""What a sender of the Celery application does. `send` takes the names of workloads, which yield their results."""

import time
from datetime import timedelta

import celery_app as tasks
from celery import chord, group
from celery_app import add, app
from celery_packages import PACKAGES, create_tables
from kombu.exceptions import InconsistencyError
from observing import expect, note, note_most_at_once, note_pace, wait_for_runs

_results = []


def prepare():
    if {"results", "schemas"}.intersection(PACKAGES):
        create_tables()


def send(*workloads):
    for name in workloads:
        _results.extend((name, result) for result in globals()[name]())


def collect():
    """Wait for all that was sent, and note the results."""
    waiting = [result for _, result in _results]

    def has_finished():
        while waiting and waiting[-1].ready():
            waiting.pop()
        return not waiting

    wait_for_runs(has_finished)
    for name, result in _results:
        value = type(result.result).__name__ if isinstance(result.result, Exception) else result.result
        note(f"results of {name}", f"{result.state}({value})")
    _results.clear()


def fill_slots(slots):
    _results.extend(("together", tasks.together.delay(slots)) for _ in range(2 * slots))
    collect()
    note_most_at_once()


def run_backlog(slots):
    _results.extend(("brief", each) for each in group(tasks.brief.s() for _ in range(10 * slots))().results)
    collect()
    note_pace(slots)


def calls():
    expect(callback=1, ending=2)
    yield add.delay(1, second=2)
    yield app.send_task("add", (2, 3))
    yield add.apply_async((3, 4), link=tasks.callback.s(), compression="gzip")
    yield tasks.delayed.apply_async((1,), countdown=0.5)
    yield tasks.delayed.apply_async((2,), eta=app.now() + timedelta(seconds=0.5))
    described = tasks.described.s().set(headers={"color": "red"}, expires=3600)
    described.stamp(shape="round")
    yield described.delay()
    yield tasks.ending.delay("throws")
    tasks.ending.delay("ignore")
    yield tasks.requeued.delay()


def canvas():
    yield (add.s(1, 1) | add.s(2) | tasks.unique_part.s()).delay()
    yield from group(add.s(number, 1) for number in range(3))().results
    yield chord([tasks.unique_part.s(1), tasks.unique_part.s(1)], tasks.unique_part.s())()
    yield from add.chunks([(1, 2), (3, 4), (5, 6)], 2).delay().results
    yield tasks.replaced.delay()


def retries():
    expect(paging=3)
    yield from map(tasks.retried.delay, range(4))
    yield tasks.paging.delay("acme", 1)


def failing():
    yield tasks.failing.apply_async(link_error=tasks.errback.s())


def tenants():
    expect(child=5)
    yield (tasks.parent.s("acme") | tasks.child.s()).delay()
    yield chord([tasks.parent.s("acme"), tasks.parent.s("acme")], tasks.child.s())()


def duplicate():
    yield tasks.duplicate.delay(1)


def debounced():
    expect(debounced=1)
    tasks.debounced.delay(1)
    return ()


def expired():
    tasks.expired.apply_async(expires=0.05)
    return ()


def killed():
    yield tasks.killed.delay()


def overdue():
    yield tasks.overdue.delay()


def unknown():
    yield app.send_task("unknown")


def unroutable():
    try:
        app.send_task("unroutable", exchange="amq.direct", routing_key="unbound")
    except InconsistencyError:
        note("sending of unroutable", "raises")
    else:
        note("sending of unroutable", "returns")
    return ()


def lapsed():
    tasks.lapsed.apply_async(expires=0.05)
    return ()


def interrupted():
    yield tasks.interrupted.delay()


def waiting():
    yield from map(tasks.waiting.delay, range(3))


def inspect_worker():
    distant = tasks.waiting.apply_async(countdown=15)
    _results.append(("waiting", distant))
    time.sleep(3)  # Nothing tells that a worker does not get a task.
    inspect = app.control.inspect(timeout=60, limit=1)
    for state in ("active", "reserved", "scheduled"):
        [found] = getattr(inspect, state)().values()
        note(f"{state} tasks", len(found))


def long():
    yield tasks.long.delay()


def blocking():
    yield tasks.blocking.delay()


def postponed():
    yield tasks.postponed.apply_async(countdown=0.5)


def once():
    yield from map(tasks.once.delay, (1, 2))
    note("second call of once", tasks.once.delay(1).state)


def singleton():
    yield from map(tasks.singleton.delay, (1, 1, 2))


def batches():
    yield from map(tasks.batched.delay, range(8))


def schemas():
    from django_site.models import Customer
    from django_tenants.utils import tenant_context

    for customer in Customer.objects.bulk_create(Customer(schema_name=name) for name in ("one", "two", "three")):
        with tenant_context(customer):
            yield tasks.invoiced.delay(1)
