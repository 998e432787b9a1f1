"""Stores the failure of a task that becomes a dead letter, where Celery would leave its result pending."""

import logging
from collections.abc import Callable
from contextlib import suppress
from functools import lru_cache, partial
from typing import Any, Final

from celery import signals, states
from celery.app.task import Context
from celery.exceptions import BackendStoreError, WorkerLostError
from kombu.exceptions import ChannelError

from sybline import limits
from sybline.celery.application.chords import count_lost_part, repeating_report
from sybline.celery.application.workers.broker_calls import call_broker
from sybline.celery.application.workers.result_guards import outlast, read_result, renew_django_connections, waiting
from sybline.celery.messages import MALFORMED
from sybline.jobs import orphans
from sybline.jobs.cancelling import HELD_SUFFIX, read_canceller

# A worker of 0.11.0 made an orphan if its backend failed. These errors of the dead letter say how the task had ended.
REVOKED_TEXT: Final = "TaskRevokedError: "
_VALUE_LOST_TEXT: Final = "the task has succeeded"
_DEPENDENTS: Final = ("chord", "chain", "errbacks")
log = logging.getLogger(__name__)


def stays_pending(request: Any, queue: str) -> bool:
    """Return whether a rejected task has stored no state of its own, and will not return for a retry."""
    has_letters = False
    try:
        has_letters = _has_dead_letter_queue(request.app, queue)
        has_state = has_letters and request.store_errors and _is_ready(request.task.backend, request.id)
        return has_letters and not has_state
    except Exception:  # An error of the backend or the broker must not keep the message from its reject.
        log.exception("The state of the rejected task %s could not be read", request.id)
        return has_letters


def _is_ready(backend: Any, task_id: str) -> bool:
    return read_result(backend, task_id)["status"] not in states.UNREADY_STATES


@lru_cache
def _has_dead_letter_queue(app: Any, queue: str) -> bool:
    """The job defaults create none for a queue with a dead-letter exchange, which may return its tasks."""
    found = []

    def declare(connection: Any) -> None:
        with connection.channel() as channel, suppress(ChannelError):
            found.append(channel.queue_declare(queue + limits.DEAD_LETTER_SUFFIX, passive=True))

    call_broker(app, declare)
    return bool(found)


def fail_request(request: Any, error: BaseException, exc_info: Any) -> None:
    """Report a task that has run as failed, as Celery does when its process is lost."""
    context = Context(request.request_dict, **read_dependents(request.message))
    _store_failure(request.task.backend, context, error, exc_info.traceback, request.store_errors)
    details = {"args": request.args, "kwargs": request.kwargs, "traceback": exc_info.traceback, "einfo": exc_info}
    signals.task_failure.send(sender=request.task, task_id=request.id, exception=error, **details)
    request.send_event("task-failed", exception=repr(error), traceback=exc_info.traceback)


def fail_message(app: Any, message: Any, error: Exception) -> None:
    """Store the failure of a task that cannot run, and pass it on to its chain, its chord and its error callbacks."""
    if (context := _read_context(message)) is not None:
        backend = outlast(partial(_backend_of, app, context), context.id)
        with waiting():
            _store_failure(backend, context, error, None, not context.ignore_result)


@repeating_report()
def end_orphan(app: Any, message: Any, keep_claim: Callable[[], bool] = lambda: True, events: Any = None) -> bool:
    """End a task that is cancelled, or whose worker has died. Return False if that must be tried again.

    `keep_claim` is called once the backend has responded. It returns False if the claim has been released.
    `events` is the worker's dispatcher.
    """
    renew_django_connections()
    cause = str((message.headers or {}).get(orphans.CAUSE_HEADER, ""))
    if read_canceller(cause) is not None:
        context = _read_context(message)
        return context is None or _try_storing(
            context, partial(_end_cancelled, app, context, cause, keep_claim, events)
        )
    if (has_succeeded := pass_on_success(app, message)) is not False:
        return has_succeeded is not None
    if not keep_claim():
        return False
    log.error("The task %s has failed: %s", (message.headers or {}).get("id"), cause or orphans.ERROR_TEXT)
    if (context := _read_context(message)) is None:
        return True
    backend, has_result = _backend_of(app, context), not context.ignore_result
    if cause.startswith(REVOKED_TEXT):
        reason = cause.removeprefix(REVOKED_TEXT)
        return _try_storing(context, partial(backend.mark_as_revoked, context.id, reason, context, has_result))
    if cause.startswith(_VALUE_LOST_TEXT):  # Celery has sent the next link, and nothing is to be undone.
        context.chain = context.errbacks = None
    error = BackendStoreError(cause) if cause else WorkerLostError(orphans.ERROR_TEXT)
    return _store_failure(backend, context, error, None, has_result)


