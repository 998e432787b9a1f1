"""Reads the tasks that the former transport `sybline://` has stored. Countdowns and dead letters last, so this stays.

Their body is kombu's JSON envelope, which has the task's headers, its properties, and its own body in base64.
"""

from base64 import b64decode
from typing import Any, Final

from kombu.message import Message
from kombu.utils.json import loads

from sybline import limits
from sybline.amqp_codec.extensions import LAST_ATTEMPT_HEADER, RECEIPT_HEADER, REDRIVEN_HEADER
from sybline.amqp_codec.properties import DELAY_HEADER
from sybline.celery.messages import MALFORMED, select_own_properties
from sybline.jobs.orphans import CAUSE_HEADER
from sybline.jobs.times import parse_time_s

_HELD_S: Final = 600.0  # A worker may hold a task that is due within this time.
_START: Final = b'{"body": '
_DELIVERY_HEADERS: Final = (LAST_ATTEMPT_HEADER, RECEIPT_HEADER, REDRIVEN_HEADER, CAUSE_HEADER)  # The broker sets them.
_AMQP_PROPERTIES: Final = (
    *("correlation_id", "reply_to", "priority", "delivery_mode", "expiration"),
    *("message_id", "timestamp", "type", "app_id"),
)


def unwrap_envelope(message: Any) -> bool:
    """Give such a task the shape that it would have over AMQP, and return whether the message was one.

    Any program may have published the body. A malformed envelope stays as it is, and Celery then fails to decode it.
    """
    if message.content_type or not isinstance(message.body, bytes | bytearray) or not message.body.startswith(_START):
        return False
    try:
        envelope = loads(message.body)
        headers = {name: value for name, value in envelope["headers"].items() if name not in _DELIVERY_HEADERS}
        content_type, encoding, given = envelope["content-type"], envelope["content-encoding"], envelope["properties"]
        route, _, _ = map(given.pop, ("delivery_info", "delivery_tag", "body_encoding"))
        route = {name: route[name] for name in ("exchange", "routing_key")}  # A retry takes it again.
        if DELAY_HEADER in headers:  # The broker negates it, so that a task which copies it is not delayed.
            headers[DELAY_HEADER] = -abs(int(headers[DELAY_HEADER]))
        task = Message(b64decode(envelope["body"]), headers=headers)  # This decompresses the body.
    except MALFORMED:
        return False
    if task.errors or not isinstance(content_type, str):
        return False
    message.body, message.content_type, message.content_encoding = task.body, content_type, encoding
    message.headers.update(headers)
    message.properties.update({name: given[name] for name in _AMQP_PROPERTIES if name in given})
    message.properties.update(select_own_properties(given))
    message.delivery_info.update(route)
    return True


def remaining_delay_ms(message: Any, now_s: float) -> int:
    """Return how long an unwrapped task must still wait in its queue, or 0.

    The transport delayed a task of a sender without `setup` for at most 30 days, and left the rest to its workers.
    Celery would hold it past the consumer timeout, which uses up its attempts.
    """
    left_s = (parse_time_s(message.headers.get("eta")) or 0) - now_s
    return min(int(1000 * left_s), limits.DELAY_MS_MAX) if left_s > _HELD_S else 0
