"""Limits the time spent opening and closing connections per event loop iteration, or "turn" (ADR-0028).

When a member fails, all its clients reconnect to the others at once. Their handshakes and logins would block the loop
for seconds, and cause an election. So each accept, handshake or login is a "step" charged to a shared time budget, and
steps over the budget wait for a later turn.
"""

import asyncio
import time
from collections import OrderedDict, deque
from collections.abc import Callable
from functools import partial
from typing import Final
from weakref import WeakKeyDictionary

TURN_S: Final = 0.005
_BUSY_FACTOR_MAX: Final = 4  # Beside other work, the steps get as much time as that, up to this multiple of TURN_S.
STEPS_PER_TURN_MAX: Final = 32  # A step may wake a task, whose time cannot be measured here.
_SLICE_S: Final = 0.001  # Lanes take turns by time, so that cheap steps keep up with expensive ones.
_DELAY_MEMORY_S: Final = 10.0

Step = Callable[[], None]


class ConnectionWorkQueue:
    """A FIFO of one listener's deferred connection work ("steps"): accepts, handshakes and logins.

    Lanes run round-robin, so a burst on one port cannot starve another. The length is bounded: each connection has at
    most one pending step, and new connections are accepted only through the same FIFO.
    """

    def __init__(self) -> None:
        self._delay_s = self._delayed_at_s = 0.0

    @property
    def delay_s(self) -> float:
        """Return the longest recent queueing delay. Callers add it to client timeouts, since the server caused it."""
        return self._delay_s if time.perf_counter() - self._delayed_at_s < _DELAY_MEMORY_S else 0.0

    def record_delay(self, since_s: float) -> None:
        """Record the queueing delay of a step enqueued at `since_s`. Only `_LoopIterationBudget` calls this."""
        if (now_s := time.perf_counter()) - since_s > self.delay_s:
            self._delay_s, self._delayed_at_s = now_s - since_s, now_s

    def run(self, step: Step) -> None:
        """Run `step` now if this event loop iteration has time budget left, and otherwise in a later iteration."""
        loop = asyncio.get_running_loop()
        if (budget := _BUDGETS.get(loop)) is None:
            budget = _BUDGETS[loop] = _LoopIterationBudget()
        budget.run(self, step)

    async def wait_for_loop_budget(self) -> None:
        """Wait until an event loop iteration has time budget left. The caller's next work counts against it."""
        turn: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.run(partial(_wake, turn))
        await turn


# The later steps of a handshake, and logins. Behind all new arrivals, no client would finish before its timeout.
UNDER_WAY: Final = ConnectionWorkQueue()


def _wake(turn: "asyncio.Future[None]") -> None:
    if not turn.cancelled():
        turn.set_result(None)


class _LoopIterationBudget:
    """Runs the steps of all lanes on one event loop, within the time and step limits of each turn."""

    def __init__(self) -> None:
        self._spent_s = self._began_s = self._others_s = 0.0
        self._steps = 0
        # Each step has the time since which it waits. The lane whose turn is next comes first.
        self._waiting: OrderedDict[ConnectionWorkQueue, deque[tuple[float, Step]]] = OrderedDict()

    def run(self, lane: ConnectionWorkQueue, step: Step) -> None:
        if self._waiting or self._is_spent:
            self._waiting.setdefault(lane, deque()).append((time.perf_counter(), step))
        else:
            self._run_and_charge(step)

    @property
    def _is_spent(self) -> bool:
        allowed_s = min(max(TURN_S, self._others_s), _BUSY_FACTOR_MAX * TURN_S)
        return self._spent_s >= allowed_s or self._steps >= STEPS_PER_TURN_MAX

    def _run_and_charge(self, step: Step) -> None:
        began_s = time.perf_counter()
        if not self._steps:  # This precedes the step, so that the others still run if it raises.
            asyncio.get_running_loop().call_soon(self._begin_iteration)
            self._began_s = began_s
        self._steps += 1
        step()
        self._spent_s += time.perf_counter() - began_s

    def _begin_iteration(self) -> None:
        self._others_s = time.perf_counter() - self._began_s - self._spent_s
        self._spent_s, self._steps = 0.0, 0
        while self._waiting and not self._is_spent:
            self._run_queued_steps(*next(iter(self._waiting.items())))

    def _run_queued_steps(self, lane: ConnectionWorkQueue, steps: deque[tuple[float, Step]]) -> None:
        self._waiting.move_to_end(lane)
        until_s = self._spent_s + _SLICE_S
        while steps and self._spent_s < until_s and not self._is_spent:
            since_s, step = steps.popleft()
            if not steps:
                del self._waiting[lane]
            lane.record_delay(since_s)
            self._run_and_charge(step)


_BUDGETS: Final[WeakKeyDictionary[asyncio.AbstractEventLoop, _LoopIterationBudget]] = WeakKeyDictionary()
