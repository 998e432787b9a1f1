"""Chooses the queue that a result belongs to, which decides who may read it."""

from collections.abc import Iterable, Iterator
from typing import Any

from celery.exceptions import BackendStoreError

from sybline.celery.application.workers.result_keys import QUEUE_PROPERTY
from sybline.client.amqp_workers.results import ResultStore
from sybline.client.amqp_workers.tunnel import CallRejectedError
from sybline.v1.results_pb2 import NewResult


class TooLargeError(BackendStoreError):  # type: ignore[misc]  # celery is not checked
    """The text names the limit."""


def list_queues(app: Any, request: Any = None) -> Iterator[str]:
    """Yield a task's queue. A group, or a task that was never sent, takes the running task's or the application's."""
    for each in (request, getattr(app.current_worker_task, "request", None)):
        delivery = getattr(each, "delivery_info", None) or {}
        if queue := (getattr(each, "properties", None) or {}).get(QUEUE_PROPERTY):
            yield queue
        elif delivery.get("routing_key") and not delivery.get("exchange"):
            yield delivery["routing_key"]
    yield from list(app.amqp.queues.consume_from)
    yield from list(app.amqp.queues)


def route_first_task(app: Any, signature: Any) -> Iterator[str]:
    """Yield the queue of a signature's first task, if its route names one."""
    signature = app.signature(signature)
    if signature.subtask_type in ("chain", "group", "chord"):
        first = next(iter(getattr(signature.tasks, "tasks", signature.tasks)), None)
        yield from () if first is None else route_first_task(app, first)
        return
    task = app.tasks.get(signature.task)
    options = {"queue": getattr(task, "queue", None), **signature.options}
    if queue := app.amqp.router.route(options, signature.task, signature.args, signature.kwargs, task).get("queue"):
        yield queue.name


def store_in_any(store: ResultStore, queues: Iterable[str], new: NewResult) -> int:
    """Store a result in the first of these queues that the user may use, and return its counter."""
    denied: dict[str, CallRejectedError] = {}
    for new.queue in (each for each in queues if each not in denied):
        try:
            return store.store(new).counts[0]
        except CallRejectedError as error:
            if error.reason != "FORBIDDEN":
                raise (TooLargeError if "body_bytes_max" in str(error) else BackendStoreError)(str(error)) from None
            denied[new.queue] = error
    raise BackendStoreError(f"the result {new.key} cannot be stored: {next(iter(denied.values()), 'no queue')}")
