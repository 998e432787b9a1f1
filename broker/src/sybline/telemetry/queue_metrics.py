"""Metrics about queues, read from the state at each scrape.

To limit cardinality, at most QUEUE_METRIC_SERIES_MAX queues have their own series, the oldest of each virtual host
first. `_other` sums the rest, including all temporary queues, whose names may be unique. A counter must never decrease,
except to 0 when its queue is recreated or the process restarts: Prometheus treats any decrease as a reset, so a drop
from 5,007 to 5,000 would count as 5,000 new messages.

Queues outside the default virtual host have the label `vhost`. `_other` spans all virtual hosts and lacks that label.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from typing import Any, Final

from msgspec import structs

from sybline import limits
from sybline.queue_options import fill_ratios
from sybline.state_machine.queues.dead_lettering.deaths import DELIVERY_LIMIT, DISCARDED, EXPIRED, OVERFLOW
from sybline.state_machine.queues.enqueue.overflow import SKIPPED
from sybline.state_machine.queues.enqueue.publishing import WITHOUT_ROOM
from sybline.state_machine.queues.queue import QueueCounters
from sybline.state_machine.queues.removal import CYCLE, QUEUE_EXPIRED, UNROUTABLE
from sybline.state_machine.queues.uniqueness import split_duplicates
from sybline.state_machine.reads.flow import HOLDING_OPTIONS, count_backlog, find_throttling_option, may_hold
from sybline.state_machine.reads.statistics import GroupStats, QueueStats
from sybline.state_machine.replies import Reason
from sybline.state_machine.timing.calendar import ToAge
from sybline.state_machine.vhosts.names import QueueKey, queue_key
from sybline.telemetry.exposition import Family, label_text, render_family
from sybline.telemetry.vhost_metrics import vhost_label
from sybline.telemetry.work_metrics import render_work_metrics

OTHER: Final = "_other"
_OTHER_LABELS: Final = label_text(queue=OTHER)

_Rows = list[tuple[str, QueueStats]]  # Each queue with its labels.
_ByReason = Callable[[QueueStats], Mapping[str, int]]
_MESSAGES: Final = Family("sybline_queue_messages", "gauge", "Messages in the queue, by state.")
_AGE: Final = Family(
    "sybline_queue_oldest_message_age_seconds",
    "gauge",
    "Age of the oldest message in the queue, in any state but scheduled, to the second. 0 if there is none.",
)
_UNACKED_AGE: Final = Family(
    "sybline_queue_oldest_unacked_age_seconds",
    "gauge",
    "Time since the oldest unacked message was delivered, or 0 without one. Lease renewals do not reset it.",
)
_PUSH_CONSUMERS: Final = Family(
    "sybline_queue_push_consumers",
    "gauge",
    "Consumers that are connected to this member, even idle ones, except those that poll. Sum it over the members.",
)
_NEAR_TIMEOUT: Final = Family(
    "sybline_queue_consumers_near_timeout",
    "gauge",
    "Consumers of this member that have held a message for 75 % of their consumer timeout. Only queues with "
    "such consumers have the series. Sum it over the members.",
)
_BACKLOG: Final = Family(
    "sybline_queue_backlog",
    "gauge",
    "Unacked messages, plus the ready ones that further consumers would get: the number to scale consumers by.",
)
_HELD: Final = Family(
    "sybline_queue_held",
    "gauge",
    "1 while the option in the label `by` holds messages back: `paused`, `max_unacked`, `rate_limit`, "
    "`group_max_unacked`, `group_rate_limit` or `group_paused`; or `suspects`, the search for a poison message. "
    "Only queues with that option, or with suspects, have the series. For `_other`, the number of such queues.",
)
_PAUSED_GROUPS: Final = Family(
    "sybline_queue_paused_groups", "gauge", "Groups that are paused. Only queues with such groups have the series."
)
_GROUP_PAUSE: Final = Family(
    "sybline_queue_group_pause_seconds",
    "gauge",
    "The longest current pause of a group. Only queues with paused groups have the series.",
)
_DUPLICATES: Final = Family(
    "sybline_publish_duplicates_total",
    "counter",
    "Published messages that the queue dropped, because their unique key was taken. Only queues with unique jobs have "
    "the series.",
)
_UNIQUE_KEYS: Final = Family(
    "sybline_queue_unique_keys",
    "gauge",
    "Unique keys that are taken. Only queues with unique jobs have the series.",
)
_UNIQUE_KEYS_FILL: Final = Family(
    "sybline_queue_unique_keys_fill_ratio",
    "gauge",
    "Unique keys that are taken, divided by their limit; at 1, new keys are rejected. For `_other`, the highest of "
    "these queues. Only queues with taken keys have the series.",
)
_SUSPECTS: Final = Family(
    "sybline_queue_suspects",
    "gauge",
    "Messages that have lost two workers or more, and may have killed them. Only queues with suspects have the series.",
)
_ERROR_BYTES: Final = Family(
    "sybline_queue_error_text_bytes",
    "gauge",
    "The queue's part of the cluster's memory for error texts. Only queues with such texts have the series.",
)
_TRIMMED_ERRORS: Final = Family(
    "sybline_queue_trimmed_error_texts",
    "gauge",
    "Error texts that were shortened or dropped since the queue was created, because the cluster's memory for them "
    "was full. Only queues with such texts have the series.",
)
_FILL: Final = Family(
    "sybline_queue_fill_ratio",
    "gauge",
    "Messages or bytes in the queue divided by its limit; 1 means full. For `_other`, the highest of these queues. "
    "With `limits_exclude_unacked`, unacked messages do not count. "
    "The label `overflow` marks queues that skip or drop messages when they are full.",
)
# `increase()` misses the first value of a new series, which may be the only burst of rejections. So they begin at 0.
_NO_REJECTIONS: Final = {reason.value: 0 for reason in (*WITHOUT_ROOM, Reason.VHOST_FULL)}
_NO_SKIPS: Final = {SKIPPED: 0}
_NO_REMOVALS: Final = dict.fromkeys((EXPIRED, OVERFLOW, DELIVERY_LIMIT, CYCLE, UNROUTABLE, QUEUE_EXPIRED), 0)
_DELETED_SHOWN_MS: Final = 600_000
_PLAIN: Final[tuple[tuple[Family, Callable[[QueueStats], int]], ...]] = (
    (
        Family(
            "sybline_queue_blocked_messages",
            "gauge",
            "Ready messages that wait for an earlier one, the rate limit or the pause of their group.",
        ),
        lambda q: q.blocked,
    ),
    (Family("sybline_queue_bytes", "gauge", "Total size of the message bodies in the queue."), lambda q: q.bytes),
    (
        Family("sybline_queue_consumers", "gauge", "Sessions that consumed from the queue recently."),
        lambda q: q.consumers,
    ),
    (Family("sybline_messages_published_total", "counter", "Messages published."), lambda q: q.counters.published),
    (
        Family("sybline_messages_delivered_total", "counter", "Deliveries, including redeliveries."),
        lambda q: q.counters.delivered,
    ),
    (
        Family("sybline_messages_redelivered_total", "counter", "Deliveries of messages that were delivered before."),
        lambda q: q.counters.redelivered,
    ),
    (Family("sybline_messages_settled_total", "counter", "Messages acked."), lambda q: q.counters.settled),
    (
        Family(
            "sybline_messages_returned_total",
            "counter",
            "Deliveries that ended without an ack, such as by a nack or an expired lease.",
        ),
        lambda q: q.counters.returned,
    ),
    (
        Family(
            "sybline_messages_over_limit_total",
            "counter",
            "Messages requeued although they reached max attempts, because there is no dead-letter queue.",
        ),
        lambda q: q.counters.over_limit,
    ),
    (
        Family("sybline_messages_redriven_total", "counter", "Dead letters that a redrive moved out of the queue."),
        lambda q: q.counters.redriven,
    ),
    (
        Family("sybline_messages_merged_total", "counter", "Messages moved into this queue that were in it already."),
        lambda q: q.counters.merged,
    ),
)
_REMOVED: Final = Family(
    "sybline_messages_removed_total",
    "counter",
    "Messages deleted without an ack, by reason. The series of a deleted queue stay for ten minutes.",
)
_BY_REASON: Final[tuple[tuple[Family, _ByReason], ...]] = (
    (
        Family("sybline_messages_dead_lettered_total", "counter", "Messages that became dead letters, by reason."),
        lambda q: _zero_dead_letter_counts(q) | q.counters.dead_lettered,
    ),
    (
        Family("sybline_publish_refused_total", "counter", "Published messages that the queue rejected or skipped."),
        lambda q: (
            _NO_REJECTIONS | (_NO_SKIPS if q.options.overflow == "skip" else {}) | split_duplicates(q.counters)[0]
        ),
    ),
)


class QueueMetrics:
    """Renders the queue metrics, and keeps the aggregate `_other` counters monotonic across scrapes."""

    def __init__(self) -> None:
        self.count_consumers: Callable[[QueueKey], int] = lambda _: 0
        self.count_near_timeout: Callable[[], Counter[QueueKey]] = Counter
        self._others = _AggregatedQueueCounters()
        self._labels: dict[int, str] = {}  # Of the queues that had series at the last scrape, by number.
        self._deleted: dict[str, tuple[int, dict[str, int]]] = {}  # By labels: until when to show its removals.

    def render(
        self,
        queues: Iterable[QueueStats],
        *,
        now_ms: int,
        age_ms: ToAge,
        deleted: Mapping[int, QueueCounters],
        vhosts: Mapping[int, str],
    ) -> str:
        """Return the queue metrics in the text format.

        Args:
            queues: All queues, in the order of their creation.
            now_ms: The log time.
            age_ms: Converts a log time to its age.
            deleted: The final counters of the queues that were deleted since the last call, by number.
            vhosts: The stored name of each virtual host, by number.
        """
        shown, others = _split_by_series_limit(queues, vhosts)
        rows = [(queue_labels(queue.name, vhosts[queue.vhost]), queue) for queue in shown]
        counters = self._others.count(shown, others, self._retain_deleted_counters(rows, deleted, now_ms))
        removed = {labels: _zero_removal_counts(each) | each.counters.removed for labels, each in rows}
        removed |= {labels: reasons for labels, (_, reasons) in self._deleted.items()}
        removed[_OTHER_LABELS] = _NO_REMOVALS | counters.removed  # It never vanishes, as temporary queues come and go.
        fills = [sample for labels, queue in rows for sample in _fill_ratio_samples(labels, [queue])]
        consumers = [(labels, self._consumers_of(queue)) for labels, queue in rows]
        backlogs = [(labels, count_backlog(queue)) for labels, queue in rows]
        held = [sample for labels, queue in rows for sample in _throttled_samples(labels, [queue], now_ms)]
        if others:
            backlogs.append((_OTHER_LABELS, sum(map(count_backlog, others))))
            held += _throttled_samples(_OTHER_LABELS, others, now_ms)
            consumers.append((_OTHER_LABELS, sum(map(self._consumers_of, others))))
            rows.append((_OTHER_LABELS, _aggregate_as_other(others, counters)))
            fills += _fill_ratio_samples(_OTHER_LABELS, others)
        parts = [render_family(_MESSAGES, _state_samples(rows)), render_family(_PUSH_CONSUMERS, consumers)]
        near = self.count_near_timeout()
        near_samples = [(labels, near[queue.key]) for (labels, _), queue in zip(rows, shown, strict=False)]
        near_samples.append((_OTHER_LABELS, sum(near[queue.key] for queue in others)))
        parts.append(render_family(_NEAR_TIMEOUT, [each for each in near_samples if each[1]]))
        parts += [render_family(_BACKLOG, backlogs), render_family(_HELD, held)]
        unique = [(labels, each) for labels, each in rows if each.has_unique_jobs]
        parts += [
            render_family(_DUPLICATES, [(labels, split_duplicates(each.counters)[1]) for labels, each in unique]),
            render_family(_UNIQUE_KEYS, [(labels, each.unique_keys) for labels, each in unique]),
        ]
        parts += _render_budgets(rows[: len(shown)], others)
        series = [(labels, [queue]) for labels, queue in rows[: len(shown)]]
        parts.append(render_work_metrics([*series, (_OTHER_LABELS, others)], age_ms))
        pauses = [(labels, each.groups) for labels, each in rows if each.groups.paused]
        parts += [
            render_family(_PAUSED_GROUPS, [(labels, each.paused) for labels, each in pauses]),
            render_family(_GROUP_PAUSE, [(labels, _age_s(each.paused_at_ms, age_ms)) for labels, each in pauses]),
        ]
        for family, value_of in _PLAIN:
            parts.append(render_family(family, [(labels, value_of(queue)) for labels, queue in rows]))
        ages = [(labels, _age_s(queue.oldest_ms, age_ms)) for labels, queue in rows]
        parts.append(render_family(_AGE, ages))
        unacked_ages = [(labels, _age_s(queue.oldest_unacked_ms, age_ms)) for labels, queue in rows]
        parts += [render_family(_UNACKED_AGE, unacked_ages), render_family(_FILL, fills)]
        for family, reasons_of in _BY_REASON:
            parts.append(render_family(family, _reason_samples(rows, reasons_of)))
        samples = (
            (f"{labels},{label_text(reason=why)}", n) for labels, each in removed.items() for why, n in each.items()
        )
        return "".join([*parts, render_family(_REMOVED, samples)])

    def _consumers_of(self, queue: QueueStats) -> int:
        return self.count_consumers(queue_key(queue.vhost, queue.name))

    def _retain_deleted_counters(
        self, rows: _Rows, deleted: Mapping[int, QueueCounters], now_ms: int
    ) -> dict[int, QueueCounters]:
        """Keep exporting the removed-message counters of deleted queues for a while.

        Return the counters of the deleted queues that cannot keep their own series, to be added to `_other`.
        """
        names, self._labels = self._labels, {queue.number: labels for labels, queue in rows}
        taken, others = set(self._labels.values()), {}
        self._deleted = {name: each for name, each in self._deleted.items() if each[0] > now_ms and name not in taken}
        for number, counters in deleted.items():
            name = names.get(number)
            if name is None or name in taken or len(self._deleted) >= limits.QUEUE_METRIC_SERIES_MAX:
                others[number] = counters
            elif counters.removed:
                self._deleted[name] = now_ms + _DELETED_SHOWN_MS, counters.removed
        return others


def queue_labels(name: str, vhost: str) -> str:
    """Return the labels of a queue, given the stored name of its virtual host."""
    return f"{label_text(queue=name)},{vhost_label(vhost)}" if vhost else label_text(queue=name)


def _render_budgets(rows: _Rows, others: list[QueueStats]) -> Iterator[str]:
    """Render what the queues use of the limits of unique keys and error texts, without the series that are 0."""
    families: tuple[tuple[Family, Callable[[QueueStats], float], Callable[[list[float]], float]], ...] = (
        (_UNIQUE_KEYS_FILL, lambda queue: queue.unique_keys / queue.unique_keys_max, max),
        (_SUSPECTS, lambda queue: queue.suspects, sum),
        (_ERROR_BYTES, lambda queue: queue.error_text_bytes, sum),
        (_TRIMMED_ERRORS, lambda queue: queue.trimmed_error_texts, sum),
    )
    for family, value_of, combine in families:
        samples = [(labels, value_of(queue)) for labels, queue in rows]
        samples.append((_OTHER_LABELS, combine([0, *map(value_of, others)])))
        yield render_family(family, [each for each in samples if each[1]])


def _state_samples(rows: _Rows) -> Iterator[tuple[str, int]]:
    for labels, queue in rows:
        yield f'{labels},state="ready"', queue.ready
        yield f'{labels},state="leased"', queue.leased
        yield f'{labels},state="delayed"', queue.delayed
        yield f'{labels},state="parked"', queue.parked
        yield f'{labels},state="scheduled"', queue.scheduled


def _throttled_samples(labels: str, queues: Iterable[QueueStats], now_ms: int) -> Iterator[tuple[str, int]]:
    throttled = [queue for queue in queues if queue.throttle is not None or queue.suspects]
    holding = [find_throttling_option(queue, now_ms) for queue in throttled]
    for name in HOLDING_OPTIONS if throttled else ():
        if any(may_hold(queue, name) for queue in throttled):
            yield f"{labels},{label_text(by=name)}", holding.count(name)


def _reason_samples(rows: _Rows, reasons_of: _ByReason) -> Iterator[tuple[str, int]]:
    for labels, queue in rows:
        for reason, count in reasons_of(queue).items():
            yield f"{labels},{label_text(reason=reason)}", count


def _zero_dead_letter_counts(queue: QueueStats) -> dict[str, int]:
    """Return a zero count for each dead-letter reason that the queue's options make possible."""
    features = queue.options
    implied = {EXPIRED: features.message_ttl_ms > 0, OVERFLOW: features.overflow == "drop_oldest"}
    implied |= {DISCARDED: True, DELIVERY_LIMIT: queue.retry_limit >= 0}
    has_target = queue.dead_letters or features.routes_dead_letters
    return {reason: 0 for reason, is_implied in implied.items() if is_implied and has_target}


