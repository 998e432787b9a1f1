"""Admits publishes fairly across virtual hosts, so that a flood in one barely delays the others (V-9, ADR-0028).

A publish waits for everything that entered the log before it. So while another virtual host is active, each has only a
small window of publishes in flight on this member, and the rest waits in its own FIFO queue. No window applies while
only one virtual host is active.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple

from sybline import limits
from sybline.clock import Clock
from sybline.delivery.batcher import OnOutcome, Outcome
from sybline.errors import Overloaded, SyblineError
from sybline.state_machine.commands import Enqueue, EnqueueFrame
from sybline.state_machine.machine import StateMachine

WINDOW_BYTES: Final = 512 * limits.KIB  # A larger publish is in flight alone.
_MESSAGE_BYTES: Final = 2 * limits.KIB  # Handling a message takes about as long as replicating this much.
WINDOW_MESSAGES: Final = WINDOW_BYTES // _MESSAGE_BYTES
_READ_PAUSE_S: Final = 0.02  # While the window is full, input is parsed this rarely, because it may have acks too.
_SURVEY_S: Final = 0.5
_ACTIVE_S: Final = 10.0  # A virtual host counts as active for this long after a publish or an ack.
_STALL_S: Final = 1.0  # A line that does not move for this long is passed to the log, which enforces the deadlines.

Publish = Callable[[Enqueue, OnOutcome, float], None]


class _WaitingPublish(NamedTuple):
    command: Enqueue
    on_outcome: OnOutcome
    deadline_s: float
    size: int
    cost: int


class _AdmissionQueue:
    """The FIFO queue of one virtual host's waiting publishes."""

    def __init__(self, publish: Publish, waiting_bytes_max: int) -> None:
        self._publish = publish
        self._room = waiting_bytes_max
        self._waiting: deque[_WaitingPublish] = deque()
        self.in_flight = 0
        self.reads: deque[Callable[[], None]] = deque()
        self._next_read: asyncio.Handle | None = None
        self._has_moved = False
        self._timer: asyncio.TimerHandle | None = None

    def add(self, command: Enqueue, on_outcome: OnOutcome, deadline_s: float) -> None:
        size = len(command.bodies) + (sum(map(len, command.headers.sets)) if isinstance(command, EnqueueFrame) else 0)
        if self._waiting and size > self._room:
            asyncio.get_running_loop().call_soon(on_outcome, Overloaded("pending publishes of the virtual host"))
            return
        self._room -= size
        cost = size + _MESSAGE_BYTES * sum([run.count for run in command.runs])
        self._waiting.append(_WaitingPublish(command, on_outcome, deadline_s, size, cost))
        self.advance()

    def advance(self, *, has_window: bool = True) -> None:
        """Submit the waiting publishes that fit into the in-flight window, or all of them if no window applies."""
        while self._waiting:
            command, on_outcome, deadline_s, size, cost = self._waiting[0]
            if has_window and self.in_flight and self.in_flight + cost > WINDOW_BYTES:
                break
            self._waiting.popleft()
            self._room += size
            self.in_flight += cost
            self._publish(command, partial(self._on_outcome, cost, on_outcome), deadline_s)
        if self._waiting and self._timer is None:
            self._has_moved = False
            self._timer = asyncio.get_running_loop().call_later(_STALL_S, self._on_timer)

    def _on_outcome(self, cost: int, on_outcome: OnOutcome, outcome: Outcome) -> None:
        self.in_flight -= cost
        self._has_moved = True
        if self._waiting:
            self.advance(has_window=not isinstance(outcome, SyblineError))
        on_outcome(outcome)
        if self.reads and not self._waiting:
            self._schedule_read()

    def _on_timer(self) -> None:
        self._timer = None
        self.advance(has_window=self._has_moved)

    def add_read(self, read: Callable[[], None]) -> None:
        """Queue a callback that parses buffered socket input. One runs per virtual host and event loop iteration."""
        self.reads.append(read)
        if len(self.reads) == 1:
            self._schedule_read()

    def _schedule_read(self) -> None:
        if self._next_read is not None:
            self._next_read.cancel()
        delay_s = _READ_PAUSE_S if self._waiting else 0.0
        self._next_read = asyncio.get_running_loop().call_later(delay_s, self._run_next_read)

    def _run_next_read(self) -> None:
        self._next_read = None
        try:
            self.reads.popleft()()
        finally:
            if self.reads:
                self._schedule_read()


class VhostScheduler:
    """The admission queues of all virtual hosts."""

    def __init__(
        self, publish: Publish, machine: Callable[[], StateMachine], clock: Clock, waiting_bytes_max: int
    ) -> None:
        self._publish = publish
        self._machine = machine
        self._now_s = clock.monotonic_s
        self._waiting_bytes_max = waiting_bytes_max
        self._lines: dict[int, _AdmissionQueue] = {}
        self._traffic: dict[int, int] = {}
        self._active_until_s: dict[int, float] = {}
        self._survey_s = 0.0
        self.publish = publish  # With a single virtual host, no publish passes through this class.

    def detect_active_vhosts(self) -> None:
        """Detect the active virtual hosts from the replicated traffic counters, which cover all members.

        Frequent calls are cheap, because it checks at most once per _SURVEY_S.
        """
        if (now_s := self._now_s()) < self._survey_s:
            return
        self._survey_s = now_s + _SURVEY_S
        earlier, self._traffic = self._traffic, self._machine().traffic_by_vhost()
        active = {vhost: until_s for vhost, until_s in self._active_until_s.items() if until_s > now_s}
        changed = (vhost for vhost, count in self._traffic.items() if count != earlier.get(vhost, 0))
        self._active_until_s = active | dict.fromkeys(changed, now_s + _ACTIVE_S)
        self._lines = {vhost: line for vhost, line in self._lines.items() if line.in_flight or line.reads}
        self.publish = self._schedule_publish if self._active_until_s or self._lines else self._publish

    def has_other_active_vhost(self, vhost: int) -> bool:
        """Return whether another virtual host is active."""
        return len(self._active_until_s) > (vhost in self._active_until_s)

    def _schedule_publish(self, command: Enqueue, on_outcome: OnOutcome, deadline_s: float) -> None:
        if self.has_other_active_vhost(vhost := command.caller.vhost):
            self._queue_of(vhost).add(command, on_outcome, deadline_s)
            return
        if vhost in self._lines:
            self._lines.pop(vhost).advance(has_window=False)
        self._publish(command, on_outcome, deadline_s)

    def schedule_read(self, vhost: int, read: Callable[[], None]) -> None:
        """Queue `read`, which parses a slice of socket input, behind the virtual host's other deferred reads."""
        self._queue_of(vhost).add_read(read)

    def _queue_of(self, vhost: int) -> _AdmissionQueue:
        if (line := self._lines.get(vhost)) is None:
            line = self._lines[vhost] = _AdmissionQueue(self._publish, self._waiting_bytes_max)
        return line
