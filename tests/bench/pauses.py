"""The longest time for which one log entry holds a member's event loop, under the loads of `heavy_loads.py`."""

import gc
import time

from tests.bench.own_cluster import OwnCluster
from tests.support import heavy_loads
from tests.support.plain_log import PlainLog

RUNS = 3


def longest_entry(load: heavy_loads.Load, size: int) -> tuple[float, str]:
    """Return the CPU seconds of the longest entry, and the name of its command."""
    log, costs = PlainLog(), []
    step = load(log, size)

    def run(command, apply):
        began_s = time.thread_time()
        reply = apply()
        costs.append((time.thread_time() - began_s, type(command).__name__))
        return reply

    log.run = run
    gc.collect()
    gc.disable()  # A member rarely collects, and the garbage of building the state would count.
    try:
        heavy_loads.take_step(log, step)
    finally:
        gc.enable()
    return max(costs)


async def pauses(own: OwnCluster) -> None:
    """Print the median of each load."""
    size = round(heavy_loads.LARGEST * own.scale)
    own.report.say(f"## Longest pause: one log entry, in CPU time, with {size:,} queues, messages or bindings\n")
    own.report.table("load", "command", "ms")
    for load in (*heavy_loads.BOUNDED, *heavy_loads.PROPORTIONAL):
        seconds, command = sorted(longest_entry(load, size) for _ in range(RUNS))[RUNS // 2]
        own.report.row(load.__name__.replace("_", " "), command, f"{seconds * 1000:.0f}")
