"""Reports a queue's current flow-control status, for listings, metrics and autoscaling."""

from typing import Final

from sybline.state_machine.reads.state import QueueStats

HOLDING_OPTIONS: Final = ("paused", "max_unacked", "rate_limit", "group_max_unacked")
_SCALING_MS: Final = 60_000  # A new worker should get a message within about this time.


def find_throttling_option(queue: QueueStats, now_ms: int) -> str:
    """Return the name of the option, such as `rate_limit`, that is throttling deliveries at this log time, or ""."""
    options, deliverable = queue.options, queue.ready - queue.blocked
    if options.paused:
        return "paused"
    if not deliverable:
        return "group_max_unacked" if options.group_max_unacked and queue.blocked else ""
    if 0 < options.max_unacked <= queue.leased:
        return "max_unacked"
    if queue.throttle is None or (rate := options.rate) is None:
        return ""
    # Tokens gather between two leases, so a bucket in full use is seldom quite empty.
    return "rate_limit" if queue.throttle.tokens(rate, now_ms) <= min(rate.burst // 2, deliverable - 1) else ""


def count_backlog(queue: QueueStats) -> int:
    """Return the backlog for autoscaling: unacked messages plus those that flow control would let through.

    It is at least 1 if the queue has ready messages and is not paused.
    """
    options, deliverable = queue.options, queue.ready - queue.blocked
    if options.paused:
        return queue.leased
    if options.max_unacked:
        deliverable = min(deliverable, max(0, options.max_unacked - queue.leased))
    if (rate := options.rate) is not None:
        deliverable = min(deliverable, rate.limit, max(1, rate.limit * _SCALING_MS // rate.period_ms))
    return queue.leased + deliverable or min(1, queue.ready)
