"""Frees a task's unique key before its result is stored, because whoever reads that may send the task again at once.

The ack would be too late: it follows the result and the task's hooks, often from another process.
"""

import logging
from typing import Any, Final

from celery import states
from celery.backends.base import DisabledBackend
from kombu.exceptions import KombuError

from sybline.amqp_codec.extensions import FREE_KEY_ARGUMENT
from sybline.amqp_codec.properties import UNIQUE_EXPIRES_HEADER, UNIQUE_KEY_HEADER, UNIQUE_UNTIL_HEADER
from sybline.celery.application.workers.broker_calls import call_broker
from sybline.celery.mixins import Extension

_PROPERTY: Final = "sybline_key"  # The queue and the key. Unlike a header, a retry does not copy it.
QUEUE_PROPERTY: Final = "sybline_queue"
log = logging.getLogger(__name__)


def note_queue(request: Any, queue: str) -> None:
    """Pass on the queue that a task's result in the cluster belongs to. Celery passes on only its routing key."""
    fields = request.request_dict
    if queue and request.app.backend_cls and fields["delivery_info"].get("exchange"):
        fields["properties"] = {**fields["properties"], QUEUE_PROPERTY: queue}


def note_key(request: Any, queue: str) -> None:
    """Pass the key that a received task holds to the process that runs it."""
    headers, fields = request.message.headers, request.request_dict
    if UNIQUE_EXPIRES_HEADER in headers and request.expires and request.expires < request.app.now():
        return  # A later call may have the key by now.
    key, until = headers.get(UNIQUE_KEY_HEADER), headers.get(UNIQUE_UNTIL_HEADER, "ack")
    if key and until == "ack" and not isinstance(request.task.backend, DisabledBackend):
        fields["properties"] = {**fields["properties"], _PROPERTY: (queue, str(key))}


class KeyFreeing(Extension):
    """A mixin for a result backend."""

    app: Any

    def store_result(self, task_id: str, result: Any, state: str, *values: Any, **options: Any) -> Any:
        request: Any = options.get("request")
        properties = getattr(request, "properties", None) or {}
        if state in states.READY_STATES and _PROPERTY in properties and request.id == task_id:
            _free(self.app, *properties.pop(_PROPERTY))
        return super().store_result(task_id, result, state, *values, **options)  # type: ignore[misc]  # see `extend`


def _free(app: Any, queue: str, key: str) -> None:
    arguments = {FREE_KEY_ARGUMENT: key}
    try:
        call_broker(app, lambda used: used.default_channel.queue_declare(queue, passive=True, arguments=arguments))
    except KombuError as error:
        log.warning("The unique key %s stays taken until its task is acked: %s", key, error)