def _zero_removal_counts(queue: QueueStats) -> dict[str, int]:
    """Return a zero count for each removal reason that the queue's options allow and that an alert watches."""
    features = queue.options
    if features.routes_dead_letters:
        possible = {CYCLE: True, UNROUTABLE: features.drop_unroutable_dead_letters}
    else:
        possible = {EXPIRED: True, OVERFLOW: features.overflow == "drop_oldest", DELIVERY_LIMIT: queue.retry_limit > 0}
    return {reason: 0 for reason, is_possible in possible.items() if is_possible and not queue.dead_letters}


def _age_s(at_ms: int | None, age_ms: ToAge) -> float:
    return 0.0 if at_ms is None else age_ms(at_ms) / 1000


def _fill_ratio_samples(labels: str, queues: Iterable[QueueStats]) -> Iterator[tuple[str, float]]:
    """Yield the queues' highest usage-to-limit ratios. A limit that no queue sets gets no sample."""
    highest: dict[tuple[str, str], float] = {}
    for queue in queues:
        leased = 0 if queue.options.limits_exclude_unacked else queue.leased
        messages = queue.ready + leased + queue.delayed + queue.parked + queue.scheduled + queue.retained
        size_bytes = queue.bytes - queue.excluded_bytes
        is_nacking = queue.options.overflow == "skip" and queue.declared.type.skips_are_rejections
        for limit, ratio in fill_ratios(messages, queue.size, size_bytes, queue.max_bytes).items():
            key = limit, "reject" if is_nacking else queue.options.overflow
            highest[key] = max(ratio, highest.get(key, 0.0))
    for (limit, overflow), ratio in highest.items():
        more = {} if overflow == "reject" else {"overflow": overflow}  # Released series keep their labels.
        yield f"{labels},{label_text(limit=limit, **more)}", ratio


