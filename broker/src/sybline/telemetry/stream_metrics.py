"""Metrics about streams and their named readers. Only the oldest QUEUE_METRIC_SERIES_MAX streams have series."""

from collections.abc import Iterable, Mapping
from itertools import chain, islice, repeat, zip_longest
from typing import Final, NamedTuple

from sybline import limits
from sybline.state_machine.read import QueueStats
from sybline.telemetry.exposition import Family, label_text, write_family
from sybline.telemetry.member_metrics import MachineReads
from sybline.telemetry.queue_metrics import queue_labels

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
)
_LAG: Final = Family(
    "sybline_stream_reader_lag_messages", "gauge", "Retained messages from the stored offset of a named reader on."
)


class ReadCounts(NamedTuple):
    """The messages of this member's readers, by the number of their stream."""

    delivered: Mapping[int, int]
    missed: Mapping[int, int]


def write_streams(machine: MachineReads, queues: Iterable[QueueStats], counts: ReadCounts) -> str:
    """Return the metrics in the text format."""
    vhosts, rows, lags = machine.vhost_names(), [], []
    streams = (each for each in queues if each.stream is not None and each.vhost in vhosts)
    for queue in islice(streams, limits.QUEUE_METRIC_SERIES_MAX):
        labels, stream = queue_labels(queue.name, vhosts[queue.vhost]), machine.stream(queue.number)
        assert stream is not None
        assert queue.stream is not None
        read = (each.get(queue.number, 0) for each in counts)
        rows.append((labels, (queue.retained, stream.first_offset, int(queue.stream.is_held), *read)))
        lags.append(zip(repeat(labels), stream.readers()))
    parts = [
        write_family(family, [(labels, values[at]) for labels, values in rows]) for at, family in enumerate(_FAMILIES)
    ]
    shown = islice(filter(None, chain.from_iterable(zip_longest(*lags))), _READER_SERIES_MAX)
    samples = [(f"{labels},{label_text(reader=each.name)}", each.lag) for labels, each in shown]
    return "".join([*parts, write_family(_LAG, samples)])
