"""Finds the tasks that a pool runs in spite of a lost connection, and keeps the worker from forgetting them."""

from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from typing import Any, Final

from celery.concurrency.asynpool import AsynPool
from celery.worker import state

from sybline.celery.channels import lease_of

_EXIT_S: Final = 1.0


def list_pooled() -> set[Any]:
    """Return the requests that have been passed to a pool, and have not ended."""
    return {*tuple(state.reserved_requests), *tuple(state.active_requests)}


@contextmanager
def keeping_pooled(consumer: Any) -> Iterator[None]:
    """Keep a block with Celery's `on_close` from dropping the tasks that run anyway. Their ends would get no ack."""
    requests = [each for each in list_pooled() if each.hostname == consumer.hostname]
    pool = getattr(consumer.pool, "_pool", None)
    if not isinstance(pool, AsynPool):
        yield
    else:
        requests = [each for each in requests if each._apply_result is not None]  # The others wait for a semaphore.
        is_resumed = any(lease_of(each.message) for each in requests)
        with _without_flush(consumer, pool) if is_resumed else nullcontext():
            yield
        requests = [each for each in requests if each._apply_result() in pool._cache.values()]
    for request in requests:
        if request in state.active_requests or not request.time_start:
            state.task_reserved(request)


@contextmanager
def _without_flush(consumer: Any, pool: Any) -> Iterator[None]:
    """The flush of prefork forgets the tasks that no process has reported yet, although some are in its pipe."""
    own, consumer.pool = consumer.pool, None
    try:
        yield
    finally:
        consumer.pool = own
    # The next loop would fail on a process whose exit the last one has noticed, but which is not reaped yet.
    for process in [each for each in pool._pool if getattr(each, "_sentinel_poll", True) is None]:
        process.join(_EXIT_S)
    pool.maintain_pool()
    for job in tuple(pool._cache.values()):  # The loop has dropped its writers, and a large task may be half written.
        if (writer := getattr(job, "_writer", lambda: None)()) in pool._active_writers:
            consumer.hub.add_writer(job._scheduled_for.inqW_fd, writer)
