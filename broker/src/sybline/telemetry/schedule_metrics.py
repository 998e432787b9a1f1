"""Metrics about periodic jobs. Only schedules in trouble have series of their own, so their number stays small."""

from collections.abc import Iterable
from heapq import nlargest, nsmallest
from typing import Final

from sybline import limits
from sybline.state_machine.reads.vhost import VhostReads
from sybline.telemetry.exposition import Family, label_text, render_family
from sybline.telemetry.queue_metrics import queue_labels
from sybline.util.text import escape_controls

_SERIES_MAX: Final = 100
_SCHEDULES: Final = Family("sybline_queue_schedules", "gauge", "Periodic jobs of the queue, if it has any.")
_OVERDUE: Final = Family(
    "sybline_schedule_overdue_seconds",
    "gauge",
    "How long ago a periodic job should have run, for the 100 that have become overdue last.",
)
_SKIPPING: Final = Family(
    "sybline_schedule_skipped_in_a_row",
    "gauge",
    "Occurrences that a periodic job has skipped since its last run, not for a pause, for the 100 with the most.",
)
_MISSED: Final = Family(
    "sybline_schedule_missed_seconds",
    "gauge",
    "How long ago a run was due that a periodic job has given up since its last one, for the 100 latest.",
)
_PAUSED: Final = Family(
    "sybline_schedule_paused", "gauge", "1 for a periodic job that is paused, for up to 100 of them."
)


def render_schedule_metrics(vhosts: Iterable[VhostReads], now_ms: int) -> str:
    """Return the metrics in the text format. `now_ms` is the log time."""
    counts, overdue, skipping, missed, paused = [], [], [], [], []
    for vhost in vhosts:
        wall_ms = vhost.wall_ms_at(now_ms)
        for queue, table in vhost.schedules().items():
            labels = queue_labels(queue, vhost.name)
            counts.append((labels, len(table)))
            for name, row in table.items():
                if late_ms := row.overdue_ms(wall_ms):
                    overdue.append((late_ms // 1000, labels, name))
                if row.paused:
                    paused.append((1, labels, name))
                if row.skipped_in_a_row:
                    skipping.append((row.skipped_in_a_row, labels, name))
                if row.missed_ms and not row.paused:
                    missed.append(((wall_ms - row.missed_ms) // 1000, labels, name))
    return (
        render_family(_SCHEDULES, counts[: limits.QUEUE_METRIC_SERIES_MAX])
        + _render(_PAUSED, paused[:_SERIES_MAX])
        + _render(_SKIPPING, nlargest(_SERIES_MAX, skipping))
        + _render(_MISSED, nsmallest(_SERIES_MAX, missed))
        + _render(_OVERDUE, nsmallest(_SERIES_MAX, overdue))
    )


def _render(family: Family, rows: Iterable[tuple[int, str, str]]) -> str:
    samples = [(f"{labels},{label_text(schedule=escape_controls(name))}", value) for value, labels, name in rows]
    return render_family(family, samples)
