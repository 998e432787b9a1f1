"""The memory of a backlog, as docs/sizing.md states it."""

import gc
import tracemalloc
from collections.abc import Callable

import pytest
from msgspec.structs import replace

from sybline.state_machine.commands import DeclareQueue, DeliveryOptions
from sybline.state_machine.declared.stored_options import QueueFeatures
from tests.support.plain_log import PlainLog
from tests.support.replicas import frame

pytestmark = pytest.mark.slow

BATCHES = 2_000
TOLERANCE = 1.25


def measure_batch(sizes: list[int], options: Callable[[int], DeliveryOptions] | None = None) -> float:
    """Return the bytes that one more waiting batch takes."""
    log = PlainLog()
    log.apply(DeclareQueue(log.root, "q", "q", 10**6, -1, False, features=QueueFeatures(max_priority=9)))
    batch = frame(log.root, *(("q", bytes(size)) for size in sizes))
    log.apply(batch)  # The first one fills caches.
    tracemalloc.start()
    try:
        for number in range(BATCHES):
            log.now_ms += 1
            log.apply(replace(batch, delivery_options=(options(number),)) if options else batch)
        gc.collect()
        own = tracemalloc.take_snapshot().filter_traces([tracemalloc.Filter(True, "*/state_machine/*")])
        return sum(each.size for each in own.traces) / BATCHES
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize(("sizes", "stated"), [([1_024] * 20, 20), (list(range(1_000, 1_020)), 120 + 4 * 20)])
def test_memory_per_queued_batch_stays_within_the_documented_size(sizes: list[int], stated: int) -> None:
    assert 0 < measure_batch(sizes) <= stated * TOLERANCE


@pytest.mark.parametrize(
    ("options", "stated"),
    [
        pytest.param(lambda n: DeliveryOptions(delay_ms=10**6 + n), 30, id="delay"),
        pytest.param(lambda n: DeliveryOptions(ttl_ms=10**6 + n), 22, id="ttl"),
        pytest.param(lambda n: DeliveryOptions(priority=1 + n % 9), 40, id="priority"),
        pytest.param(lambda n: DeliveryOptions(group=str(n % 9)), 80, id="group"),
        pytest.param(lambda n: DeliveryOptions(group=str(n)), 250, id="own group"),
    ],
)
def test_memory_per_publish_option_matches_the_manual(options: Callable[[int], DeliveryOptions], stated: int) -> None:
    assert measure_batch([1_024], options) <= (20 + stated) * TOLERANCE
