"""The returns of unknown jobs, in a model of one queue and one worker."""

import math
from collections import Counter
from heapq import heappop, heappush
from types import SimpleNamespace

import pytest

from sybline.jobs.pacing import CopyPacer
from sybline.jobs.unknown_jobs import headers_of_copy


def run_until_all_fail(
    jobs: int, copy_s: float, *, spreads: bool = True, until_s: float = math.inf
) -> list[tuple[float, float]]:
    """Return when each copy was due, and when the worker got it. A delivery takes as long as a copy."""
    clock = SimpleNamespace(now_s=0.0)
    pacer = CopyPacer(lambda: clock.now_s, spreads=spreads)
    queue, deliveries = [(0.0, number, {}) for number in range(jobs)], []

    def publish(headers) -> None:
        clock.now_s += copy_s
        heappush(queue, (clock.now_s + headers["x-delay"] / 1000, jobs + len(deliveries), headers))

    while queue and clock.now_s < until_s:
        due_s, _, headers = heappop(queue)
        clock.now_s = max(clock.now_s, due_s) + copy_s
        deliveries.append((due_s, clock.now_s))
        if (copied := headers_of_copy(headers, "")) is not None:
            pacer.send(copied, publish, lambda: sum(each[0] <= clock.now_s for each in queue))
    return deliveries


@pytest.mark.slow
def test_ten_thousand_jobs_form_no_backlog_of_a_second_once_they_were_seen() -> None:
    deliveries = run_until_all_fail(10_000, 0.01)
    seen_s = deliveries[9_999][1]
    assert max(got_s - max(due_s, seen_s) for due_s, got_s in deliveries) < 1


@pytest.mark.slow
def test_flood_returns_evenly_within_the_minute_and_leaves_the_worker_time() -> None:
    deliveries = run_until_all_fail(10_000, 0.0015, spreads=False, until_s=160)
    seen_s, returns = deliveries[9_999][1], deliveries[10_000:]
    assert max(got_s - max(due_s, seen_s) for due_s, got_s in returns) < 1
    assert max(Counter(int(due_s) for due_s, _ in returns).values()) < 250  # Even is 167, and the worker manages 333.


def test_single_job_keeps_its_doubling_delays() -> None:
    assert [due_s for due_s, _ in run_until_all_fail(1, 0)][:8] == [0, 1, 3, 7, 15, 31, 63, 123]


def test_ten_jobs_a_second_keep_their_delay_beside_a_backlog_of_known_ones() -> None:
    clock = SimpleNamespace(now_s=0.0)
    pacer = CopyPacer(lambda: clock.now_s)
    for _ in range(100):
        clock.now_s += 0.1
        assert pacer.send(headers_of_copy({}, ""), lambda _: None, lambda: 20_000) == 1


def test_no_delay_exceeds_a_minute_without_the_option() -> None:
    pacer = CopyPacer(lambda: 0.0)
    assert max(pacer.send(headers_of_copy({}, ""), lambda _: None, lambda: 0) for _ in range(7_000)) == 60
