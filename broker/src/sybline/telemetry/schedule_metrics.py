"""Metrics about periodic jobs. Only overdue schedules have series of their own, so their number stays small."""

from collections.abc import Iterable
from heapq import nsmallest
from typing import Final

from sybline import limits
from sybline.state_machine.reads.vhost import VhostReads
from sybline.telemetry.exposition import Family, label_text, render_family
from sybline.telemetry.queue_metrics import queue_labels
from sybline.util.text import escape_controls

_OVERDUE_SERIES_MAX: Final = 100
_SCHEDULES: Final = Family("sybline_queue_schedules", "gauge", "Periodic jobs of the queue, if it has any.")
_OVERDUE: Final = Family(
    "sybline_schedule_overdue_seconds",
    "gauge",
    "How long ago a periodic job should have run, for the 100 that have become overdue last.",
)


def render_schedule_metrics(vhosts: Iterable[VhostReads], now_ms: int) -> str:
    """Return the metrics in the text format. `now_ms` is the log time."""
    counts, overdue = [], []
    for vhost in vhosts:
        wall_ms = vhost.wall_ms_at(now_ms)
        for queue, table in vhost.schedules().items():
            labels = queue_labels(queue, vhost.name)
            counts.append((labels, len(table)))
            overdue += [(late_ms, labels, name) for name, row in table.items() if (late_ms := row.overdue_ms(wall_ms))]
    samples = [
        (f"{labels},{label_text(schedule=escape_controls(name))}", late_ms // 1000)
        for late_ms, labels, name in nsmallest(_OVERDUE_SERIES_MAX, overdue)
    ]
    return render_family(_SCHEDULES, counts[: limits.QUEUE_METRIC_SERIES_MAX]) + render_family(_OVERDUE, samples)
