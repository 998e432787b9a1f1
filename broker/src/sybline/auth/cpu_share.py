"""Runs password hashing at normal priority within a CPU budget, and at low priority beyond it.

If hashing always had low priority, logins would time out on a busy machine. If it always had normal priority, a flood
of logins would delay publish confirms.
"""

import os
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from sybline.clock import Clock, SystemClock
from sybline.util.operating_system import IS_LINUX

SHARE: Final = 0.2  # Of one core.
BURST_S: Final = 1.0  # Of CPU time, which is a few hashes.
_LOW_PRIORITY: Final = 10  # Added to the niceness.


class CpuShare:
    """A token bucket of CPU time. It is thread-safe."""

    def __init__(self, clock: Clock | None = None, cpu_s: Callable[[], float] = time.thread_time) -> None:
        self._now_s, self._cpu_s = (clock or SystemClock()).monotonic_s, cpu_s
        self._lock = threading.Lock()
        self._paid_until_s = self._now_s()  # When the share will have covered the work so far.

    def run[T](self, work: Callable[[], T]) -> T:
        """Call `work` and return its result. On Linux it runs at low priority once the CPU budget is spent."""
        if IS_LINUX and self._paid_until_s - self._now_s() >= BURST_S / SHARE:
            # Only Linux can renice a single thread, and that cannot get its priority back.
            with ThreadPoolExecutor(1, "password-hash", os.nice, (_LOW_PRIORITY,)) as thread:
                return thread.submit(work).result()
        began_s = self._cpu_s()
        try:
            return work()
        finally:
            with self._lock:
                self._paid_until_s = max(self._paid_until_s, self._now_s()) + (self._cpu_s() - began_s) / SHARE
