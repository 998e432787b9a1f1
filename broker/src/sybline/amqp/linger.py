"""Lets the jobs of a long batch share commits (ADR-0059).

A framework takes about as long to build a job as the cluster takes to commit one, so each would get its own commit.
"""

import asyncio
from collections.abc import Callable
from typing import Final

_PIPELINED_MIN: Final = 32  # The last linger of a batch is in vain, which a shorter batch would notice.
_WAITING_MAX: Final = 16
_PAUSE_S: Final = 0.004


class PipelineLinger:
    """Delays the next proposal of a connection while its client keeps sending without waiting for confirms."""

    __slots__ = ("_pipelined", "_timer")

    def __init__(self) -> None:
        self._pipelined = 0  # Since a pause last ended a linger.
        self._timer: asyncio.TimerHandle | None = None

    def on_pipelined(self) -> None:
        """Count a job that has arrived before the confirm of an earlier message."""
        self._pipelined += 1

    def should_linger(self, waiting: int, flush: Callable[[], None]) -> bool:
        """Return whether the waiting messages should wait for more. If so, a timer calls `flush` again.

        Only the timer keeps `flush`, so that a closed connection is freed without the garbage collector.
        """
        if self._pipelined < _PIPELINED_MIN or waiting >= _WAITING_MAX:
            return False
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(_PAUSE_S, self._check_for_pause, self._pipelined, flush)
        return True

    def _check_for_pause(self, pipelined_before: int, flush: Callable[[], None]) -> None:
        self._timer = None
        if self._pipelined == pipelined_before:
            self._pipelined = 0
        flush()
