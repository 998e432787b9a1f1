"""A stream consumer. Adapters use it like a queue consumer, but it keeps only a local cursor instead of leases."""

from collections.abc import AsyncIterator, Callable, Sequence
from math import inf
from typing import Final, NamedTuple

from sybline import limits
from sybline.clock import Clock
from sybline.delivery.bodies import REPAIR_S, MemoryRequest
from sybline.delivery.consumer import LEASE_BYTES, Consumer, ConsumerIdentity
from sybline.delivery.multiplexer import Multiplexer
from sybline.delivery.rows import Rows
from sybline.delivery.streams.bodies import apply_filter
from sybline.delivery.streams.turns import ReaderScheduler
from sybline.errors import DataDamaged
from sybline.state_machine.commands import Nack, PositionRange, Reject
from sybline.state_machine.declared.stream_starts import ReadOptions
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.replies import Delivery, Reason, Rejected
from sybline.state_machine.streams.reads import StreamView
from sybline.state_machine.streams.segments import RetainedRange
from sybline.state_machine.vhosts.names import QueueKey

_TURN: Final = (1_000, LEASE_BYTES)  # The most messages and bytes of a turn.
_SHORT_TURN: Final = (250, 256 * limits.KIB)
_TAIL_MS: Final = 2_000  # A reader of older messages is in a backlog.


class StreamReaderArguments(NamedTuple):
    """The stream-specific arguments of a reader."""

    turns: ReaderScheduler
    number: int  # Of the stream.
    offset: int  # The first one to deliver.
    options: ReadOptions


