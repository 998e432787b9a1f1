"""The reconcile queue: no cluster is reconciled twice at once, and an error of one does not hold up the others."""

import asyncio
import threading
from collections import Counter
from collections.abc import AsyncIterator, Callable

import pytest

from sybline_operator import limits
from sybline_operator.cluster.kubernetes_api import ApiError
from sybline_operator.metrics import Metrics
from sybline_operator.process.reconcile_queue import ReconcileQueue
from tests.support.waiting import HANG_S


class Seen:
    """A fake reconciler that counts its calls and can block or fail."""

    def __init__(self) -> None:
        self.metrics = Metrics()
        self.count: Counter[str] = Counter()
        self.under_way: Counter[str] = Counter()
        self.most_at_once = 0
        self.twice_at_once = False
        self.may_end = threading.Event()
        self.may_end.set()
        self.errors: dict[str, list[Exception]] = {}
        self.gone: set[str] = set()
        self._lock = threading.Lock()

    def reconcile(self, _: str, name: str) -> float | None:
        with self._lock:
            self.count[name] += 1
            self.under_way[name] += 1
            self.most_at_once = max(self.most_at_once, self.under_way.total())
            self.twice_at_once |= self.under_way[name] > 1
        try:
            assert self.may_end.wait(HANG_S)
            if self.errors.get(name):
                raise self.errors[name].pop(0)
            return None if name in self.gone else 60.0
        finally:
            with self._lock:
                self.under_way[name] -= 1

    def outcome(self, name: str) -> float:
        value = self.metrics.registry.get_sample_value("sybline_operator_looks_total", {"outcome": name})
        return value or 0.0


@pytest.fixture
def seen() -> Seen:
    return Seen()


@pytest.fixture
async def queue(seen: Seen) -> AsyncIterator[ReconcileQueue]:
    queue = ReconcileQueue(seen.reconcile, seen.metrics, at_once=2, backoff_s=0.01)
    yield queue
    seen.may_end.set()
    await queue.stop()


async def until(condition: Callable[[], bool]) -> None:
    async with asyncio.timeout(HANG_S):
        while not condition():
            await asyncio.sleep(0.001)


async def test_changes_during_a_reconcile_trigger_exactly_one_more(seen: Seen, queue: ReconcileQueue) -> None:
    seen.may_end.clear()
    queue.add("here", "orders")
    await until(lambda: seen.under_way["orders"] == 1)
    for _ in range(5):
        queue.add("here", "orders")
    seen.may_end.set()
    await until(lambda: seen.count["orders"] == 2)
    assert not seen.twice_at_once
    await until(lambda: seen.outcome("ended") == 2)


async def test_concurrent_reconciles_are_bounded(seen: Seen, queue: ReconcileQueue) -> None:
    seen.may_end.clear()
    for number in range(7):
        queue.add("here", f"c{number}")
    await until(lambda: seen.under_way.total() == 2)
    seen.may_end.set()
    await until(lambda: len(seen.count) == 7)
    assert seen.most_at_once == 2


@pytest.mark.parametrize(
    ("error", "outcome"),
    [(ApiError("get", 0, "refused"), "unanswered"), (KeyError("metadata"), "crashed"), (AssertionError(), "crashed")],
)
async def test_failed_reconcile_is_counted_and_retried(
    seen: Seen, queue: ReconcileQueue, error: Exception, outcome: str
) -> None:
    seen.errors["orders"] = [error, error]
    queue.add("here", "orders")
    await until(lambda: seen.outcome("ended") == 1)
    assert seen.outcome(outcome) == 2


async def test_a_cluster_whose_reconciles_fail_does_not_block_the_others(seen: Seen, queue: ReconcileQueue) -> None:
    seen.errors["broken"] = [KeyError("x")] * 10_000
    queue.add("here", "broken")
    queue.add("here", "orders")
    await until(lambda: seen.count["orders"] == 1 and seen.count["broken"] > 2)


async def test_deleted_resource_is_not_reconciled_again(seen: Seen, queue: ReconcileQueue) -> None:
    seen.may_end.clear()
    queue.add("here", "orders")
    await until(lambda: seen.under_way["orders"] == 1)
    queue.remove("here", "orders")
    seen.may_end.set()
    await until(lambda: not queue.ages_s())
    assert seen.count["orders"] == 1


async def test_recreated_resource_is_reconciled_but_never_concurrently(seen: Seen, queue: ReconcileQueue) -> None:
    seen.may_end.clear()
    queue.add("here", "orders")
    await until(lambda: seen.under_way["orders"] == 1)
    queue.remove("here", "orders")
    queue.add("here", "orders")
    seen.may_end.set()
    await until(lambda: seen.count["orders"] == 2)
    assert not seen.twice_at_once


async def test_nonexistent_cluster_leaves_the_reconcile_queue_until_it_is_added_again(
    seen: Seen, queue: ReconcileQueue
) -> None:
    seen.gone.add("ghost")
    queue.add("here", "ghost")
    await until(lambda: seen.count["ghost"] == 1 and not queue.ages_s())
    seen.gone.clear()
    queue.add("here", "ghost")
    await until(lambda: seen.count["ghost"] == 2)
    assert ("here", "ghost") in queue.ages_s()


async def test_time_since_the_last_successful_reconcile_is_zero_for_an_empty_queue(queue: ReconcileQueue) -> None:
    assert queue.age_s() == 0.0


async def test_stop_waits_for_the_in_flight_reconcile_and_starts_no_new_one(seen: Seen, queue: ReconcileQueue) -> None:
    seen.may_end.clear()
    queue.add("here", "one")
    await until(lambda: seen.under_way["one"] == 1)
    stopping = asyncio.create_task(queue.stop())
    queue.add("here", "one")
    await asyncio.sleep(0)
    assert not stopping.done()
    seen.may_end.set()
    await asyncio.wait_for(stopping, HANG_S)
    assert seen.count == {"one": 1}
    assert seen.under_way.total() == 0


async def test_periodic_listing_finds_a_cluster_missed_by_the_watches(
    seen: Seen, queue: ReconcileQueue, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "RECONCILE_IDLE_S", 0.01)
    queue.add("here", "orders")
    await until(lambda: seen.count["orders"] == 1)
    queue.start_discovery(lambda: [("here", "orders"), ("here", "silent")])
    await until(lambda: seen.count["silent"] == 1)
    assert seen.count["orders"] == 1, "whose turn comes by itself"
