"""Frees a task's unique key before its result is stored, because whoever reads that may send the task again at once.

The ack would be too late: it follows the result and the task's hooks, often from another process.
"""

import logging
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from celery import states
from celery.backends.base import DisabledBackend
from kombu.exceptions import KombuError

from sybline.amqp_codec.properties import UNIQUE_KEY_HEADER, UNIQUE_UNTIL_HEADER
from sybline.celery import patches
from sybline.celery.application.broker_calls import call_broker

_PROPERTY: Final = "sybline_key"  # The queue and the key. Unlike a header, a retry does not copy it.
log = logging.getLogger(__name__)


def note_key(request: Any, queue: str) -> None:
    """Pass the key that a received task holds to the process that runs it."""
    headers, fields = request.message.headers, request.request_dict
    if (key := headers.get(UNIQUE_KEY_HEADER)) and headers.get(UNIQUE_UNTIL_HEADER, "ack") == "ack":
        fields["properties"] = {**fields["properties"], _PROPERTY: (queue, str(key))}
        _watch(request.task.backend)  # This process stores the result after a time limit or a revocation.


def on_task_prerun(task: Any, **_: Any) -> None:
    """Watch the result backend, of which each thread has its own."""
    if _PROPERTY in (task.request.properties or ()):
        _watch(task.backend)


def _watch(backend: Any) -> None:
    if not isinstance(backend, DisabledBackend) and getattr(backend.store_result, "func", None) is not _free_and_store:
        patches.STORE_RESULT.apply(backend, partial(_free_and_store, backend.app, backend.store_result))


def _free_and_store(
    app: Any, store: Callable[..., Any], task_id: str, result: Any, state: str, *values: Any, **options: Any
) -> Any:
    request: Any = options.get("request")
    properties = getattr(request, "properties", None) or {}
    if state in states.READY_STATES and _PROPERTY in properties and request.id == task_id:
        _free(app, *properties.pop(_PROPERTY))
    return store(task_id, result, state, *values, **options)


def _free(app: Any, queue: str, key: str) -> None:
    try:
        call_broker(app, lambda link, connection: link.free_key(connection.default_channel, queue, key))
    except KombuError as error:
        log.warning("The unique key %s stays taken until its task is acked: %s", key, error)
