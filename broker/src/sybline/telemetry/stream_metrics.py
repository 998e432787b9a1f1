"""Metrics about streams and their named readers. Only the oldest QUEUE_METRIC_SERIES_MAX streams have series."""

from collections.abc import Iterable, Mapping, Sequence
from itertools import chain, islice, repeat, zip_longest
from typing import Final, NamedTuple

from sybline import limits
from sybline.state_machine.reads.statistics import QueueStats
from sybline.telemetry.exposition import Family, label_text, render_family
from sybline.telemetry.member_metrics import StateMachineView
from sybline.telemetry.queue_metrics import queue_labels
from sybline.util.text import escape_controls

_READER_SERIES_MAX: Final = 5_000  # Streams take turns, so one with many readers leaves the others their series.
_FAMILIES: Final = (
    Family("sybline_stream_messages", "gauge", "Messages that the stream retains."),
    Family("sybline_stream_trimmed_messages_total", "counter", "Messages that the stream's retention has deleted."),
    Family("sybline_stream_held", "gauge", "1 while the stream may not grow, because disk space is low."),
    Family("sybline_stream_delivered_messages_total", "counter", "Messages that this member sent to readers."),
    Family(
        "sybline_stream_missed_messages_total",
        "counter",
        "Messages that readers on this member did not get, because retention had deleted them.",
    ),
    Family(
        "sybline_stream_skipped_messages_total",
        "counter",
        "Messages that readers on this member rejected, or nacked without having a name, and so do not get again.",
    ),
    Family(
        "sybline_stream_pending_deletion_messages",
        "gauge",
        "Messages that a lowered retention deletes when its grace period ends.",
    ),
)
_READER_FAMILIES: Final = (
    Family(
        "sybline_stream_reader_lag_messages", "gauge", "Retained messages from the stored offset of a named reader on."
    ),
    Family(
        "sybline_stream_reader_missed_messages",
        "gauge",
        "Messages from the stored offset of a named reader on that retention has deleted.",
    ),
    Family(
        "sybline_stream_reader_retention_ratio",
        "gauge",
        "The share of the retention that the oldest unread message of a named reader has used. At 1, it is deleted.",
    ),
)


class ReadCounts(NamedTuple):
    """Message counts of this member's stream readers, by stream number."""

    delivered: Mapping[int, int]
    missed: Mapping[int, int]
    skipped: Mapping[int, int]


def render_stream_metrics(
    machine: StateMachineView, queues: Iterable[QueueStats], counts: ReadCounts, now_ms: int, grace_ms: int
) -> str:
    """Return the metrics in the text format. `now_ms` is the log time, and `grace_ms` a retention's grace period."""
    vhosts, rows, lags = machine.vhost_names(), [], []
    streams = (each for each in queues if each.stream is not None and each.vhost in vhosts)
    for queue in islice(streams, limits.QUEUE_METRIC_SERIES_MAX):
        labels, stream = queue_labels(queue.name, vhosts[queue.vhost]), machine.stream(queue.number)
        assert stream is not None
        assert queue.stream is not None
        read = (each.get(queue.number, 0) for each in counts)
        pending, readers = stream.pending_deletion(now_ms, grace_ms), list(stream.readers())
        doomed = 0 if pending is None else pending.messages
        rows.append((labels, (queue.retained, stream.first_offset, int(queue.stream.is_held), *read, doomed)))
        lags.append(zip(repeat(labels), readers, stream.retention_used_by_readers(readers, now_ms)))
    shown = islice(filter(None, chain.from_iterable(zip_longest(*lags))), _READER_SERIES_MAX)
    samples = [
        (f"{labels},{label_text(reader=escape_controls(each.name))}", (each.lag, each.missed, round(share, 3)))
        for labels, each, share in shown
    ]
    return _render_families(_FAMILIES, rows) + _render_families(_READER_FAMILIES, samples)


def _render_families(families: Iterable[Family], rows: Sequence[tuple[str, Sequence[float]]]) -> str:
    return "".join(
        render_family(family, [(labels, values[at]) for labels, values in rows]) for at, family in enumerate(families)
    )