# --- the cap ---
def _split_by_series_limit(
    queues: Iterable[QueueStats], vhosts: Collection[int]
) -> tuple[list[QueueStats], list[QueueStats]]:
    """Return the queues with series of their own, at most QUEUE_METRIC_SERIES_MAX, and the others.

    Series are assigned round-robin across virtual hosts, so that one with many queues cannot take them all.
    """
    listed, counts, ranks = list(queues), Counter[int](), dict[int, int]()
    for at, queue in enumerate(listed):
        has_name = queue.name != OTHER and queue.vhost in vhosts  # A deleted virtual host loses its name first.
        if has_name and not queue.options.is_temporary:
            ranks[at] = counts[queue.vhost] = counts[queue.vhost] + 1
    shown = set(sorted(ranks, key=ranks.__getitem__)[: limits.QUEUE_METRIC_SERIES_MAX])
    return [listed[at] for at in sorted(shown)], [queue for at, queue in enumerate(listed) if at not in shown]


def _aggregate_as_other(queues: list[QueueStats], counters: QueueCounters) -> QueueStats:
    oldest = [queue.oldest_ms for queue in queues if queue.oldest_ms is not None]
    unacked = [queue.oldest_unacked_ms for queue in queues if queue.oldest_unacked_ms is not None]
    pauses = [queue.groups.paused_at_ms for queue in queues if queue.groups.paused_at_ms is not None]
    return QueueStats(
        name=OTHER,
        size=0,
        retry_limit=0,
        max_bytes=0,
        dead_letters="",
        source="",
        keys=(),
        ready=sum(queue.ready for queue in queues),
        leased=sum(queue.leased for queue in queues),
        delayed=sum(queue.delayed for queue in queues),
        parked=sum(queue.parked for queue in queues),
        scheduled=sum(queue.scheduled for queue in queues),
        blocked=sum(queue.blocked for queue in queues),
        bytes=sum(queue.bytes for queue in queues),
        unique_keys=sum(queue.unique_keys for queue in queues),
        consumers=sum(queue.consumers for queue in queues),
        oldest_ms=min(oldest, default=None),
        groups=GroupStats(paused=sum(queue.groups.paused for queue in queues), paused_at_ms=min(pauses, default=None)),
        counters=counters,
        oldest_unacked_ms=min(unacked, default=None),
    )


