"""Turns a task's `expires` into its TTL, and into the time at which it frees its unique key.

Only a worker can store the result of an expired task, so the task stays in its queue. Meanwhile its key must not have
later calls dropped.
"""

from collections.abc import Mapping
from typing import Any, Final

from sybline import limits
from sybline.amqp_codec.properties import DELAY_HEADER, UNIQUE_EXPIRES_HEADER
from sybline.celery.messages import ETA_HEADER
from sybline.jobs.frameworks import CELERY
from sybline.jobs.options import holds_key, without_key

# An expired task stays in its queue for Celery's default `result_expires`, so that a worker can mark it as revoked.
_GRACE_S: Final = 86_400.0


def with_expiry(options: dict[str, Any], *, has_backend: bool) -> dict[str, Any]:
    """Return the options with which a producer publishes a task that has an `expiration`."""
    headers, expires_s = options["headers"], options["expiration"]
    if has_backend and holds_key(headers) and _has_grace(without_key(headers)):
        headers = headers | {UNIQUE_EXPIRES_HEADER: int(_limit(expires_s) * 1000)}
    return options | {"headers": headers, "expiration": _ttl_s(expires_s, headers)}


def _has_grace(headers: Mapping[str, Any]) -> bool:
    """Return whether an expired task stays for a worker to revoke. One with a key would have its successors dropped."""
    can_be_revoked = CELERY.name in headers and headers.get("expires") and not headers.get("ignore_result")
    return bool(can_be_revoked) and not holds_key(headers)


def _ttl_s(expires_s: float, headers: dict[str, Any]) -> float:
    """Return the TTL of a task. The broker counts it from the end of the delay."""
    if _has_grace(headers):
        return _limit(expires_s + _GRACE_S)
    return _limit(expires_s - (headers.get(DELAY_HEADER, 0) / 1000 if ETA_HEADER in headers else 0))


def _limit(seconds: float) -> float:
    return max(0, min(seconds, limits.TTL_MS_MAX / 1000))