def _end_cancelled(app: Any, context: Any, cause: str, keep_claim: Callable[[], bool], events: Any) -> None:
    """Report a task as revoked. If a worker had it, that one sends the signal and the event, or lets it run on."""
    task, reason = app.tasks.get(context.task), f"cancelled by {read_canceller(cause)}"
    backend = _backend_of(app, context)
    # The task has run on, or a later one has its id.
    has_ended = read_result(backend, context.id)["status"] in (states.SUCCESS, states.FAILURE)
    if not keep_claim():
        return
    stores = not context.ignore_result or getattr(task, "store_errors_even_if_ignored", False)
    backend.mark_as_revoked(context.id, reason, context, stores and not has_ended)
    log.info("Discarding revoked task: %s[%s], %s", context.task, context.id, reason)
    if task is not None and not cause.endswith(HELD_SUFFIX):
        fields = {"terminated": False, "signum": None, "expired": False}
        if events and events.enabled and task.send_events:
            events.send("task-revoked", uuid=context.id, **fields)
        signals.task_revoked.send(task, request=context, **fields)


def pass_on_success(app: Any, message: Any) -> bool | None:
    """Return whether a lost task has stored its success, and count that in its chord. None means an error."""
    if (context := _read_context(message)) is None:
        return False
    try:
        backend = _backend_of(app, context)
        if (stored := read_result(backend, context.id))["status"] != states.SUCCESS:
            return False
        if context.chord:
            count_lost_part(backend, context, stored["result"])
    except Exception:  # An error of the backend must not stop the worker.
        log.exception("The result of the lost task %s could not be read or counted", context.id)
        return None
    return True


def _backend_of(app: Any, context: Any) -> Any:
    if (task := app.tasks.get(context.task)) is not None:
        return task.backend
    own = app.sybline_options.queue_backends if hasattr(app, "sybline_options") else {}
    return (own and own.get(context.delivery_info.get("routing_key"))) or app.backend


def _read_context(message: Any) -> Any:
    headers = message.headers or {}
    if not all(isinstance(headers.get(each), str) for each in ("id", "task")):
        return None
    replying = {name: message.properties.get(name) for name in ("correlation_id", "reply_to")}
    context = Context(headers, delivery_info=message.delivery_info, **replying, **read_dependents(message))
    with suppress(*MALFORMED):  # A task that cannot be decoded still gets its result.
        context.args, context.kwargs, _ = message.payload
    return context


def read_dependents(message: Any) -> dict[str, Any]:
    """Return the chord, the chain and the error callbacks that a task has."""
    with suppress(*MALFORMED):
        embedded = message.payload[2]
        return {name: embedded[name] for name in _DEPENDENTS if embedded.get(name)}
    return {}


def _store_failure(backend: Any, context: Any, error: BaseException, frames: str | None, has_result: bool) -> bool:
    """Return whether a failure is stored. Only then are the error callbacks called, so that they run once."""
    options = {"request": context, "store_result": has_result, "call_errbacks": False}
    if not _try_storing(context, partial(backend.mark_as_failure, context.id, error, frames, **options)):
        return False
    try:
        if context.errbacks:
            backend._call_task_errbacks(context, error, frames)
    except Exception:  # The application's error must neither stop the worker nor repeat the earlier callbacks.
        log.exception("An error callback of the task %s has failed", context.id)
    return True


def _try_storing(context: Any, store: Callable[[], object]) -> bool:
    try:
        store()
    except Exception:  # An error of the backend must neither stop the worker nor keep the message.
        log.exception("The failure of the task %s could not be stored", context.id)
        return False
    return True
