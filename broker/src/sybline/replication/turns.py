"""Schedules a member's work: at most once per iteration of the event loop, and when a timer is due.

One run handles all events of a loop iteration, so that their proposals share one log write (group commit).
"""

import asyncio
from collections.abc import Callable

from sybline import limits
from sybline.clock import Clock
from sybline.util.fail_stop import ExitOnError

EARLIER_S = 0.001  # a timer is rescheduled only if it would fire this much too late


class IterationScheduler:
    """Calls `run`, which is `Engine.run_iteration`, after each `wake`, and at the time that the last run returned."""

    def __init__(self, *, clock: Clock, edge: ExitOnError, run: Callable[[float], float]) -> None:
        self._loop = asyncio.get_running_loop()
        self._clock = clock
        self._edge = edge
        self._run = run
        self._soon: asyncio.Handle | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._timer_s = float("inf")
        self._stopped = False
        self.is_on = False  # a run is in progress

    def wake(self) -> None:
        """Schedule a run with `call_soon`, unless one is already scheduled."""
        if self._soon is None and not self._stopped:
            self._soon = self._loop.call_soon(self._run_iteration)

    def stop(self) -> None:
        """Cancel all scheduled runs."""
        self._stopped = True
        for handle in (self._soon, self._timer):
            if handle is not None:
                handle.cancel()

    def _on_timer(self) -> None:
        self._timer = None
        self._timer_s = float("inf")
        self._run_iteration()

    def _run_iteration(self) -> None:
        self._soon = None
        if self._stopped or self._edge.is_broken:
            return
        with self._edge:
            now_s = self._clock.monotonic_s()
            self.is_on = True
            next_s = self._run(now_s)
            self.is_on = False
            self._set_timer(now_s, next_s)

    def _set_timer(self, now_s: float, at_s: float) -> None:
        if at_s > self._timer_s - EARLIER_S:
            return  # the timer fires early enough, and an extra run is harmless
        if self._timer is not None:
            self._timer.cancel()
        self._timer_s = at_s
        # A shorter delay would be rounded to 0, and the timer would spin until the time has come.
        wait_s = max(limits.TIMER_S_MIN, at_s - now_s) if at_s > now_s else 0.0
        self._timer = self._loop.call_later(wait_s, self._on_timer)
