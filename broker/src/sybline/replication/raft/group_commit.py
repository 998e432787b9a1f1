"""Group commit: decides whether pending proposals are flushed now, or linger for a larger batch.

The leader flushes a batch to its log, and a follower forwards it to the leader. Each batch costs CPU time on all
members, so larger batches make a busy member faster. On an idle member, lingering would only add latency.

Proposals therefore linger only if both conditions hold (ADR-0013):

- More proposals are likely to arrive: the last batch is not committed yet, or fewer proposals are pending than there
  were recent callers, each of which sends its next command after its reply.
- The event loop has been busy at least half of the time since the last flush or the last check of this condition.

The linger is also capped by CPU time used, which passes more slowly on a CPU-throttled member, so that such a member
still gets large batches. An urgent proposal ends the linger (ADR-0031).
"""

import math
from collections.abc import Callable
from typing import Final

from sybline import limits

# The expected batch size decays by this factor with each flush, because callers return in groups of all sizes.
EXPECTED_KEPT: Final = 0.9


class GroupCommit:
    """Counts the pending proposals of this member, and estimates how many more to expect."""

    __slots__ = (
        "_arrived_in_flight",
        "_check_s",
        "_checked_s",
        "_cpu_ends_s",
        "_cpu_s",
        "_ends_s",
        "_expected",
        "_last",
        "_work_s",
        "_worked_s",
        "is_lingering",
        "is_urgent",
        "wait_s",
        "waiting",
    )

    def __init__(self, wait_s: float, work_s: Callable[[], float], cpu_s: Callable[[], float] = lambda: 0.0) -> None:
        """`wait_s` is the longest linger time. `work_s` and `cpu_s` return the busy and CPU time of the event loop."""
        self.wait_s = wait_s
        self._work_s = work_s
        self._cpu_s = cpu_s
        self.is_lingering = False  # whether the pending proposals are lingering
        self.is_urgent = False  # whether one of them must not linger
        self.waiting = 0  # number of pending proposals
        self._ends_s = -math.inf  # when they are flushed at the latest
        self._cpu_ends_s = 0.0  # the same in CPU time
        self._checked_s = self._worked_s = 0.0  # time of the last check or flush, and `work_s` at that time
        self._check_s = 0.0  # when the next check is due
        self._expected = 0  # expected number of proposals in a batch
        self._last = 0  # size of the last batch
        self._arrived_in_flight = 0  # proposals that arrived while it was in flight, and so are from other callers

    @property
    def due_s(self) -> float:
        """Return when the next tick is needed, or inf if no proposals are lingering."""
        return min(self._ends_s, self._check_s) if self.is_lingering else math.inf

    def on_proposal(self, *, in_flight: int, is_urgent: bool = False) -> None:
        """Count a new proposal. `in_flight` is the number of commands in flight ahead of it."""
        self.waiting += 1
        if in_flight:
            self._arrived_in_flight += 1
        if is_urgent:
            self.end_linger()
        elif self.is_lingering and not self._expects_more_proposals(in_flight):
            self.is_lingering = False  # all expected callers have proposed

    def end_linger(self) -> None:
        """Stop lingering, so that any pending proposals are flushed without delay."""
        if self.waiting:
            self.is_lingering, self.is_urgent, self._ends_s = False, True, -math.inf

    def _expects_more_proposals(self, in_flight: int) -> bool:
        return in_flight > 0 or self.waiting < self._expected

    def should_linger(self, now_s: float, *, in_flight: int) -> bool:
        """Return whether the pending proposals should wait for more, instead of being flushed now."""
        self.is_lingering = self.waiting > 0 and now_s < self._ends_s and self._expects_more_proposals(in_flight)
        if self.is_lingering and now_s >= self._check_s:
            worked_s = self._work_s()
            is_busy = 2 * (worked_s - self._worked_s) >= now_s - self._checked_s
            cpu_s = self._cpu_s()
            self._cpu_ends_s = min(self._cpu_ends_s, cpu_s + limits.GROUP_COMMIT_CPU_S)
            self.is_lingering = is_busy and cpu_s < self._cpu_ends_s
            self._checked_s, self._worked_s, self._check_s = now_s, worked_s, now_s + limits.TIMER_S_MIN
        return self.is_lingering

    def clear_pending(self) -> None:
        """Record that no proposal is pending any more."""
        self.is_lingering = self.is_urgent = False
        self.waiting = 0

    def on_flush(self, commands: int, now_s: float, *, in_flight: int) -> None:
        """Record a flushed batch. `in_flight` is the number of earlier commands that have no reply yet."""
        callers = max(commands + in_flight, self._last + self._arrived_in_flight)
        self._expected = max(callers, int(self._expected * EXPECTED_KEPT))
        self._last, self._arrived_in_flight = commands, 0
        self._check_s, self._ends_s, self._cpu_ends_s = now_s, now_s + self.wait_s, math.inf
        if self._expected > 1:  # A lone caller never lingers, so it need not pay for these system calls.
            self._checked_s, self._worked_s = now_s, self._work_s()
            self._cpu_ends_s = self._cpu_s() + limits.GROUP_COMMIT_CPU_S
