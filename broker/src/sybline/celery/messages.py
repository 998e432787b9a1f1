"""What `setup` adds to Celery's messages: the eta that the broker waits for, and the options that AMQP would drop."""

import logging
from collections.abc import Mapping
from functools import lru_cache
from typing import Any, Final

import amqp
from kombu import Producer
from kombu.exceptions import ContentDisallowed, SerializationError
from kombu.utils.json import dumps, loads

from sybline.util.signatures import read_signature

ETA_HEADER: Final = "x-sybline-eta"  # In place of `eta`, for a task that waits in the broker and never in a worker.
PROPERTIES_HEADER: Final = "x-sybline-properties"  # A JSON object with an application's own options of `apply_async`.
# What kombu and Celery raise for a message of an unexpected shape.
MALFORMED: Final = (
    *(ArithmeticError, AttributeError, LookupError, RecursionError, TypeError, ValueError),
    *(ContentDisallowed, SerializationError),
)
_PROPERTIES_BYTES_MAX: Final = 4096  # All headers of a message must fit into one frame.
_KNOWN_OPTIONS: Final = frozenset(
    (
        *dict(amqp.Message.PROPERTIES),
        *read_signature(Producer.publish).parameters,
        *("argsrepr", "kwargsrepr", "now", "origin", "timezone"),  # Celery passes these on after it has used them.
        *("interval", "max_retries", "propagate"),  # A chord passes its own options on to its tasks.
        "redelivered",  # A retry passes its `delivery_info` on.
    )
)
log = logging.getLogger(__name__)


def pack_properties(options: Mapping[str, Any]) -> dict[str, str]:
    """Return the header for those options of a publish that AMQP has no property for, or nothing.

    Over Redis they reach `task.request.properties`, and packages such as Nautobot rely on that.
    """
    packed: dict[str, Any] = {}
    for name in filter(_is_applications_own, options):
        try:
            fits = len(dumps(packed | {name: options[name]})) <= _PROPERTIES_BYTES_MAX
        except Exception:  # noqa: BLE001 - an application's object may raise anything, and plain Celery ignores it
            fits = False
        if fits:
            packed[name] = options[name]
        else:
            _warn_of_dropped_option(name)
    return {PROPERTIES_HEADER: dumps(packed)} if packed else {}


def unpack_properties(message: Any) -> None:
    """Move the options in that header to the properties of a received message."""
    if (packed := message.headers.pop(PROPERTIES_HEADER, None)) is not None:
        try:
            message.properties.update(select_own_properties(loads(packed)))
        except MALFORMED as error:  # Any program may have set the header, or registered a type that this one lacks.
            log.warning("A task runs without its call's own options, which this worker cannot decode: %r", error)


def select_own_properties(properties: Mapping[str, Any]) -> dict[str, Any]:
    """Return those that only an application reads. No sender can forge `user_id` or a note of the worker this way."""
    return {name: value for name, value in properties.items() if _is_applications_own(name)}


def _is_applications_own(name: str) -> bool:
    return name not in _KNOWN_OPTIONS and not name.startswith("sybline_")


@lru_cache
def _warn_of_dropped_option(name: str) -> None:
    text = "The option %s does not reach the task, because a call's own options must fit into %d bytes of JSON"
    log.warning(text, name, _PROPERTIES_BYTES_MAX)
