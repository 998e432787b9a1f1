"""Sybline for Celery, with the extra `sybline[celery]`.

`application/` has `setup`, `beat/` its scheduler, and `revocations/` what makes `revoke` last.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from datetime import timedelta
from typing import Any

from sybline.celery.application.installation import set_up
from sybline.celery.application.senders.batches import open_batch
from sybline.celery.application.senders.sending import has_setup
from sybline.celery.batch_report import BatchReport, BatchTask
from sybline.client.amqp_workers.resuming import read_resume_options
from sybline.jobs.queue_limits import read_queue_limits, read_queue_order
from sybline.jobs.results import read_ttl_ms
from sybline.jobs.support import UnsupportedBrokerError, read_history_ms

__all__ = ["BatchReport", "BatchTask", "UnsupportedBrokerError", "batch", "setup"]


def setup(
    app: Any,
    *,
    results: str | timedelta | float | None = None,
    history: str | timedelta | int | None = None,
    queues: Mapping[str, Mapping[str, object]] | None = None,
    queue_order: Sequence[str] | None = None,
    spread_unknown: bool | None = None,
    silence_timeout: float | str | timedelta | None = None,
    resume_grace: float | str | timedelta | None = None,
) -> None:
    """Give a Celery application confirms, late acks, dead letters, delays in the broker, tenants and unique tasks.

    Call it right after creating the application. It neither loads the settings nor connects.

    Args:
        app: The application.
        results: How long the cluster keeps the results of its tasks, such as `"1d"`. It then needs no `result_backend`.
        history: How long its queues keep a record of each finished run, such as `"7d"`. 0 turns that off again.
        queues: Limits by queue, such as `{"mail": {"rate_limit": "10/s"}}`. A starting worker applies those of its
            queues, and removes those that are no longer given.
        queue_order: A worker's free slot goes to the first of these queues that has a task which may run. Its other
            queues come last, and take turns.
        spread_unknown: Whether a flood of unknown jobs may return over 15 minutes instead of one.
        silence_timeout: Seconds after which a worker leaves a silent member. Default: 5.
        resume_grace: Seconds for which a member keeps a worker's tasks after its connection was reset. The tasks of a
            killed worker return so much later. Default: 5.

    Raises:
        RuntimeError: the application's tasks have already read its settings.
        ValueError: `results` or `history` is no such duration, or another option has a wrong name or value.
    """
    resuming = read_resume_options(silence_timeout, resume_grace)
    options: dict[str, Any] = {
        "history_ms": read_history_ms(history),
        "queue_limits": None if queues is None else read_queue_limits(queues),
        "queue_order": None if queue_order is None else read_queue_order(queue_order),
        "spread_unknown": spread_unknown,
        "silence_s": resuming.silence_s,
        "grace_s": None if resume_grace is None else resuming.grace_s,
    }
    ttl_ms = None if results is None else read_ttl_ms(results)
    set_up(app)
    if ttl_ms is not None:  # Unlike the options, this is pickled with the application.
        app.backend_cls = f"sybline.celery.application.results.backend:create_backend+sybline://{ttl_ms}"
    given = {name: value for name, value in options.items() if value is not None}  # A second call keeps the others.
    app.sybline_options = replace(app.sybline_options, **given)


@contextmanager
def batch(app: Any, *, timeout: float = 60.0) -> Iterator[BatchReport]:
    """Send the tasks of a block without waiting for each confirm. The block ends once all of them are stored.

    A task that cannot be stored raises the error of a single call, in a later call or at the end of the block. The
    report then says which tasks are stored.

    Args:
        app: An application with `setup`.
        timeout: Seconds to wait for the next confirm, as during a resource alarm.

    Raises:
        TypeError: `app` is not an application with `setup`.
        ValueError: `timeout` is not a positive number.
    """
    if not has_setup(app):
        raise TypeError(f"batch() takes a Celery application for which setup() has been called, not {app!r}")
    if type(timeout) not in (int, float) or not 0 < timeout < float("inf"):
        raise ValueError(f"timeout must be a positive number of seconds, not {timeout!r}")
    with open_batch(app, timeout_s=timeout) as opened:
        yield opened.report
