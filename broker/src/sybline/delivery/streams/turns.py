"""Schedules this member's stream readers. Those that catch up on a backlog are throttled while the log is busy."""

import asyncio
from collections import Counter
from collections.abc import Callable
from typing import Final, Protocol
from weakref import ref

from sybline.delivery.bodies import REPAIR_POLL_S
from sybline.delivery.streams.bodies import StreamBodies
from sybline.replication.interface import ReplicatedLog
from sybline.state_machine.machine import StateMachine

_MESSAGE_S: Final = 20e-6  # About how long it takes to read and send a message with headers, and to take its ack.
_SHARE: Final = 0.25  # Of the time, for the readers that catch up while others commit.
_WINDOW_S: Final = 0.1
_IDLE_ENTRIES: Final = 2  # Ticks and renewals add at most so many entries to a window of an idle cluster.


class ScheduledReader(Protocol):
    """A stream reader that can be scheduled."""

    number: int  # Of its stream.
    is_catching_up: bool  # Its last turn had old messages, and reduced its lag.

    def deliver_next_batch(self, *, is_short: bool) -> int:
        """Deliver the next batch of messages, a smaller one if `is_short`, and return their count."""


class ReaderScheduler:
    """Schedules the stream readers that have credit, and counts delivered, missed and skipped messages."""

    def __init__(self, log: ReplicatedLog, machine: Callable[[], StateMachine], bodies: StreamBodies) -> None:
        self.bodies = bodies
        self.now_ms = log.now_ms
        self.delivered, self.missed = Counter[int](), Counter[int]()  # Messages, by the number of their stream.
        self.skipped = Counter[int]()  # Likewise, those that readers have passed without an ack.
        self.own_entries = 0  # About how many log entries have stored offsets.
        self._log = log
        self._machine = machine
        self._is_listening = False
        self._due: dict[ScheduledReader, None] = {}
        self._retrying: dict[ScheduledReader, None] = {}
        self._resting: dict[ScheduledReader, None] = {}
        self._waiting: dict[int, dict[ScheduledReader, int]] = {}  # By stream, with the offset that each awaits.
        self._seen: tuple[Callable[[], StateMachine | None], int, int] = (
            lambda: None,
            0,
            0,
        )  # See `_list_changed_streams`.
        self._timer: asyncio.TimerHandle | None = None
        self._window = (0.0, 0)  # When it began, and how many entries of others there were by then.
        self._is_contended = False
        self._charged_s = 0.0  # The part of `decoding_s` that a rest has made up for.

    def register(self, reader: ScheduledReader) -> None:
        """Schedule a reader soon."""
        if not self._due:
            asyncio.get_running_loop().call_soon(self._run_due_readers)
        self._due[reader] = None

    def schedule_at_offset(self, reader: ScheduledReader, offset: int) -> None:
        """Schedule a reader once its stream has this offset, or is deleted."""
        if not self._is_listening:  # A member without readers does no work for them.
            self._is_listening = True
            self._log.on_applied(self._on_applied, is_awaited=lambda: bool(self._waiting))
        self._waiting.setdefault(reader.number, {})[reader] = offset

    def is_waiting(self, reader: ScheduledReader, offset: int) -> bool:
        """Return whether a reader will be scheduled once its stream has this offset."""
        return reader.number in self._waiting and self._waiting[reader.number].get(reader) == offset

    def retry(self, reader: ScheduledReader) -> None:
        """Schedule a retry for a reader that is waiting for a repair, or is on standby."""
        if not self._retrying:
            asyncio.get_running_loop().call_later(REPAIR_POLL_S, self._run_retries)
        self._retrying[reader] = None

    def _run_retries(self) -> None:
        while self._retrying:
            self.register(self._retrying.popitem()[0])

    def withdraw(self, reader: ScheduledReader) -> None:
        """Unschedule a reader, and prune the counters of deleted streams."""
        self._stop_waiting(reader)
        self._resting.pop(reader, None)
        if len(self.delivered) > 2 * self._machine().queue_count():
            for number in self.delivered.keys() - self._machine().stream_numbers():
                del self.delivered[number], self.missed[number], self.skipped[number]

    def _stop_waiting(self, reader: ScheduledReader) -> None:
        if (readers := self._waiting.get(reader.number)) is not None:
            readers.pop(reader, None)
            if not readers:
                del self._waiting[reader.number]

    def _on_applied(self) -> None:
        machine = self._machine()
        for number in self._list_changed_streams(machine) if self._waiting else ():
            stream = machine.stream(number)
            for reader, offset in list(self._waiting[number].items()):
                if stream is None or stream.next_offset > offset:
                    self._stop_waiting(reader)
                    self.register(reader)

    def _list_changed_streams(self, machine: StateMachine) -> list[int]:
        """Return the streams that have waiting readers and new messages.

        After a snapshot install or a queue deletion, return all streams that have waiting readers.
        """
        seen, deleted, appends = self._seen
        self._seen = ref(machine), machine.deleted_queues, machine.stream_appends
        grown = machine.streams_appended_since(appends) if seen() is machine and deleted == self._seen[1] else None
        return list(self._waiting) if grown is None else [number for number in grown if number in self._waiting]

    def _run_due_readers(self) -> None:
        due, self._due = self._due, {}
        for reader in due:
            if reader.is_catching_up and self._are_other_clients_committing():
                self._resting[reader] = None
            else:
                reader.deliver_next_batch(is_short=False)
        if self._resting and self._timer is None:
            self._run_next_throttled_reader()

    def _are_other_clients_committing(self) -> bool:
        """Return whether other clients have committed entries lately."""
        now_s, (began_s, before) = asyncio.get_running_loop().time(), self._window
        if now_s - began_s >= _WINDOW_S:
            entries = self._machine().applied_index - self.own_entries
            self._is_contended = entries - before > _IDLE_ENTRIES * (now_s - began_s) / _WINDOW_S
            self._window, self._charged_s = (now_s, entries), self.bodies.decoding_s
        return self._is_contended

    def _run_next_throttled_reader(self) -> None:
        self._timer = None
        if (reader := next(iter(self._resting), None)) is not None:
            del self._resting[reader]
            work_s = reader.deliver_next_batch(is_short=True) * _MESSAGE_S + self.bodies.decoding_s - self._charged_s
            self._charged_s = self.bodies.decoding_s
            self._timer = asyncio.get_running_loop().call_later(
                min(work_s / _SHARE, _WINDOW_S), self._run_next_throttled_reader
            )
