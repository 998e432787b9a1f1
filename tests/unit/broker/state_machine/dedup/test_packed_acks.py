"""Remembered acks take little memory (G-4). The logs of earlier releases pin their order and their checkpoints."""

import tracemalloc

from sybline import limits
from sybline.state_machine.dedup.retries import RecentOutcomes


def test_scattered_acks_take_at_most_60_bytes_each_until_they_expire():
    count = 5_000
    tracemalloc.start()
    try:
        acks = RecentOutcomes()
        for number in range(count):
            acks.remember(b"consumer", number % 3, [(number << 20, 1)], number)
        full, _ = tracemalloc.get_traced_memory()
        acks.expire(2 * limits.RETRY_WINDOW_MS, 1)
        empty, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert full <= 60 * count
    assert (empty < full / 20, acks.cost) == (True, 0)
