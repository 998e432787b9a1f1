"""Coarse timers for call deadlines, which rarely expire. An asyncio timer per call would cost as much as the call."""

import asyncio
from collections.abc import Callable
from typing import Final

_SLOT_S: Final = 0.05


class CoarseTimers:
    """Groups callbacks into time slots that share one asyncio timer, so each may run up to _SLOT_S late."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._slots: dict[int, tuple[set[Callable[[], None]], asyncio.TimerHandle]] = {}

    def add(self, at_s: float, callback: Callable[[], None]) -> int:
        """Schedule a callback at `at_s` on the event loop's clock, and return its slot number."""
        number = int(at_s / _SLOT_S) + 1
        slot = self._slots.get(number)
        if slot is None:
            self._slots[number] = {callback}, self._loop.call_at(number * _SLOT_S, self._fire, number)
        else:
            slot[0].add(callback)
        return number

    def discard(self, number: int, callback: Callable[[], None]) -> None:
        """Cancel a callback, unless its slot has fired."""
        slot = self._slots.get(number)
        if slot is not None:
            callbacks, timer = slot
            callbacks.discard(callback)
            if not callbacks:
                timer.cancel()
                del self._slots[number]

    def _fire(self, number: int) -> None:
        for callback in self._slots.pop(number)[0]:
            callback()
