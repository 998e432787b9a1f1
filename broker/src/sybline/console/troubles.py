"""Decides whether a queue needs attention, and why. The console, `sybline queues show` and `sybline top` all use it.

The alerts of the Helm chart have the same thresholds.
"""

from collections.abc import Iterable, Iterator
from enum import StrEnum
from typing import Final, NamedTuple

from sybline.client.job_views.queues import count_consumers, effective_options, name_groups
from sybline.queue_options import count_messages, fill_ratios
from sybline.queue_options.advice import is_near_timeout
from sybline.queue_options.rates import Rate
from sybline.util.durations import write_duration
from sybline.util.text import format_count
from sybline.v1 import queues_pb2 as pb
from sybline.v1 import vhosts_pb2

ALMOST_FULL: Final = 0.9  # of either limit
MANY_KEYS: Final = 0.8  # of the limit of unique keys
READER_LAG_PERCENT: Final = 75  # of the retention
REJECTED_WITHIN_S: Final = 300  # Older rejections are no longer reported.
UNACKED_S: Final = 60  # A consumer that holds a message for longer may hang.
LONG_PAUSE_S: Final = 3_600  # After this time, a pause may have been forgotten.
SKIPPED: Final = "skipped"  # in QueueTotals.refused; the publish succeeded for all other queues
_BACKLOG_MIN: Final = 1_000  # ready messages; a smaller queue is not reported as growing
_GROWTH_MIN: Final = 1.1  # times as many ready messages as a minute ago


class QueueProblemKind(StrEnum):
    """Why a queue needs attention. The most severe reason is first."""

    FULL = "full"
    REJECTING = "rejecting"
    PENDING_DELETION = "pending deletion"
    READER_OVERTAKEN = "reader overtaken"
    READER_LAGS = "reader lags"
    NEAR_TIMEOUT = "near timeout"
    ALMOST_FULL = "almost full"
    MANY_KEYS = "many keys"
    EXPIRY_SUSPENDED = "expiry suspended"
    LONG_PAUSE = "long pause"
    OLD_UNACKED = "old unacked"
    NO_CONSUMER = "no consumer"
    GROWING = "growing"
    DEAD_LETTERS = "dead letters"


_RANKS: Final = {kind: rank for rank, kind in enumerate(QueueProblemKind)}


class QueueProblem(NamedTuple):
    """A problem of a queue: its kind, and a description with numbers."""

    kind: QueueProblemKind
    text: str


class Trend(NamedTuple):
    """A queue's trend, derived from several samples."""

    ready_before: int  # about a minute ago
    rate_in: float
    rate_out: float


def find_queue_problems(queue: pb.Queue, trend: Trend | None = None) -> list[QueueProblem]:
    """Return all reasons why a queue needs attention, the most severe first.

    Args:
        queue: The queue as GetQueue or ListQueues returned it.
        trend: Its recent history. Without one, growth is not detected.
    """
    found = (
        *_capacity_problems(queue),
        *_key_problems(queue),
        *_retention_problems(queue),
        *_consumer_problems(queue, trend),
    )
    return sorted(found, key=lambda each: _RANKS[each.kind])


def describe_delivery_throttle(queue: pb.Queue) -> str:
    """Return the limit that currently throttles deliveries, such as `rate-limit 100/m`, or ""."""
    if queue.flow.held_by_suspects:
        return format_count(queue.flow.suspects, "suspect")
    name = queue.flow.held_by or queue.flow.groups_held_by
    if name in ("", "paused"):
        return name
    if name == "group_paused":
        return format_count(queue.flow.paused_groups, f"paused {name_groups(queue)}")
    options = effective_options(queue)
    value = getattr(options, name)
    if name.startswith("group_") and not value:
        return f"{name.removeprefix('group_').replace('_', '-')} of a {name_groups(queue)}"
    if name.endswith("rate_limit"):
        value = Rate.of(value, getattr(options, name.replace("limit", "period_ms")))
    return f"{name.replace('_', '-')} {value}"