class _AggregatedQueueCounters:
    """Monotonic totals for the queues without their own series, counted from this process's first scrape.

    A plain sum would decrease when such a queue is deleted or gets its own series. It would also jump when a queue
    loses its own series by becoming temporary.
    """

    def __init__(self) -> None:
        self._seen: dict[int, QueueCounters] | None = None  # by the queue's number; None before the first scrape
        self._shown: dict[int, QueueCounters] = {}  # likewise, for the queues with series of their own
        self._correction = QueueCounters()  # difference to the sum of the queues' own counters

    def count(
        self, shown: list[QueueStats], others: list[QueueStats], deleted: Mapping[int, QueueCounters]
    ) -> QueueCounters:
        """Return the monotonic totals for `_other`, which cover the queues in `others` and `deleted`."""
        now = {queue.number: queue.counters for queue in others}
        if self._seen is None:
            self._correction = _negate_counters(_sum_counters(now.values()))
        else:
            gone = [counters for number, counters in (self._seen | dict(deleted)).items() if number not in now]
            moved_in = [
                _negate_counters(each) for number, each in self._shown.items() if number in now or number in deleted
            ]
            self._correction = _sum_counters([self._correction, *gone, *moved_in])
        self._seen, self._shown = now, {queue.number: queue.counters for queue in shown}
        return _sum_counters([self._correction, *now.values()])


def _sum_counters(counters: Collection[QueueCounters]) -> QueueCounters:
    return QueueCounters(
        published=sum(each.published for each in counters),
        delivered=sum(each.delivered for each in counters),
        redelivered=sum(each.redelivered for each in counters),
        settled=sum(each.settled for each in counters),
        returned=sum(each.returned for each in counters),
        over_limit=sum(each.over_limit for each in counters),
        redriven=sum(each.redriven for each in counters),
        merged=sum(each.merged for each in counters),
        dead_lettered=_sum_reasons(each.dead_lettered for each in counters),
        removed=_sum_reasons(each.removed for each in counters),
        refused=_sum_reasons(each.refused for each in counters),
    )


def _sum_reasons(reasons: Iterable[Mapping[str, int]]) -> dict[str, int]:
    total: dict[str, int] = {}
    for each in reasons:
        for reason, count in each.items():
            total[reason] = total.get(reason, 0) + count
    return total


def _negate_counters(counters: QueueCounters) -> QueueCounters:
    fields: dict[str, Any] = {}
    for name, value in structs.asdict(counters).items():
        fields[name] = {reason: -count for reason, count in value.items()} if isinstance(value, dict) else -value
    return QueueCounters(**fields)
