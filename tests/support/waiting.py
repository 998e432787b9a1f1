"""Waiting for conditions with a deadline, in place of sleeps."""

import asyncio
import time
from collections.abc import Awaitable, Callable

from sybline.clock import SystemClock

POLL_S = 0.02
HANG_S = 120.0  # no test judges speed: whatever takes longer hangs, also on a busy machine


def wall_clock_s() -> float:
    """Return the wall clock, to the millisecond, as members read it."""
    return SystemClock().wall_ms() / 1_000


class WaitTimedOut(AssertionError):
    """The condition did not come true in time."""


async def wait_until[T](
    condition: Callable[[], Awaitable[T | None]], *, what: str, deadline_s: float = HANG_S, poll_s: float = POLL_S
) -> T:
    """Return the first true result of `condition`, asked every `poll_s` seconds.

    Raises:
        WaitTimedOut: after `deadline_s` seconds, naming `what` and the last result.
    """
    end = time.monotonic() + deadline_s
    while True:
        result = await condition()
        if result:
            return result
        if time.monotonic() >= end:
            raise WaitTimedOut(f"not within {deadline_s:g} s: {what} (last: {result!r})")
        await asyncio.sleep(poll_s)


async def wait_for[T](
    condition: Callable[[], T | None], *, what: str, deadline_s: float = HANG_S, poll_s: float = POLL_S
) -> T:
    """Like `wait_until`, for a condition that needs no waiting itself."""

    async def asked() -> T | None:
        return condition()

    return await wait_until(asked, what=what, deadline_s=deadline_s, poll_s=poll_s)
