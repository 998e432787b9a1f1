"""Stores the failure of a task that becomes a dead letter, where Celery would leave its result pending."""

import logging
from contextlib import suppress
from functools import lru_cache
from typing import Any, Final

from celery import signals, states
from celery.app.task import Context
from celery.backends.base import DisabledBackend
from celery.exceptions import NotRegistered, WorkerLostError
from kombu.exceptions import ChannelError

from sybline import limits
from sybline.celery.application.broker_calls import call_broker
from sybline.celery.application.chords import count_lost_part
from sybline.celery.envelope import MALFORMED
from sybline.jobs import orphans

_DEPENDENTS: Final = ("chord", "chain", "errbacks")
log = logging.getLogger(__name__)


def stays_pending(request: Any, queue: str) -> bool:
    """Return whether a rejected task has stored no state of its own, and will not return for a retry."""
    try:
        if not _has_dead_letter_queue(request.app, queue):
            return False
        return _read_result(request.task.backend, request.id)["status"] in states.UNREADY_STATES
    except Exception:  # An error of the backend or the broker must not keep the message from its reject.
        log.exception("The failure of the task %s could not be stored", request.id)
        return False


def _read_result(backend: Any, task_id: str) -> Any:
    read = getattr(backend, "_get_task_meta_for", None)  # `rpc://` has none.
    return {"status": states.PENDING} if read is None or isinstance(backend, DisabledBackend) else read(task_id)


@lru_cache
def _has_dead_letter_queue(app: Any, queue: str) -> bool:
    """The job defaults create none for a queue with a dead-letter exchange, which may return its tasks."""
    found = []

    def declare(_: Any, connection: Any) -> None:
        with connection.channel() as channel, suppress(ChannelError):
            found.append(channel.queue_declare(queue + limits.DEAD_LETTER_SUFFIX, passive=True))

    call_broker(app, declare)
    return bool(found)


def fail_request(request: Any, error: BaseException, exc_info: Any) -> None:
    """Report a task that has run as failed, as Celery does when its process is lost."""
    context = Context(request.request_dict, **_read_dependents(request.message))
    _store_failure(request.task.backend, context, error, exc_info.traceback, store_result=request.store_errors)
    details = {"args": request.args, "kwargs": request.kwargs, "traceback": exc_info.traceback, "einfo": exc_info}
    signals.task_failure.send(sender=request.task, task_id=request.id, exception=error, **details)
    request.send_event("task-failed", exception=repr(error), traceback=exc_info.traceback)


def fail_message(app: Any, message: Any, error: Exception) -> None:
    """Store the failure of a task that cannot run, and pass it on to its chain, its chord and its error callbacks."""
    if (context := _read_context(message)) is None:
        return
    if isinstance(error, NotRegistered) and not _read_dependents(message):  # Celery stores the task's own result.
        return
    backend = app.tasks.get(context.task, app).backend
    _store_failure(backend, context, error, None, store_result=not context.ignore_result)


def end_orphan(app: Any, message: Any) -> bool:
    """End a task whose worker died at its last attempt. Return False if that must be tried again."""
    if (has_succeeded := pass_on_success(app, message)) is not False:
        return has_succeeded is not None
    log.error("The task %s has failed: %s", (message.headers or {}).get("id"), orphans.ERROR_TEXT)
    if (context := _read_context(message)) is None:
        return True
    backend, error = app.tasks.get(context.task, app).backend, WorkerLostError(orphans.ERROR_TEXT)
    try:
        has_result = not context.ignore_result
        backend.mark_as_failure(context.id, error, request=context, store_result=has_result, call_errbacks=False)
    except Exception:  # An error of the backend must not stop the worker.
        log.exception("The failure of the task %s could not be stored", context.id)
        return False
    try:
        if context.errbacks:
            backend._call_task_errbacks(context, error, None)
    except Exception:  # The application's error must neither stop the worker nor repeat the earlier callbacks.
        log.exception("An error callback of the task %s has failed", context.id)
    return True


def pass_on_success(app: Any, message: Any) -> bool | None:
    """Return whether a lost task has stored its success, and count that in its chord. None means an error."""
    if (context := _read_context(message)) is None:
        return False
    try:
        backend = app.tasks.get(context.task, app).backend
        if (stored := _read_result(backend, context.id))["status"] != states.SUCCESS:
            return False
        if context.chord:
            count_lost_part(backend, context, stored["result"])
    except Exception:  # An error of the backend must not stop the worker.
        log.exception("The result of the lost task %s could not be read or counted", context.id)
        return None
    return True


def _read_context(message: Any) -> Any:
    headers = message.headers or {}
    if not all(isinstance(headers.get(each), str) for each in ("id", "task")):
        return None
    replying = {name: message.properties.get(name) for name in ("correlation_id", "reply_to")}
    context = Context(headers, delivery_info=message.delivery_info, **replying, **_read_dependents(message))
    with suppress(*MALFORMED):  # A task that cannot be decoded still gets its result.
        context.args, context.kwargs, _ = message.payload
    return context


def _read_dependents(message: Any) -> dict[str, Any]:
    with suppress(*MALFORMED):
        embedded = message.payload[2]
        return {name: embedded[name] for name in _DEPENDENTS if embedded.get(name)}
    return {}


def _store_failure(backend: Any, context: Any, error: BaseException, frames: str | None, *, store_result: bool) -> None:
    try:
        backend.mark_as_failure(context.id, error, frames, request=context, store_result=store_result)
    except Exception:  # An error of the backend or of a callback must neither stop the worker nor keep the message.
        log.exception("The failure of the task %s could not be stored", context.id)
