"""Reports a task's eta in the event `task-received`. Celery omits it, because the task has waited in the broker."""

from contextlib import suppress
from contextvars import ContextVar
from typing import Any

from celery import signals
from celery.utils.time import maybe_iso8601, maybe_make_aware

from sybline.celery.messages import ETA_HEADER, MALFORMED
from sybline.celery.mixins import Extension, with_mixin

_received_eta: ContextVar[str | None] = ContextVar("received_eta", default=None)


def report_etas(app: Any) -> None:
    """Extend the event dispatcher of a starting worker."""
    app.events.Dispatcher = with_mixin(app.events.Dispatcher, _Dispatcher)
    signals.task_received.connect(_note_eta)  # Celery sends it right before the event.


def _note_eta(request: Any, **_: Any) -> None:
    _received_eta.set(None)
    with suppress(*MALFORMED):  # Any program may have set the header.
        eta = maybe_iso8601(request.request_dict[ETA_HEADER])
        _received_eta.set(maybe_make_aware(eta, request.tzlocal).isoformat())


class _Dispatcher(Extension):
    def send(self, type: str, *values: Any, **fields: Any) -> Any:  # noqa: A002 - Celery's name
        if type == "task-received" and not fields.get("eta"):
            fields["eta"] = _received_eta.get()
        return self._inherited.send(type, *values, **fields)
