"""Decides where a task waits for its eta: in a worker, where `inspect scheduled` shows it, or in its queue.

A task that waits in a worker takes one of at most 10,000 prefetch slots, and its lease expires at the consumer timeout.
"""

from collections.abc import Mapping
from typing import Any, Final

from sybline import limits
from sybline.amqp_codec.properties import DELAY_HEADER, GROUP_HEADER, UNIQUE_KEY_HEADER
from sybline.celery.envelope import ETA_HEADER
from sybline.client.consumer import PREFETCH_MAX, RETURN_DELAY_S_MAX
from sybline.client.queue_info import QueueInfo
from sybline.clock import Clock, SystemClock
from sybline.jobs.frameworks import CELERY
from sybline.jobs.times import parse_time_s

HELD_S: Final = 600.0  # A task that is due later waits in its queue.
HELD_MAX: Final = PREFETCH_MAX // 2  # With more unacked messages, a consumer requeues every task that is not due.
# An early delivery evades none of these. With any other option, also a future one, a task waits in its queue.
_HARMLESS_OPTIONS: Final = {
    *("overflow", "limits_exclude_unacked", "max_priority", "consumer_timeout_ms", "retention_ms", "retention_bytes"),
    *("retry_delay_ms", "retry_delay_max_ms", "retry_factor", "retry_jitter_percent"),
    *("dead_letter_exchange", "dead_letter_routing_key", "empty_dead_letter_routing_key"),
    *("drop_unroutable_dead_letters", "single_active_consumer", "exclusive", "auto_delete", "expires_ms"),
}
clock: Clock = SystemClock()


def seconds_until_due(headers: Mapping[str, Any], header: str = CELERY.eta) -> float:
    """Return the seconds until a task's eta, or 0 if it is due or has no timezone-aware eta."""
    eta_s = parse_time_s(headers.get(header)) if isinstance(headers, Mapping) else None  # An envelope may be malformed.
    return 0.0 if eta_s is None else max(0.0, eta_s - clock.wall_ms() / 1000)


def seconds_in_broker(headers: Mapping[str, Any]) -> float:
    """Return the delay of a task from `setup`. Only that has known the zone of an eta without one."""
    if parse_time_s(headers.get(ETA_HEADER)) is not None:
        return seconds_until_due(headers, ETA_HEADER)
    return float(headers.get(DELAY_HEADER, 0)) / 1000


def consumer_timeout_s(queue: QueueInfo) -> float:
    """Return how long a worker may hold a task of a queue."""
    return (queue.effective_options.consumer_timeout_ms or 0) / 1000 or limits.LEASE_S_MAX


def can_requeue(queue: QueueInfo) -> bool:
    """Return whether a delayed nack is harmless, which requires a queue with no attempt limit and no message TTL."""
    return queue.max_attempts is None and not queue.effective_options.message_ttl_ms


def can_hold_until_eta(queue: QueueInfo) -> bool:
    """Return whether a task may wait for its eta in a worker instead of in its queue.

    An early delivery would evade a rate limit, take a slot, free a unique key, or use up a short consumer timeout.
    """
    options = queue.effective_options.non_default_non_limit_options().keys()
    return can_requeue(queue) and options <= _HARMLESS_OPTIONS and consumer_timeout_s(queue) >= limits.LEASE_S_MAX


def may_task_wait_in_worker(headers: Mapping[str, Any]) -> bool:
    """Return whether a task's headers allow an early delivery. Its group may be paused or serial in any queue."""
    return DELAY_HEADER not in headers and all(
        headers.get(name) in (None, "") for name in (GROUP_HEADER, UNIQUE_KEY_HEADER)
    )


def requeue_delay_s(due_in_s: float, queue: QueueInfo, *, unacked: int, failures: int) -> float:
    """Return the delay with which a consumer should requeue a task that is not due, or 0 to keep the task.

    Args:
        due_in_s: The time until its eta.
        queue: Its queue.
        unacked: The consumer's unacked messages, including this one.
        failures: Its failed attempts so far.
    """
    timeout_s = consumer_timeout_s(queue)
    if can_requeue(queue):
        is_requeued = due_in_s > HELD_S * min(1, timeout_s / limits.LEASE_S_MAX) or unacked > HELD_MAX
    else:  # A lease that expires does the same harm as a nack, and does so at every timeout.
        is_requeued = due_in_s > timeout_s and failures + 1 != queue.max_attempts
    return min(due_in_s, RETURN_DELAY_S_MAX) if is_requeued else 0.0