def describe_vhost_limits(vhost: vhosts_pb2.Vhost) -> list[str]:
    """Return the limits that a virtual host has almost reached.

    At such a limit, requests are rejected even though the individual queues look healthy.
    """
    usage = (
        (each.name, getattr(vhost, each.name.removeprefix("max_")), most) for each, most in vhost.limits.ListFields()
    )
    return [f"{name}: {used:,} of {most:,}" for name, used, most in usage if used >= most * ALMOST_FULL]


def severity_sort_key(kinds: Iterable[QueueProblemKind]) -> int:
    """Return a sort key that puts queues with the most severe trouble first, and those without any last."""
    return min((_RANKS[kind] for kind in kinds), default=len(_RANKS))


def count_rejected(queue: pb.Queue) -> int:
    """Return how many published messages the queue has rejected for lack of room since it was created."""
    return sum(count for reason, count in queue.totals.refused.items() if reason != SKIPPED)


def _capacity_problems(queue: pb.Queue) -> Iterator[QueueProblem]:
    limits, options, counts = queue.limits, queue.options, queue.counts
    if queue.HasField("effective_options"):
        options = queue.effective_options
        limits = pb.QueueLimits(messages=options.max_messages, bytes=options.max_bytes)
    messages = count_messages(counts) - (counts.leased if options.limits_exclude_unacked else 0)
    size = counts.bytes - counts.excluded_bytes
    # A queue that skips or drops is meant to be full at times, but with a type, `skip` stands for `reject-publish`.
    rejects = options.overflow in ("", "reject") or (options.overflow == "skip" and bool(queue.definition.type))
    ratios = fill_ratios(messages, limits.messages, size, limits.bytes) if rejects else {}
    fill = max(ratios.values(), default=0.0)
    if ratios.get("bytes") == fill:
        holds = f"It holds {size:,} of {limits.bytes:,} bytes."
    else:
        holds = f"It holds {messages:,} of {format_count(limits.messages, 'message')}."
    if queue.stream.held:
        yield QueueProblem(
            QueueProblemKind.FULL, "Disk space is low, so this stream may not grow. Lower its retention."
        )
    elif fill >= 1:
        yield QueueProblem(QueueProblemKind.FULL, holds)
    rejected = f"It rejected publishes in the last {REJECTED_WITHIN_S // 60} min"
    if 0 < counts.last_vhost_full_ms_ago <= REJECTED_WITHIN_S * 1000:
        yield QueueProblem(QueueProblemKind.REJECTING, f"{rejected} because its virtual host was full.")
    elif 0 < counts.last_rejected_ms_ago <= REJECTED_WITHIN_S * 1000:
        total = format_count(count_rejected(queue), "message")
        yield QueueProblem(QueueProblemKind.REJECTING, f"{rejected} ({total} since it was created).")
    if ALMOST_FULL <= fill < 1:
        yield QueueProblem(QueueProblemKind.ALMOST_FULL, holds)


def _key_problems(queue: pb.Queue) -> Iterator[QueueProblem]:
    taken, most = queue.counts.unique_keys, queue.counts.max_unique_keys
    if most and taken >= most * MANY_KEYS:
        options = effective_options(queue)
        remedies = []
        if options.unique_for_ms:
            remedies.append("lower its unique-for")
        if options.unique_until in ("ack", "delivery"):
            remedies.append("consume its messages")
        text = f"{taken:,} of {most:,} unique keys are taken, and at the limit new ones are rejected."
        remedy = " and ".join(remedies) or "consume its messages, or lower their unique-for"  # They have own rules.
        yield QueueProblem(QueueProblemKind.MANY_KEYS, f"{text} To free keys, {remedy}.")


