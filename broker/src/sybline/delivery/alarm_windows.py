"""Limits the deliveries that are not acked during a memory alarm (Z-8, ADR-0019).

A waiting message can take a few bytes, but one that is unacked, waits for a retry or is a dead letter takes hundreds.
So consumers that fail or hoard a backlog would fill the memory, although publishes are blocked. Each queue gets a
window for such messages. It is measured in the replicated state, so it covers the consumers of all members.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

import structlog

from sybline import limits
from sybline.replication.interface import ReplicatedLog
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.vhosts.names import QueueKey, name_of
from sybline.util.memory_room import MemoryRoom

log = structlog.get_logger(__name__)

UNLIMITED: Final = limits.QUEUE_NUMBER_MAX
WINDOW_MIN: Final = 10
PROBE_MS: Final = 30_000  # A full window lets one message pass this often, in case its consumers have recovered.
ACKS_PER_MESSAGE: Final = 50  # So many acks free the memory of one failed message, and widen the window by one.
MESSAGE_BYTES: Final = 2 * limits.KIB  # Twice a failed message with the longest error text, so half stays free.


@dataclass(slots=True)
class _Window:
    end: int
    probe_ms: int
    was_full: bool = False


class AlarmWindows:
    """The windows of the queues that this member delivers from."""

    def __init__(self, cluster: ReplicatedLog, machine: Callable[[], StateMachine], room: MemoryRoom) -> None:
        self._cluster = cluster
        self._machine = machine
        self._room = room
        self._size = 0  # It is 0 without an alarm.
        self._windows: dict[int, _Window] = {}  # By the number of the queue.

    def has_alarm(self) -> bool:
        """Return whether a memory alarm blocks publishes."""
        alarm = self._cluster.resource_alarm()
        if alarm is not None and alarm.includes_memory:
            return True
        if self._size:
            self._size, self._windows = 0, {}
        return False

    def allowance(self, queue: QueueKey) -> int:
        """Return how many more messages of a queue may be leased now."""
        if not self.has_alarm() or (found := self._machine().delivery_results(queue)) is None:
            return UNLIMITED
        used, now_ms = found.not_acked - found.acked // ACKS_PER_MESSAGE, self._cluster.now_ms()
        window = self._windows.get(found.number) or self._open_window(found.number, used, now_ms)
        if used < window.end:
            return window.end - used
        if not window.was_full:
            window.was_full = True
            log.warning("deliveries_limited", queue=name_of(queue), reason="too few are acked during a memory alarm")
        if now_ms < window.probe_ms:
            return 0
        window.end, window.probe_ms = used + 1, now_ms + PROBE_MS
        return 1

    def _open_window(self, number: int, used: int, now_ms: int) -> _Window:
        machine = self._machine()
        if not self._size:
            queues = max(1, machine.count_queues_with_messages())
            self._size = max(WINDOW_MIN, self._room.spare_bytes() // MESSAGE_BYTES // queues)
        if len(self._windows) > 2 * machine.queue_count():
            existing = machine.queue_names()
            self._windows = {each: window for each, window in self._windows.items() if each in existing}
        window = self._windows[number] = _Window(used + self._size, now_ms + PROBE_MS)
        return window
