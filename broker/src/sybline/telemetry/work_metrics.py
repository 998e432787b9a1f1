"""Metrics about the messages that wait for a worker, for the alerts on stopped work."""

from collections.abc import Iterable, Sequence
from typing import Final

from sybline.state_machine.reads.statistics import QueueStats
from sybline.state_machine.timing.calendar import ToAge
from sybline.telemetry.exposition import Family, render_family

_DUE: Final = Family(
    "sybline_queue_due_messages",
    "gauge",
    "Ready messages that no pause holds back. Streams, temporary queues and queues of dead letters or of delayed "
    "messages have no series.",
)
_DUE_AGE: Final = Family(
    "sybline_queue_oldest_due_age_seconds",
    "gauge",
    "How long the oldest of the due messages has waited for its first delivery, without its delay. 0 if there is none.",
)


def render_work_metrics(series: Iterable[tuple[str, Sequence[QueueStats]]], age_ms: ToAge) -> str:
    """Return the metrics in the text format, given the labels and the queues of each series."""
    counts, ages = [], []
    for labels, queues in series:
        if expecting := list(filter(_expects_workers, queues)):
            due = [each for each in expecting if not each.options.paused]
            counts.append((labels, sum(each.ready - each.groups.paused_messages for each in due)))
            times_ms = [each.oldest_due_ms for each in due if each.oldest_due_ms is not None]
            ages.append((labels, max(map(age_ms, times_ms), default=0) / 1000))
    return render_family(_DUE, counts) + render_family(_DUE_AGE, ages)


def is_for_delays(queue: QueueStats) -> bool:
    """Return whether a queue's messages only wait to expire into an exchange."""
    return queue.options.routes_dead_letters and queue.expiring >= queue.ready > 0 and not queue.counters.settled


def _expects_workers(queue: QueueStats) -> bool:
    """Applications build dead-letter and delay queues from ordinary ones, so only their use tells them apart."""
    options, counters = queue.options, queue.counters
    if queue.has_job_defaults or options.job_figures == "always":
        return True
    if queue.stream is not None or queue.source or queue.delays_for or options.is_temporary:
        return False
    return not is_for_delays(queue) and queue.dead_letters_held <= counters.published