def _retention_problems(queue: pb.Queue) -> Iterator[QueueProblem]:
    if queue.expiry_suspended:
        text = "A restore has suspended its TTL, expiry and retention, until `sybline expiry resume`."
        yield QueueProblem(QueueProblemKind.EXPIRY_SUSPENDED, text)
    pending, reader = queue.stream.pending_deletion, queue.stream.slowest_reader
    if pending.messages:
        messages = format_count(pending.messages, "message")
        if pending.HasField("left_ms"):
            text = f"Its lowered retention deletes {messages} within {max(1, -(-pending.left_ms // 60_000))} min."
        else:
            text = f"Headers now count toward its retention, which deletes {messages} if space runs low."
        yield QueueProblem(QueueProblemKind.PENDING_DELETION, f"{text} Raise the retention to prevent that.")
    if reader.missed:
        text = (
            f"Retention has deleted {format_count(reader.missed, 'message')} that reader {reader.name} had not acked."
        )
        yield QueueProblem(QueueProblemKind.READER_OVERTAKEN, text)
    elif reader.retention_percent >= READER_LAG_PERCENT:
        text = f"Reader {reader.name} lags by {format_count(reader.lag, 'message')}, or {reader.retention_percent}%"
        yield QueueProblem(QueueProblemKind.READER_LAGS, f"{text} of the retention.")


def _consumer_problems(queue: pb.Queue, trend: Trend | None) -> Iterator[QueueProblem]:
    ready, unacked_ms = queue.counts.ready, queue.counts.oldest_unacked_ms
    if near := [each for each in queue.consumers if is_near_timeout(each.oldest_unacked_ms, each.timeout_ms)]:
        first = min(near, key=lambda each: each.timeout_ms - each.oldest_unacked_ms)
        left_min = max(1, -((first.oldest_unacked_ms - first.timeout_ms) // 60_000))
        text = (
            f"A consumer reaches its timeout of {write_duration(first.timeout_ms)} within {left_min} min, and its "
            "message is then requeued although the job may still run. Raise the consumer timeout to prevent that."
        )
        yield QueueProblem(QueueProblemKind.NEAR_TIMEOUT, text)
    if unacked_ms >= UNACKED_S * 1000:
        text = f"A message has been unacked for {unacked_ms // 60_000} min; its consumer may hang."
        yield QueueProblem(QueueProblemKind.OLD_UNACKED, text)
    if queue.flow.paused_ms >= LONG_PAUSE_S * 1000:
        yield QueueProblem(
            QueueProblemKind.LONG_PAUSE, f"It has been paused for {queue.flow.paused_ms // 3_600_000} h."
        )
    elif queue.flow.group_paused_ms >= LONG_PAUSE_S * 1000:
        text = f"One of its {name_groups(queue)}s has been paused for {queue.flow.group_paused_ms // 3_600_000} h."
        yield QueueProblem(QueueProblemKind.LONG_PAUSE, text)
    if not ready:
        return
    # Only a built-in dead-letter queue has no routing key. Any queue can get dead letters through an exchange.
    if not queue.routing_keys or (queue.counts.dead_letters >= ready and not count_consumers(queue)):
        text = f"{format_count(ready, 'message')} to inspect, and then to redrive or delete."
        yield QueueProblem(QueueProblemKind.DEAD_LETTERS, text)
    elif queue.flow.paused_ms or queue.flow.groups_held_by == "group_paused":
        return
    elif not (count_consumers(queue) or describe_delivery_throttle(queue)):
        yield QueueProblem(QueueProblemKind.NO_CONSUMER, f"No consumer fetches its {format_count(ready, 'message')}.")
    elif trend and ready > max(_BACKLOG_MIN, trend.ready_before * _GROWTH_MIN) and trend.rate_in > trend.rate_out:
        states = "ready or blocked" if queue.counts.blocked else "ready"
        yield QueueProblem(
            QueueProblemKind.GROWING, f"{ready:,} {states}; {trend.rate_in:,.0f}/s in, {trend.rate_out:,.0f}/s out."
        )
