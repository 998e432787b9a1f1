"""Metrics for each job name. A member reports only the jobs that it has delivered, so queries add up all members."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final, TypeAlias

from sybline import limits
from sybline.state_machine.reads.statistics import QueueStats
from sybline.state_machine.vhosts.names import QueueKey, name_of, vhost_of
from sybline.telemetry import job_counts
from sybline.telemetry.exposition import DurationHistogram, Family, label_text, render_family, render_histograms
from sybline.telemetry.job_counts import JobCounts
from sybline.telemetry.member_metrics import StateMachineView
from sybline.telemetry.queue_metrics import queue_labels

CountedJob: TypeAlias = tuple[QueueKey, str | None, JobCounts]  # The name is None for all names beyond the limit.
OTHERS: Final = "(others)"
_BOUNDS_S: Final = tuple(each / 1000 for each in job_counts.BOUNDS_MS)
_OUTCOMES: Final = {
    "acked": job_counts.ACKED,
    "requeued": job_counts.REQUEUED,
    "failed": job_counts.FAILED,
    "unknown": job_counts.UNKNOWN,
}
_RUNS: Final = Family(
    "sybline_job_runs_total",
    "counter",
    "Deliveries of a job by this member that have ended, by outcome: acked, requeued, failed or unknown.",
)
_REPUBLISHED: Final = Family(
    "sybline_job_retries_published_total",
    "counter",
    "Retries that a framework has published through this member. Each also acks a run that did not succeed.",
)
_CANCELLED: Final = Family("sybline_jobs_cancelled_total", "counter", "Jobs that were cancelled through this member.")
_WAIT: Final = Family("sybline_job_wait_seconds", "histogram", "Time from when a job was due to its first delivery.")
_RUN: Final = Family("sybline_job_run_seconds", "histogram", "Time from the delivery of a job to its ack or nack.")
_HISTORY: Final = Family("sybline_job_history_bytes", "gauge", "Size of the queue's job history, if it has one.")


def render_history_metrics(machine: StateMachineView, queues: Iterable[QueueStats], vhosts: Mapping[int, str]) -> str:
    """Return the sizes of job histories in the text format. All members report the same."""
    samples = [
        (queue_labels(each.name, vhosts[each.vhost]), history.size_bytes)
        for each in queues
        if each.options.job_history_ms and each.vhost in vhosts and (history := machine.job_history(each.key))
    ]
    return render_family(_HISTORY, samples[: limits.QUEUE_METRIC_SERIES_MAX])


def render_job_metrics(jobs: Iterable[CountedJob], vhosts: Mapping[int, str]) -> str:
    """Return the metrics in the text format, or "" if no job is counted."""
    rows = [
        (f"{queue_labels(name_of(queue), vhosts[vhost_of(queue)])},{_label_of(name)}", counts.totals)
        for queue, name, counts in jobs
        if vhost_of(queue) in vhosts
    ]
    if not rows:
        return ""
    runs = ((f'{labels},outcome="{name}"', totals[at]) for labels, totals in rows for name, at in _OUTCOMES.items())
    return "".join(
        (
            render_family(_RUNS, runs),
            render_family(_REPUBLISHED, ((labels, totals[job_counts.REPUBLISHED]) for labels, totals in rows)),
            render_family(_CANCELLED, ((labels, totals[job_counts.CANCELLED]) for labels, totals in rows)),
            render_histograms(_WAIT, ((labels, _histogram(totals, job_counts.WAIT)) for labels, totals in rows)),
            render_histograms(_RUN, ((labels, _histogram(totals, job_counts.RUN)) for labels, totals in rows)),
        )
    )


def _label_of(name: str | None) -> str:
    """Prometheus itself sets the label `job`."""
    return label_text(job_name=OTHERS if name is None else name)


def _histogram(totals: Sequence[int], at: int) -> DurationHistogram:
    counts, sums_ms = job_counts.read_histogram(totals, at)
    return DurationHistogram(_BOUNDS_S, counts, sum(sums_ms) / 1000)
