"""Warnings about options that are valid, but do not have the effect that their user probably wants."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import product

from sybline import limits
from sybline.conventions.exchange_kinds import BY_QUEUE_NAME, PREDECLARED
from sybline.queue_options.options import DEFAULTS, QueueOptions
from sybline.queue_options.rates import RATE_PREFIXES, Rate
from sybline.util.durations import write_duration
from sybline.util.text import format_count

_BACKOFF = ("retry_factor", "retry_delay_max_ms", "retry_jitter_percent")
UNACKED_LIMITS = ("max_unacked", "group_max_unacked")
JOB_MAY_RUN = "deleting an unacked message does not stop its job, which may still run"


def is_near_timeout(unacked_ms: int, timeout_ms: int) -> bool:
    """Return whether a consumer is about to lose a message that it has held this long. A timeout of 0 is none."""
    return 0 < timeout_ms * limits.CONSUMER_TIMEOUT_WARNING_PERCENT <= unacked_ms * 100


def ack_preconditions(names: Iterable[str]) -> Iterator[str]:
    """Yield what consumers must do, for each limit on unacked messages among the options that are being set.

    This is not one of `find_warnings`, because no change of the queue would make it go away.
    """
    for name in names:
        if name.replace("-", "_") in UNACKED_LIMITS:
            yield (
                f"{name} caps running jobs only if consumers ack after the job (in Celery, set task_acks_late); "
                "early and automatic acks escape it"
            )


def unit_warnings(table: Mapping[str, object], prefix: str = "") -> Iterator[str]:
    """Yield a warning if `unique-for`, in queue arguments or a policy, is a number that probably means seconds.

    A time that is too short shows no symptom but repeated jobs. Whoever means milliseconds mostly writes whole seconds.
    """
    key = f"{prefix}unique-for"
    if isinstance(number := table.get(key), int) and number % 1000:
        yield f'{key}: {number} has no unit, so it is milliseconds; write "{number}s" or "{number}ms"'


def find_warnings(
    options: QueueOptions,
    *,
    has_exchange: Callable[[str], bool],
    has_route: Callable[[str, str], bool],
    expiring: int = 0,
) -> Iterator[str]:
    """Yield a warning for each option of a queue that has no effect, or may lose or strand messages.

    These are not errors, because a missing exchange or binding may be created later.

    Args:
        options: The options.
        has_exchange: Returns whether an exchange exists.
        has_route: Returns whether a dead letter with this exchange and routing key reaches a queue.
        expiring: The number of its messages that have a TTL.
    """
    options = options.completed()
    for name in _BACKOFF:
        if not options.retry_delay_ms and getattr(options, name) != getattr(DEFAULTS, name):
            yield f"{name} has no effect without a retry delay"
    for prefix, name in product(RATE_PREFIXES, ("rate_period_ms", "rate_burst")):
        if not getattr(options, f"{prefix}rate_limit") and getattr(options, prefix + name):
            yield f"{prefix}{name} has no effect without a rate limit"
    yield from pause_warnings(options, expiring)
    exchange, key = options.dead_letter_exchange or "", options.dead_letter_routing_key or ""
    fate = f"so dead letters are {'deleted' if options.drop_unroutable_dead_letters else 'parked'} until"
    if exchange and exchange != BY_QUEUE_NAME and exchange not in PREDECLARED and not has_exchange(exchange):
        yield f"the dead-letter exchange {exchange} does not exist, {fate} it does"
    elif (key or options.empty_dead_letter_routing_key) and not has_route(exchange, key):
        yield f"the dead-letter routing key {key or repr(key)} reaches no queue, {fate} it does"
    elif options.drop_unroutable_dead_letters and not (exchange or key):
        yield "drop_unroutable_dead_letters has no effect without a dead-letter exchange or routing key"


def group_warnings(options: QueueOptions, groups: Sequence[QueueOptions], expiring: int) -> Iterator[str]:
    """Like `find_warnings`, for the options of some groups of a queue that has `options`."""
    if any(each.rate_period_ms and not each.rate_limit for each in groups):
        yield "rate_period_ms has no effect without a rate limit"
    if not options.group_rate_limit and any(each.rate_burst and not each.rate_limit for each in groups):
        yield "rate_burst has no effect without a rate limit"
    if options.paused:
        yield "the whole queue is paused"
    yield from pause_warnings(replace(options, paused=any(each.paused for each in groups)), expiring)


def group_change_warnings(options: QueueOptions, cap: QueueOptions, change: QueueOptions) -> Iterator[str]:
    """Yield how a change of one group differs from what it seems to say. `cap` has the queue's operator policy."""
    rate = Rate.of(change.rate_limit or 0, change.rate_period_ms or 0, change.rate_burst or 0)
    if change.rate_limit and change.rate_period_ms is None and options.group_rate_period_ms:
        yield "a plain number does not take the period of the queue's group-rate-limit; write a rate such as 5/m"
    fallback = (
        "0 removes only the group's own limit, so the queue's {} for each group applies; to lift it, set a high value"
    )
    if change.rate_limit == 0 and options.group_rate_limit:
        yield fallback.format(Rate.of(options.group_rate_limit, options.group_rate_period_ms or 0))
    if change.max_unacked == 0:
        yield fallback.format(f"{options.group_max_unacked or 1} at a time")
    if cap.group_rate_limit:
        most = Rate.of(cap.group_rate_limit, cap.group_rate_period_ms or 0, cap.group_rate_burst or 0)
        if rate.limit * most.period_ms > most.limit * rate.period_ms or (change.rate_burst or 0) > most.burst:
            yield f"the operator policy caps each group at {most}, with a burst of {most.burst}"
    if 0 < (cap.group_max_unacked or 0) < (change.max_unacked or 0):
        yield f"the operator policy caps each group at {cap.group_max_unacked} unacked messages"


def pause_warnings(options: QueueOptions, expiring: int) -> Iterator[str]:
    """Yield the ways in which a paused queue can lose messages. `expiring` counts its messages with a TTL."""
    if not options.paused:
        return
    if options.message_ttl_ms:
        yield f"messages still expire during the pause, after their TTL of {write_duration(options.message_ttl_ms)}"
    elif expiring:
        yield f"messages still expire during the pause, and it has {format_count(expiring, 'message')} with a TTL"
    if options.overflow == "drop_oldest":
        yield "if the queue reaches its length limit during the pause, it drops its oldest messages"
    elif options.overflow == "skip":
        yield "if the queue reaches its length limit during the pause, it does not store new messages"
