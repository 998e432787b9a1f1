"""Decides when the commands that wait at a member go on: at once, or in one piece with those that follow.

A leader appends a piece to the log, and another member sends it to the leader. Each piece costs processor time at all
members, so larger pieces make a busy member faster. At a member that rests, waiting would only cost time.

So commands wait only if both of these hold (ADR-0013):
- Company is to be expected. Fewer commands have come than there were callers lately, and each caller sends its next
  command after its answer. At a leader it is also enough that the last piece is not committed.
- The event loop has worked at least as long as it has rested: since the last piece left, and then from each look to
  the next.
"""

import math
from collections.abc import Callable
from typing import Final

from sybline import limits

# So much of the expected number is kept from one piece to the next, because callers come back in groups of all sizes.
EXPECTED_KEPT: Final = 0.9


class Gathering:
    """The commands that wait at this member, and how many are expected."""

    __slots__ = (
        "_came_beside",
        "_ends_s",
        "_expected",
        "_last",
        "_look_s",
        "_looked_s",
        "_work_s",
        "_worked_s",
        "is_on",
        "wait_s",
        "waiting",
    )

    def __init__(self, wait_s: float, work_s: Callable[[], float]) -> None:
        """`wait_s`: the longest wait. `work_s` returns how long the thread of the event loop has had work."""
        self.wait_s = wait_s
        self._work_s = work_s
        self.is_on = False  # the commands that wait go on later, with those that come until then
        self.waiting = 0  # commands
        self._ends_s = -math.inf  # when they go on in any case
        self._looked_s = self._worked_s = 0.0  # the time of the last look or piece, and `work_s` then
        self._look_s = 0.0  # when the next look is due
        self._expected = 0  # commands
        self._last = 0  # commands of the last piece
        self._came_beside = 0  # commands that came while it was under way, so they are of other callers

    @property
    def due_s(self) -> float:
        """Return when the next tick is needed; inf: commands do not gather."""
        return min(self._ends_s, self._look_s) if self.is_on else math.inf

    def came(self, *, under_way: int) -> None:
        """Count a command. `under_way`: how many commands it has to wait for."""
        self.waiting += 1
        if under_way:
            self._came_beside += 1
        if not self._expects_company(under_way):
            self.is_on = False  # all are back

    def _expects_company(self, under_way: int) -> bool:
        return under_way > 0 or self.waiting < self._expected

    def goes_on(self, now_s: float, *, under_way: int) -> bool:
        """Return whether the waiting commands gather on."""
        self.is_on = self.waiting > 0 and now_s < self._ends_s and self._expects_company(under_way)
        if self.is_on and now_s >= self._look_s:
            worked_s = self._work_s()
            self.is_on = 2 * (worked_s - self._worked_s) >= now_s - self._looked_s
            self._looked_s, self._worked_s, self._look_s = now_s, worked_s, now_s + limits.TIMER_S_MIN
        return self.is_on

    def end(self) -> None:
        """Note that no command waits any more."""
        self.is_on = False
        self.waiting = 0

    def left(self, commands: int, now_s: float, *, under_way: int) -> None:
        """Note a piece that went on. `under_way`: how many commands left before it and have no answer."""
        callers = max(commands + under_way, self._last + self._came_beside)
        self._expected = max(callers, int(self._expected * EXPECTED_KEPT))
        self._last, self._came_beside = commands, 0
        self._looked_s, self._worked_s, self._look_s = now_s, self._work_s(), now_s
        self._ends_s = now_s + self.wait_s
