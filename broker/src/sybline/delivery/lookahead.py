"""The jobs that a member leases ahead for a worker, so that a free slot does not wait for a commit (T-19, ADR-0082).

They stay on the member until the worker has credit. So the worker never holds a job that it cannot start.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from typing import Final

from msgspec import structs

from sybline import limits
from sybline.clock import Clock
from sybline.state_machine.replies import Delivery

LEASE_BYTES: Final = 256 * limits.KIB
HOLD_S: Final = 0.05  # A job that has found no slot by then returns to its queue.
PERIOD_S: Final = 0.05  # A worker gets two jobs ahead for every three that it has ended in such a period.
_MESSAGES_MAX: Final = 200


class Lookahead:
    """The leased and unsent messages of one consumer, and the pace that decides their number."""

    def __init__(self, clock: Clock, on_overdue: Callable[[], None]) -> None:
        self._clock, self._on_overdue = clock, on_overdue
        self._held: deque[tuple[Delivery, float]] = deque()  # With the time at which each is overdue.
        self._timer: asyncio.TimerHandle | None = None
        self._period = 0
        self._ended = (0, 0, 0)  # In that period, and in the two before it.
        self.messages = 0
        self.requested = 0  # By the one lease command in flight.

    @property
    def is_used(self) -> bool:
        """Whether another lease would overtake one of these."""
        return bool(self.messages or self.requested)

    def note_ended(self, messages: int) -> None:
        current, *earlier = self._advance()
        self._ended = (current + messages, earlier[0], earlier[1])

    def count_wanted(self) -> int:
        """Return how many more to lease. It takes two whole periods, because long jobs may end in a burst."""
        target = min(min(self._advance()[1:]) * 2 // 3, _MESSAGES_MAX)
        return target - self.messages if 3 * self.messages <= target and not self.requested else 0

    def _advance(self) -> tuple[int, int, int]:
        if passed := (period := int(self._clock.monotonic_s() / PERIOD_S)) - self._period:
            latest, before, _ = self._ended
            self._period, self._ended = period, (0, latest, before) if passed == 1 else (0, 0, 0)
        return self._ended

    def add(self, deliveries: Sequence[Delivery]) -> None:
        overdue_s = self._clock.monotonic_s() + HOLD_S
        self._held += [(each, overdue_s) for each in deliveries]
        self.messages += sum([each.count for each in deliveries])
        self._timer = self._timer or asyncio.get_running_loop().call_later(HOLD_S, self._check_age)

    def take(self, messages: int) -> list[Delivery]:
        """Remove and return the first ones."""
        taken = []
        self.messages -= messages
        while messages:
            first, overdue_s = self._held.popleft()
            if (left := first.count - messages) > 0:
                rest = structs.replace(first, position=first.position + messages, count=left)
                self._held.appendleft((rest, overdue_s))
                first = structs.replace(first, count=messages)
            taken.append(first)
            messages -= first.count
        return taken

    def _check_age(self) -> None:
        self._timer = None
        if not self._held:
            return
        # The messages of a lease in flight are later ones, so they must return together with these.
        if (left_s := self._held[0][1] - self._clock.monotonic_s()) > 0 or self.requested:
            self._timer = asyncio.get_running_loop().call_later(max(left_s, HOLD_S / 10), self._check_age)
        else:
            self._ended = (0, 0, 0)  # Otherwise it would take the same jobs again.
            self._on_overdue()
