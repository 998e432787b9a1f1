"""The rule for a job that its worker does not know, for any framework.

During a rollout, a newer worker may know it. So the worker publishes a delayed copy to the same queue, and acks the job
after the confirm. A nack would use up the job's attempts, and AMQP's has no delay.
"""

from collections.abc import Mapping
from typing import Any, Final

from sybline.amqp_codec.extensions import LAST_ATTEMPT_HEADER, RECEIPT_HEADER, RETURN_DUPLICATE_HEADER
from sybline.amqp_codec.properties import DELAY_HEADER, DELIVERY_COUNT_HEADER, UNIQUE_KEY_HEADER, UNIQUE_RETRY_HEADER
from sybline.jobs.frameworks import ERROR_HEADER
from sybline.jobs.schedule_headers import SCHEDULE_HEADERS

WAITED_HEADER: Final = "x-sybline-unknown-ms"  # The sum of the delays so far, which depends on no worker's clock.
WAIT_MS: Final = 15 * 60_000
DELAY_MS_MIN: Final = 1_000
DELAY_MS_MAX: Final = 60_000
HOLD_S: Final = 240.0  # For a job whose copy cannot be sent. Five such attempts outlast the wait of the copies.
# These are true of one delivery or publish only. `CC` would route the copy to further queues.
_NOT_COPIED: Final = {
    *SCHEDULE_HEADERS,
    *(DELIVERY_COUNT_HEADER, LAST_ATTEMPT_HEADER, RECEIPT_HEADER, RETURN_DUPLICATE_HEADER, "CC"),
}


def headers_of_copy(headers: Mapping[str, Any], error: str) -> dict[str, Any] | None:
    """Return the headers of an unknown job's copy, or None if it has waited long enough to be a dead letter.

    Args:
        headers: Those of the delivery.
        error: What the copy shows while it waits, or "" for nothing.
    """
    given = headers.get(WAITED_HEADER)
    waited_ms = max(0, given) if isinstance(given, int) else 0
    if waited_ms >= WAIT_MS:
        return None
    delay_ms = min(waited_ms + DELAY_MS_MIN, DELAY_MS_MAX)  # It doubles.
    copied = copy_headers(headers, delay_ms) | {WAITED_HEADER: waited_ms + delay_ms}
    if error:
        copied[ERROR_HEADER] = error
    return copied


def copy_headers(headers: Mapping[str, Any], delay_ms: int) -> dict[str, Any]:
    """Return the headers with which a delayed copy takes the place of a delivered job."""
    copied = {name: value for name, value in headers.items() if name not in _NOT_COPIED} | {DELAY_HEADER: delay_ms}
    if UNIQUE_KEY_HEADER in copied:
        copied[UNIQUE_RETRY_HEADER] = True
    return copied
