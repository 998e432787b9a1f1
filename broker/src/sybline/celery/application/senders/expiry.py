"""Turns a task's `expires` into its TTL, and into the time at which it frees its unique key.

Only a worker can store the result of an expired task, so the task stays in its queue. Meanwhile its key must not have
later calls dropped.
"""

from typing import Any

from sybline import limits
from sybline.amqp_codec.properties import DELAY_HEADER, UNIQUE_EXPIRES_HEADER
from sybline.celery.envelope import ETA_HEADER, EXPIRY_GRACE_S, has_expiry_grace
from sybline.celery.links import AmqpLink, link_of
from sybline.jobs.options import holds_key, without_key


def with_expiry(options: dict[str, Any], producer: Any, *, has_backend: bool, in_chord: bool) -> dict[str, Any]:
    """Return the options with which a producer publishes a task that has an `expiration`."""
    link, headers, expires_s = link_of(producer.connection), options["headers"], options["expiration"]
    if has_backend and holds_key(headers) and headers.get("expires") and has_expiry_grace(without_key(headers)):
        if link is not None and link.expires_keys(producer.channel):
            headers = headers | {UNIQUE_EXPIRES_HEADER: int(_limit(expires_s) * 1000)}
        elif in_chord:  # Before state version 10, a task that has a key cannot stay. A chord would wait for it forever.
            headers = without_key(headers)
    if isinstance(link, AmqpLink):  # The other transport always does this.
        expires_s = _ttl_s(expires_s, headers)
    return options | {"headers": headers, "expiration": expires_s}


def _ttl_s(expires_s: float, headers: dict[str, Any]) -> float:
    """Return the TTL of a task. The broker counts it from the end of the delay."""
    if headers.get("expires") and has_expiry_grace(headers):
        return _limit(expires_s + EXPIRY_GRACE_S)
    return _limit(expires_s - (headers.get(DELAY_HEADER, 0) / 1000 if ETA_HEADER in headers else 0))


def _limit(seconds: float) -> float:
    return max(0, min(seconds, limits.TTL_MS_MAX / 1000))
