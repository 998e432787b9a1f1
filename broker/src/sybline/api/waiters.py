"""Manages long-lived calls: streams, and long-polling fetches.

`LongCalls` limits their number and ends them at shutdown, so that clients move to another member without an error.
`ReadyQueues` wakes waiting consumers when messages become ready, whether through a publish, a nack or an expired lease.
After entries are applied, it checks only the queues that have waiters, never individual messages. If that takes long,
because consumers wait on thousands of queues, it checks less often.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Final

from sybline import limits
from sybline.api.consumers import ConsumerDirectory
from sybline.api.context import ApiContext
from sybline.api.errors import call_error
from sybline.api.piggyback import PiggybackedAcks, PiggybackedLeases
from sybline.clock import Clock
from sybline.state_machine.machine import StateMachine

_RETRY_AFTER_S: Final = 1.0


class LongCalls:
    """The open streams and long polls of this member."""

    def __init__(self, parts: ApiContext) -> None:
        self.ready = ReadyQueues(parts.machine, parts.clock)
        self.consumers = ConsumerDirectory(parts)
        self._consume_streams = 0
        parts.log.on_applied(self.ready.wake_consumers, is_awaited=self._awaits_messages)
        self.early = PiggybackedLeases(parts.machine)
        parts.log.add_piggyback_source(self.early)
        self.acks = PiggybackedAcks(parts.log)
        parts.log.add_piggyback_source(self.acks)
        self._endings: set[asyncio.Event] = set()  # One for each open call.
        self._open = Counter[str]()  # The number of open calls per user.
        self.has_ended = False  # Whether this member is shutting down.

    @contextmanager
    def opened(self, user: str) -> Iterator[asyncio.Event]:
        """Track a call for the duration of the block. The event is set when the call must end.

        Raises:
            CallError: this member or this user has too many open calls.
        """
        if self._open[user] >= limits.LONG_CALLS_PER_USER_MAX or len(self._endings) >= limits.LONG_CALLS_MAX:
            text = "limit reached: {} open streams and waiting calls on this member, {} of them of user {}"
            values = (len(self._endings), self._open[user], user)
            raise call_error("RESOURCE_EXHAUSTED", text, *values, reason="LIMIT", retry_after_s=_RETRY_AFTER_S)
        ending = asyncio.Event()
        self._endings.add(ending)
        self._open[user] += 1
        try:
            yield ending
        finally:
            self._endings.discard(ending)
            self._open[user] -= 1
            if not self._open[user]:
                del self._open[user]

    @contextmanager
    def consuming(self) -> Iterator[None]:
        """Track a consume stream for the duration of the block."""
        self._consume_streams += 1
        try:
            yield
        finally:
            self._consume_streams -= 1

    def _awaits_messages(self) -> bool:
        """Return whether this member must learn of new messages promptly. A stream without credit may soon get some."""
        return self._consume_streams > 0 or self.ready.are_awaited()

    def end(self) -> None:
        """End all open calls. Calls that start later must check `has_ended`."""
        self.has_ended = True
        for ending in self._endings:
            ending.set()


# The pause after a scan, as a multiple of the time that the scan took.

_SCAN_PAUSE_FACTOR: Final = 20  # times as long as a look took


class ReadyQueues:
    """The waiting consumers of each queue."""

    def __init__(self, machine: Callable[[], StateMachine], clock: Clock) -> None:
        self._machine = machine
        self._clock = clock
        self._waiting: dict[str, list[asyncio.Event]] = {}
        self._next_scan_s = 0.0
        self._is_scheduled = False

    def are_awaited(self) -> bool:
        """Return whether a consumer waits."""
        return bool(self._waiting)

    def wait(self, queue: str, wake: asyncio.Event) -> None:
        """Set `wake` once when the queue has ready messages."""
        self._waiting.setdefault(queue, []).append(wake)

    async def wait_within(self, queue: str, wake: asyncio.Event, within_s: float) -> None:
        """Return when the queue has ready messages, when `wake` is set for another reason, or after `within_s`."""
        self.wait(queue, wake)
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(within_s):
                    await wake.wait()
        except asyncio.CancelledError:
            self.forget(queue, wake)
            self.wake_consumers()  # It may have just been woken in place of another consumer.
            raise
        self.forget(queue, wake)

    def forget(self, queue: str, wake: asyncio.Event) -> None:
        """Remove a waiter."""
        waiting = self._waiting.get(queue, [])
        if wake in waiting:
            waiting.remove(wake)
            if not waiting:
                del self._waiting[queue]

    def wake_consumers(self) -> None:
        """Wake one consumer per ready message in each queue, the longest-waiting first."""
        if not self._waiting or self._is_scheduled:
            return
        began_s = self._clock.monotonic_s()
        if began_s < self._next_scan_s:
            self._is_scheduled = True
            asyncio.get_running_loop().call_later(self._next_scan_s - began_s, self._run_scheduled_scan)
            return
        machine = self._machine()
        for queue in list(self._waiting):
            ready = machine.ready_messages(queue)
            if ready == 0:
                continue
            waiting = self._waiting[queue]
            # None means that the queue was deleted, which all its consumers must learn.
            woken = waiting if ready is None else waiting[:ready]
            for wake in woken:
                wake.set()
            del waiting[: len(woken)]
            if not waiting:
                del self._waiting[queue]
        ended_s = self._clock.monotonic_s()
        self._next_scan_s = ended_s + _SCAN_PAUSE_FACTOR * (ended_s - began_s)

    def _run_scheduled_scan(self) -> None:
        self._is_scheduled = False
        self.wake_consumers()
