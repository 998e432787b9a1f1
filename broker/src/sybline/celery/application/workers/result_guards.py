"""Keeps a failing result backend from ending a worker, and notes which task has no result (ADR-0072)."""

import logging
import sys
from typing import Any
from weakref import WeakValueDictionary

from kombu.exceptions import EncodeError

from sybline.celery.application.chords import ChordCounting

# The requests that this process has received, by the identity of their properties, which each of their contexts shares.
# A child process has only copies. Its errors reach the main process, which then tries to store the failure itself.
_received: WeakValueDictionary[int, Any] = WeakValueDictionary()
log = logging.getLogger(__name__)


def guard(request: Any) -> None:
    """Have the backend set a received request's `is_unstored`, instead of raising."""
    _received[id(request.request_dict["properties"])] = request


def _find_received(context: Any) -> Any:
    return _received.get(id(getattr(context, "properties", None)))


def renew_django_connections() -> None:
    """Close those that the database has dropped. Celery does that only around tasks, so never in prefork's parent."""
    if (db := sys.modules.get("django.db")) is not None and sys.modules["django.conf"].settings.configured:
        for alias in db.connections:
            try:
                each = db.connections[alias]
                if each.connection is not None and not each.in_atomic_block and not each.is_usable():
                    each.close()
            except Exception as error:  # noqa: BLE001 - an engine may lack its driver or this check
                log.debug("The database %s could not be checked, and the backend may not need it: %r", alias, error)


class ResultGuard(ChordCounting):
    """A mixin for a result backend. It also guards the results that a revocation stores for a chord's later parts."""

    def mark_as_failure(self, task_id: str, *values: Any, **options: Any) -> Any:
        return self._end_task(super().mark_as_failure, task_id, values, options)

    def mark_as_revoked(self, task_id: str, *values: Any, **options: Any) -> Any:
        return self._end_task(super().mark_as_revoked, task_id, values, options)

    def _end_task(self, store: Any, task_id: str, values: tuple[Any, ...], options: dict[str, Any]) -> Any:
        if (request := _find_received(options.get("request"))) is None:
            return store(task_id, *values, **options)
        request.is_unstored = True
        try:
            renew_django_connections()
            outcome = store(task_id, *values, **options)
        except Exception as error:  # Each backend has errors of its own.
            # Celery stores these as the task's error. That second try comes after the task has left its context.
            if not request.is_unstored or isinstance(error, EncodeError) or options["request"] is request.task.request:
                raise
            log.exception("The result of the task %s could not be stored, so a worker tries that again later", task_id)
            return None
        request.is_unstored = False
        return outcome

    def _call_task_errbacks(self, request: Any, *values: Any, **options: Any) -> Any:
        if (received := _find_received(request)) is not None:  # The error callbacks come last, and must run once.
            received.is_unstored = False
        return self._inherited._call_task_errbacks(request, *values, **options)

    def mark_as_retry(self, task_id: str, *values: Any, **options: Any) -> Any:
        """The retry has been sent, and will store the result. Celery would fail the task meanwhile."""
        try:
            if _find_received(options.get("request")) is not None:
                renew_django_connections()
            return self._inherited.mark_as_retry(task_id, *values, **options)
        except Exception:  # Each backend has errors of its own.
            if not getattr(options.get("request"), "properties", None):  # No worker has received it.
                raise
            log.exception("The state RETRY of the task %s could not be stored", task_id)
            return None
