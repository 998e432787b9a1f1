"""Reads kombu's JSON envelope from the body of a message. Any program may have published that body."""

from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

from kombu.exceptions import ContentDisallowed, SerializationError
from kombu.utils.json import loads

from sybline.jobs.frameworks import CELERY
from sybline.jobs.options import holds_key

ETA_HEADER: Final = "x-sybline-eta"  # In place of `eta`, for a task that waits in the broker and never in a worker.
# An expired task stays in its queue for Celery's default `result_expires`, so that a worker can mark it as revoked.
EXPIRY_GRACE_S: Final = 86_400.0
# What kombu and Celery raise for a message of an unexpected shape.
MALFORMED: Final = (
    *(ArithmeticError, AttributeError, LookupError, RecursionError, TypeError, ValueError),
    *(ContentDisallowed, SerializationError),
)


def has_expiry_grace(headers: Mapping[str, Any]) -> bool:
    """Return whether an expired task stays for a worker to revoke. One with a key would have its successors dropped."""
    return CELERY.name in headers and not (headers.get("ignore_result") or holds_key(headers))


def read_message(channel: Any, body: bytes, *, tag: str, redelivered: bool) -> Any:
    """Return a kombu message. A body that is not a valid envelope is wrapped unchanged."""

    def build(envelope: dict[str, Any]) -> Any:
        properties = envelope["properties"]
        properties["delivery_tag"] = tag
        properties["delivery_info"] = {**properties.get("delivery_info", {}), "redelivered": redelivered}
        return channel.Message(envelope, channel=channel)

    with suppress(*MALFORMED):
        envelope = loads(body.decode())
        if isinstance(envelope["body"], str | bytes):
            return build(envelope)
    raw = {"body": body, "content-type": "application/octet-stream", "content-encoding": "binary", "properties": {}}
    return build(raw)
