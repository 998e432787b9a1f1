"""Reports a queue's current flow-control status, for listings, metrics and autoscaling."""

from typing import Final

from sybline.state_machine.reads.statistics import QueueStats

GROUP_PAUSED: Final = "group_paused"
SUSPECTS: Final = "suspects"
NEW_HOLDING_OPTIONS: Final = ("group_rate_limit", GROUP_PAUSED)  # Release 0.6.0 does not know these.
HOLDING_OPTIONS: Final = ("paused", "max_unacked", "rate_limit", "group_max_unacked", *NEW_HOLDING_OPTIONS, SUSPECTS)


def may_hold(queue: QueueStats, name: str) -> bool:
    """Return whether a queue, or possibly one of its groups, has one of the HOLDING_OPTIONS."""
    if name == SUSPECTS:
        return queue.suspects > 0
    return (name.startswith("group_") and queue.groups.exceptions > 0) or bool(getattr(queue.options, name, 0))


def find_throttling_option(queue: QueueStats, now_ms: int) -> str:
    """Return which of the HOLDING_OPTIONS, such as `rate_limit`, is throttling deliveries at this log time, or ""."""
    return _find_limit(queue, now_ms) or (SUSPECTS if queue.is_held_by_suspects and queue.ready > queue.blocked else "")


def _find_limit(queue: QueueStats, now_ms: int) -> str:
    options, deliverable = queue.options, queue.ready - queue.blocked
    if options.paused:
        return "paused"
    if not deliverable:
        if queue.groups.waiting or queue.groups.paused_messages:
            return "group_rate_limit" if queue.groups.waiting else GROUP_PAUSED
        return "group_max_unacked" if options.group_max_unacked and queue.blocked else ""
    if 0 < options.max_unacked <= queue.leased:
        return "max_unacked"
    if queue.throttle is None or (rate := options.rate) is None:
        return ""
    # Tokens gather between two leases, so a bucket in full use is seldom quite empty.
    return "rate_limit" if queue.throttle.tokens(rate, now_ms) <= min(rate.burst // 2, deliverable - 1) else ""


def count_backlog(queue: QueueStats) -> int:
    """Return the backlog for autoscaling: unacked messages plus those that flow control would let through.

    It is at least 1 if the queue has ready messages that no pause holds back.
    """
    options, deliverable = queue.options, queue.ready - queue.blocked
    if options.paused:
        return queue.leased
    deliverable += queue.groups.waiting_backlog
    if options.max_unacked:
        deliverable = min(deliverable, max(0, options.max_unacked - queue.leased))
    if (rate := options.rate) is not None:
        deliverable = min(deliverable, max(1, int(rate.scaling_backlog)))
    return queue.leased + deliverable or min(1, queue.ready - queue.groups.paused_messages)