class StreamReader(Consumer):
    """A stream reader that stores no offset. Its acks and nacks only free credit."""

    uses_leases = False

    def __init__(
        self,
        start: StreamReaderArguments,
        multiplexer: Multiplexer,
        machine: Callable[[], StateMachine],
        clock: Clock,
        identity: ConsumerIdentity,
        on_change: Callable[[], None],
    ) -> None:
        super().__init__(multiplexer, machine, clock, identity, on_change)
        self._turns, self.number, self._cursor, self._options = start
        self.start_offset = start.offset
        self.read_offset = start.offset  # Behind the messages that the adapter has got, or that were filtered out.
        self.has_filter = bool(start.options.filters)
        self.name = start.options.name
        self.delivered = 0
        self.missed = 0  # The messages that retention deleted, or that were lost, before it had read them.
        self.is_catching_up = False
        self._least_lag = inf  # Since it left the tail.

    # --- turns ---
    def schedule_if_ready(self) -> None:
        # At the end of the stream, credit changes nothing, unless a named reader has something to deliver again.
        if self.wants_more() and (self.is_named or not self._turns.is_waiting(self, self._cursor)):
            self._turns.register(self)

    def deliver_next_batch(self, *, is_short: bool) -> int:
        """Move the cursor over the next messages, and pass them to the adapter; see `ScheduledReader`."""
        if not self.wants_more() or (stream := self._find_stream()) is None:
            return 0
        messages, body_bytes = _SHORT_TURN if is_short else _TURN
        messages = min(messages, self.credit)
        if self._shared is not None and not (messages := self._shared.take(self, messages)):
            return 0
        missed = self.missed
        try:
            deliveries = self._advance_cursor(stream, messages, min(body_bytes, self.credit_bytes or body_bytes))
        except DataDamaged:  # The index is being repaired.
            deliveries = []
            self._turns.retry(self)
        taken = sum([each.count for each in deliveries])
        self.credit -= taken
        self.unacked += taken
        self._track_lag(stream, deliveries)
        if deliveries:
            self._leases.append(deliveries)
        if not deliveries or self._cursor == stream.next_offset:
            self._turns.schedule_at_offset(self, stream.next_offset)
        self._free_shared_credit()
        if deliveries or self.missed > missed:
            self._on_change()
        return taken

    def _track_lag(self, stream: StreamView, deliveries: Sequence[RetainedRange]) -> None:
        """Set `is_catching_up` if the reader is in a backlog and its lag is shrinking.

        Only such readers are throttled. A throttled reader whose lag grows might never reach the end of the stream.
        """
        now_ms = self._turns.now_ms() + self._machine().log_time_converter.timer_offset_ms
        lag = stream.next_offset - self._cursor
        if lag and deliveries and deliveries[-1].entered_ms < now_ms - _TAIL_MS:
            self.is_catching_up, self._least_lag = lag < self._least_lag, min(lag, self._least_lag)
        else:
            self.is_catching_up, self._least_lag = False, inf

    def _advance_cursor(self, stream: StreamView, messages: int, body_bytes: int) -> list[RetainedRange]:
        if self._cursor < stream.first_offset:
            self._count_missed(stream.first_offset - self._cursor)
            self._cursor = stream.first_offset
        if deliveries := stream.read(self._cursor, messages, body_bytes):
            self._cursor = deliveries[-1].position + deliveries[-1].count
        return deliveries

    def _count_missed(self, messages: int) -> None:
        self.missed += messages
        self._turns.missed[self.number] += messages

    def check_access(self) -> bool:
        return self._find_stream() is not None

    def _find_stream(self) -> StreamView | None:
        """Return the stream, or stop the reader and return None if the stream is gone or access is denied.

        Stream reads bypass the Raft log, so the state machine does not check the permission again.
        """
        found = self._machine().find_stream(self.login, self.queue, Action.GET_MESSAGES, self.number)
        if not isinstance(found, Rejected):
            return found
        if found.reason is Reason.QUEUE_NOT_FOUND:
            self._fail(found)
            self._on_change()
        else:
            self.drain()
        return None

    def stop_leasing(self) -> None:
        self._is_leasing = False
        self._turns.withdraw(self)

    # --- bodies ---
    def read_now(self, queue: QueueKey, deliveries: Sequence[Delivery]) -> Rows | None:
        """Like `BodyReader.read_now`, but omit the messages that the reader's filter excludes."""
        if (read := self._turns.bodies.read_now(queue, deliveries)) is None:
            return None
        return self._select_deliverable(read, deliveries[0].position, _end_offset(deliveries))

    async def read(
        self,
        queue: QueueKey,
        deliveries: Sequence[Delivery],
        memory: MemoryRequest,
        *,
        within_s: float,
        repair_s: float = REPAIR_S,
    ) -> AsyncIterator[Rows]:
        """Like `BodyReader.read`, but omit the messages that the reader's filter excludes."""
        offset = deliveries[0].position
        async for read in self._turns.bodies.read(queue, deliveries, memory, within_s=within_s, repair_s=repair_s):
            if read.rows:
                start, offset = offset, read.rows[-1].position + read.rows[-1].count
                yield self._select_deliverable(read, start, offset)
        if offset < _end_offset(deliveries):
            yield self._select_deliverable(Rows(self.queue, {}), offset, _end_offset(deliveries))

    def _select_deliverable(self, read: Rows, start: int, end: int) -> Rows:
        """Select the messages to deliver in [start, end). Retention may have deleted some since they were scheduled."""
        if read.messages < end - start:
            self._count_missed(end - start - read.messages)
        self.read_offset = end
        kept = apply_filter(read, self._options)
        self.delivered += kept.messages
        self._turns.delivered[self.number] += kept.messages
        return kept

    # --- acks ---
    def settle(self, tag: int, acked: Sequence[PositionRange], others: Sequence[Nack | Reject] = ()) -> None:
        self._free_credit(acked, others)
        self._count_skipped_messages(others)
        self.settlements.committed_tag = tag
        self._on_change()

    def _count_skipped_messages(self, commands: Sequence[Nack | Reject]) -> None:
        for command in commands:
            self._turns.skipped[self.number] += sum([each.count for each in command.ranges])

    def _free_credit(self, acked: Sequence[PositionRange], others: Sequence[Nack | Reject]) -> None:
        ranges = [*acked, *(each for command in others for each in command.ranges)]
        self.unacked = max(0, self.unacked - sum([each.count for each in ranges]))
        self._free_shared_credit()


def _end_offset(deliveries: Sequence[Delivery]) -> int:
    """Return the offset after these deliveries, whose offsets are consecutive."""
    return deliveries[-1].position + deliveries[-1].count
