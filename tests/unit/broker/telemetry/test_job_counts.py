"""The figures of a job name cover the last hour, in little memory."""

import tracemalloc

from msgspec import msgpack

from sybline.telemetry import job_counts
from sybline.telemetry.job_counts import ACKED, RUN, WAIT, JobCounts, Minute, observe, read_histogram

FIRST = 30_000_000  # A minute of 2027.


def run_every_minute(counts: JobCounts, minutes: int) -> None:
    for minute in range(FIRST, FIRST + minutes):
        counts.totals[ACKED] += 2
        for duration_ms in (20, 400):
            observe(counts.totals, WAIT, duration_ms)
            observe(counts.totals, RUN, duration_ms)
        counts.end_minute(minute, minute + 1)


def test_minutes_leave_the_figures_after_an_hour() -> None:
    run_every_minute(counts := JobCounts(), 100)
    totals, minutes = counts.last_hour(FIRST + 100)
    assert (totals[ACKED], sum(read_histogram(totals, RUN)[1])) == (120, 60 * 420)
    assert [Minute(*msgpack.decode(each)) for each in minutes] == [
        Minute(FIRST + at, acked=2, republished=0, requeued=0, failed=0, runs=2, run_ms=420) for at in range(40, 100)
    ]
    counts.end_minute(FIRST + 100, FIRST + 200)
    assert counts.is_idle


def test_an_hour_of_a_job_name_takes_at_most_12_kib() -> None:
    tracemalloc.start()
    try:
        run_every_minute(counts := JobCounts(), 100)
        own = tracemalloc.Filter(inclusive=True, filename_pattern=job_counts.__file__)  # Other threads allocate too.
        traces = tracemalloc.take_snapshot().filter_traces([own]).traces
    finally:
        tracemalloc.stop()
    assert not counts.is_idle
    assert 0 < sum(each.size for each in traces) <= 12 * 1024
