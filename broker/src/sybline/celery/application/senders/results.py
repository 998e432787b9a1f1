"""Confirms the results of the backend `rpc://`, and sends them past a failed member, like tasks (ADR-0064)."""

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar, copy_context
from typing import Any

from amqp.exceptions import ChannelError
from celery.backends.rpc import RPCBackend

from sybline.celery.application.connections import as_kombu_error, new_send
from sybline.celery.application.senders.outgoing import FullQueueError, Notice
from sybline.celery.application.senders.pipeline import Pipeline, can_pipeline
from sybline.celery.mixins import Extension
from sybline.client.amqp_workers.failover import Send

_is_from_worker: ContextVar[bool | None] = ContextVar("is_from_worker", default=None)  # Set while a result is stored.
log = logging.getLogger(__name__)


class ResultSending(Extension):
    """A mixin for a result backend. What it sends at a job's end waits until the broker has confirmed it."""

    app: Any

    def store_result(self, *values: Any, **options: Any) -> Any:
        store = super().store_result  # type: ignore[misc]  # Other mixins follow this one.
        if not isinstance(self, RPCBackend):
            return store(*values, **options)
        request = options.get("request") or getattr(self.app.current_worker_task, "request", None)
        context = copy_context()  # No interruption can leave the variable set for a later task.
        context.run(_is_from_worker.set, bool(getattr(request, "delivery_info", None)))
        return context.run(store, *values, **options)

    def _call_task_errbacks(self, *values: Any, **options: Any) -> Any:
        with Send(continues_job=True):  # A worker's main process calls these two, where no task is running.
            return super()._call_task_errbacks(*values, **options)  # type: ignore[misc]  # `extend` adds the base

    def on_chord_part_return(self, *values: Any, **options: Any) -> Any:
        with Send(continues_job=True):
            return super().on_chord_part_return(*values, **options)  # type: ignore[misc]  # `extend` adds the base


def choose_pool(app: Any, pool: Any) -> Any:
    """Return the application's pool of producers, or a stand-in while `rpc://` takes its producer from there."""
    return pool if (is_from_worker := _is_from_worker.get()) is None else _ResultPool(app, pool, is_from_worker)


class _ResultPool:
    def __init__(self, app: Any, pool: Any, is_from_worker: bool) -> None:
        self._app, self._pool, self._is_from_worker = app, pool, is_from_worker

    @contextmanager
    def acquire(self, *values: Any, **options: Any) -> Iterator[Any]:
        with self._pool.acquire(*values, **options) as self._producer:
            yield self if can_pipeline(self._producer.connection) else self._producer

    def publish(self, body: Any, **options: Any) -> None:
        """Stand for the producer. A result is not mandatory, because its caller may have gone with its queue."""
        result = Notice(body["task_id"], {}, body=body, options=options)
        settings = self._producer.connection.transport_options
        try:
            with as_kombu_error(), new_send(settings, continues_job=self._is_from_worker):
                Pipeline(self._producer, self._app.amqp.sybline_producers).send(result)
        except (FullQueueError, ChannelError) as error:
            if result.state != "rejected":
                raise
            # No retry helps a result that is too large, not permitted, or for a caller that reads none.
            log.warning("The broker has rejected the result of the task %s: %s", result.name, error)
