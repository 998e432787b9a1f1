"""The `timeout` argument of the client's calls, and a timer for many deadlines."""

import asyncio
import math
from collections.abc import Callable
from typing import Final

from sybline.client.connections.connection import CALL_S
from sybline.util.durations import to_seconds

_GAP_S: Final = 0.02  # The minimum interval between two firings, each of which visits all messages.
_LATE_S: Final = 1.0  # A timer that fires this late was held up by a blocked loop.
_CATCH_UP_S: Final = 1.0  # Such a timer is deferred once, by this long.


def check_timeout(timeout: object) -> float:
    """Return a timeout in seconds, or raise if it is neither a number of seconds nor a duration."""
    timeout = to_seconds(timeout)
    if isinstance(timeout, bool) or not isinstance(timeout, int | float):
        raise TypeError(f"timeout must be a number of seconds (math.inf for no limit), not {type(timeout).__name__}")
    if not timeout >= 0:  # also NaN
        raise ValueError(f"timeout must be 0 or more seconds, not {timeout}")
    return timeout


def effective_timeout_s(timeout: float | None, default: float) -> float:
    """Return the seconds a call may wait. A timeout of 0 means no retries, and maps to one attempt's timeout."""
    return (default if timeout is None else check_timeout(timeout)) or CALL_S


class DeadlineTimer:
    """One timer for the earliest of many deadlines."""

    def __init__(self, ring: Callable[[float], None]) -> None:
        """`ring` is called with the loop's time when the timer fires. It must call `set` for the next deadline."""
        self.at_s = math.inf
        self._ring = ring
        self._timer: asyncio.TimerHandle | None = None

    def set(self, at_s: float) -> None:
        """Reschedule the timer to this time on the loop's clock. `math.inf` disables it."""
        if self._timer is not None:
            self._timer.cancel()
        self.at_s, self._timer = at_s, None
        if at_s < math.inf:
            loop = asyncio.get_running_loop()
            self._timer = loop.call_at(max(at_s, loop.time() + _GAP_S), self._fire, True)

    def _fire(self, may_defer: bool) -> None:
        loop = asyncio.get_running_loop()
        if may_defer and loop.time() > self.at_s + _LATE_S:
            # The program has blocked the loop, so its messages had no chance to leave or to be confirmed.
            self._timer = loop.call_later(_CATCH_UP_S, self._fire, False)
        else:
            self._ring(max(loop.time(), self.at_s))
