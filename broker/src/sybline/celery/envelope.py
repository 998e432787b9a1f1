"""Reads kombu's JSON envelope from the body of a message. Any program may have published that body."""

from base64 import b64decode
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

from kombu.compression import decompress
from kombu.exceptions import ContentDisallowed, SerializationError
from kombu.utils.json import loads

from sybline.jobs.frameworks import CELERY
from sybline.jobs.options import holds_key

ETA_HEADER: Final = "x-sybline-eta"  # In place of `eta`, for a task that waits in the broker and never in a worker.
# An expired task stays in its queue for Celery's default `result_expires`, so that a worker can mark it as revoked.
EXPIRY_GRACE_S: Final = 86_400.0
_PROPERTIES: Final = ("correlation_id", "reply_to", "priority", "delivery_mode")
# What kombu and Celery raise for a message of an unexpected shape.
MALFORMED: Final = (
    *(ArithmeticError, AttributeError, LookupError, RecursionError, TypeError, ValueError),
    *(ContentDisallowed, SerializationError),
)


def has_expiry_grace(headers: Mapping[str, Any]) -> bool:
    """Return whether an expired task stays for a worker to revoke. One with a key would have its successors dropped."""
    return CELERY.name in headers and not (headers.get("ignore_result") or holds_key(headers))


def unwrap_envelope(message: Any) -> None:
    """Give a task that the former transport `sybline://` has queued the shape that it would have over AMQP."""
    if message.content_type or message.body[:9] not in (b'{"body": ', '{"body": '):
        return
    with suppress(*MALFORMED):
        envelope = loads(message.body)
        headers, properties, body = envelope["headers"], envelope["properties"], b64decode(envelope["body"])
        message.body = decompress(body, headers["compression"]) if headers.get("compression") else body
        message.content_type, message.content_encoding = envelope["content-type"], envelope["content-encoding"]
        message.headers.update(headers)
        message.properties.update({name: properties[name] for name in _PROPERTIES if name in properties})
        message.delivery_info.update(properties["delivery_info"])
