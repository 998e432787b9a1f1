"""Finds the tasks that a pool runs in spite of a lost connection, and keeps the worker from forgetting them."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from celery.concurrency.asynpool import AsynPool
from celery.worker import state


def list_pooled() -> set[Any]:
    """Return the requests that have been passed to a pool, and have not ended."""
    return {*tuple(state.reserved_requests), *tuple(state.active_requests)}


@contextmanager
def keeping_pooled(consumer: Any) -> Iterator[None]:
    """Undo what a block with Celery's `on_close` does to the tasks that run anyway. Their ends would get no ack.

    Only prefork can drop a waiting task. It also drops one that is on its way to a process, and before Celery 5.6 all.
    """
    requests = [each for each in list_pooled() if each.hostname == consumer.hostname]
    pool = getattr(consumer.pool, "_pool", None)
    jobs = dict(pool._cache) if isinstance(pool, AsynPool) else {}
    yield
    if isinstance(pool, AsynPool):
        running = {number: job for number, job in jobs.items() if _is_with_process(job)}
        pool._cache.update(running)
        pool._busy_workers.update(each._write_to.inqW_fd for each in running.values() if each._write_to)
        requests = [each for each in requests if each._apply_result and each._apply_result() in running.values()]
    for request in requests:
        if request in state.active_requests or not request.time_start:
            state.task_reserved(request)


def _is_with_process(job: Any) -> bool:
    return not job.ready() and bool(job._accepted or (job._write_to and job._write_to._is_alive()))
