"""A reader whose progress the cluster stores under a name: the offset after its last contiguous ack."""

import asyncio
from collections.abc import Sequence
from functools import partial
from heapq import heappop, heappush
from typing import Final

from msgspec import structs

from sybline import limits
from sybline.delivery.batcher import OnOutcome, Outcome
from sybline.delivery.consumer import LEASE_MS, RETRY_S
from sybline.delivery.multiplexer import Multiplexer
from sybline.delivery.resumption import ConsumerResumeState
from sybline.delivery.rows import Rows
from sybline.delivery.streams.reader import StreamReader
from sybline.errors import SyblineError
from sybline.state_machine.accounts import lineage
from sybline.state_machine.commands import Nack, OpenReader, PositionRange, Reject, ReleaseReader, StoreOffset
from sybline.state_machine.replies import Done, Reason, Rejected
from sybline.state_machine.streams.history import NamedReader
from sybline.state_machine.streams.reads import StreamView
from sybline.state_machine.streams.segments import RetainedRange
from sybline.util.tasks import ignore

_RELEASE_RETRY_S: Final = 4.0
_RELEASE_ATTEMPTS: Final = 20_000  # They take about a day.
_NACKED_MAX: Final = 10_000  # With this many messages that wait for their redelivery, it reads no further.


class OffsetStoringReader(StreamReader):
    """A named stream reader, whose offset is stored in the replicated state.

    Nacked messages are redelivered, and the stored offset stops at them until they are acked or rejected.
    """

    is_named = True

    def begin(self, token: bytes, *, may_stand_by: bool) -> None:
        """Start reading with the fencing token of this reader's `OpenReader` command. Call this first.

        With `may_stand_by`, a replaced reader becomes a standby, and later continues at the stored offset (T-13).
        """
        self.token = token
        self._may_stand_by = may_stand_by
        self._is_standby = self._is_claiming = False
        self._stored = self.start_offset
        self._pending: set[int] = set()  # The offsets before the cursor that have no ack.
        self._nacked: list[tuple[float, int]] = []  # A heap of due times and offsets.
        self._failures: dict[int, int] = {}  # By offset.
        self._waiting: set[int] = set()  # The offsets in `_nacked`.
        self._redelivery: asyncio.TimerHandle | None = None
        self._is_storing = self._is_closed = False
        self._retry_until_s = 0.0

    def resume(self, resumption: ConsumerResumeState) -> None:
        """Resume after the client's last received message, restoring its out-of-order acks and failure counts."""
        held, now_s = resumption.in_flight_offsets(), asyncio.get_running_loop().time()
        self._cursor = self.start_offset = self.read_offset = max(self._stored, resumption.next_offset)
        self._pending = {offset for offset in resumption.unacked_offsets() if offset >= self._stored}
        for offset, failures, delay_ms in resumption.failed:
            if offset in self._pending:
                self._failures[offset] = failures
                if offset not in held:
                    self._waiting.add(offset)
                    heappush(self._nacked, (now_s + delay_ms / 1000, offset))
        self.unacked = len(held)
        self.kept = [*resumption.held, *(PositionRange(offset, 1) for offset in self._waiting)]

    # --- who has the name ---
    def _find_stream(self) -> StreamView | None:
        if (stream := super()._find_stream()) is None:
            return None
        known = stream.reader(self._options.name)
        if known is not None and known.holder == self.token:
            if self._is_standby:
                self._is_standby, self._cursor, self._stored = False, known.offset, known.offset
                self.schedule_if_ready()
            return stream
        if known is not None and self._may_stand_by and (known.holder or self._is_standby):
            self._stand_by(stream, known)
        else:
            self._fail(Rejected(Reason.READER_FENCED, self.queue, (self._options.name,)))
            self._on_change()
        return None

    def _stand_by(self, stream: StreamView, known: NamedReader) -> None:
        self._is_standby = True
        for each in (self._pending, self._nacked, self._failures, self._waiting):
            each.clear()
        if not self._is_leasing:
            return
        self._turns.retry(self)
        if not self._is_claiming and stream.can_take_over_reader(known, self._turns.now_ms()):
            self._is_claiming = True
            named = self.login, self.queue, self.number, self._options.name
            claim = OpenReader(
                *named, self.token, 0, is_renewed=True, replaces=lineage.consumer_id_prefix(known.holder)
            )
            self._multiplexer.submit_unbatched(claim, self._on_reader_claim_outcome)

    def _on_reader_claim_outcome(self, outcome: Outcome) -> None:
        self._is_claiming = False
        if self._is_closed:
            self._release_reader_name()
        elif isinstance(outcome, Done):
            self.schedule_if_ready()
        elif isinstance(outcome, Rejected) and not _is_fenced(outcome):
            self._fail(outcome)
            self._on_change()

    def _release_reader_name(self) -> None:
        linger_ms = limits.SUBSCRIPTION_LINGER_MS if self.may_resume else 0
        release_reader_name(self._multiplexer, ReleaseReader(self.number, self._options.name, self.token, linger_ms))

    # --- deliveries ---
    def _advance_cursor(self, stream: StreamView, messages: int, body_bytes: int) -> list[RetainedRange]:
        missed, deliveries = self.missed, self._take_due_redelivery(stream)
        if not deliveries and len(self._nacked) < _NACKED_MAX:
            deliveries = super()._advance_cursor(stream, messages, body_bytes)
            self._pending.update(range(deliveries[0].position, self._cursor) if deliveries else ())
        if self.missed > missed:
            self._schedule_offset_store()
        return deliveries

    def _take_due_redelivery(self, stream: StreamView) -> list[RetainedRange]:
        loop = asyncio.get_running_loop()
        while self._nacked and self._nacked[0][0] <= loop.time():
            found = stream.read(self._nacked[0][1], 1, 1)  # First, because it fails while the index is damaged.
            offset = heappop(self._nacked)[1]
            self._waiting.remove(offset)
            if (failures := self._failures.get(offset)) is None:
                continue  # It was acked after all.
            if offset >= stream.first_offset:
                return [structs.replace(found[0], failures=failures, acquired_count=failures + 1)]
            self._count_missed(1)
            self._mark_offsets_done(offset, offset + 1)
        if self._redelivery is not None:
            self._redelivery.cancel()
        self._redelivery = loop.call_at(self._nacked[0][0], self.schedule_if_ready) if self._nacked else None
        return []

    def _select_deliverable(self, read: Rows, start: int, end: int) -> Rows:
        kept = super()._select_deliverable(read, start, end)
        if kept.messages < end - start:
            for row in kept.rows:
                self._mark_offsets_done(start, row.position)
                start = row.position + row.count
            self._mark_offsets_done(start, end)
            self._schedule_offset_store()
        return kept

    def _mark_offsets_done(self, start: int, end: int) -> None:
        self._pending.difference_update(range(start, end))
        for offset in range(start, end) if self._failures else ():
            self._failures.pop(offset, None)

    # --- acks ---
    def settle(self, tag: int, acked: Sequence[PositionRange], others: Sequence[Nack | Reject] = ()) -> None:
        self._free_credit(acked, others)
        for each in (*acked, *(each for command in others if type(command) is Reject for each in command.ranges)):
            self._mark_offsets_done(each.position, each.position + each.count)
        for command in others:
            if type(command) is Nack:
                self._nack(command)
            else:
                self._count_skipped_messages((command,))
        self.settlements.last_tag = tag
        self.settlements.pending_ranges += 1
        self._schedule_offset_store()

    def _nack(self, command: Nack) -> None:
        now_s = asyncio.get_running_loop().time()
        for each, delay_ms in zip(command.ranges, command.delays_ms or [0] * len(command.ranges), strict=True):
            for offset in self._pending.intersection(range(each.position, each.position + each.count)) - self._waiting:
                self._failures[offset] = self._failures.get(offset, 0) + 1
                self._waiting.add(offset)
                heappush(self._nacked, (now_s + delay_ms / 1000, offset))
        self.schedule_if_ready()

    def _schedule_offset_store(self) -> None:
        if not self._is_storing:
            self._is_storing = True
            self._multiplexer.defer(self._store_offset)

    def _store_offset(self) -> None:
        if not self._is_closed:
            command = self._build_store_offset()
            self._turns.own_entries += 1
            tag, settlements = self.settlements.last_tag, self.settlements.pending_ranges
            self._multiplexer.submit(command, partial(self._on_stored, command, tag, settlements))

    def _build_store_offset(self) -> StoreOffset:
        # A standby has forgotten its unacked messages, and its claim may be committed before this.
        offset = 0 if self._is_standby else min(self._pending, default=self._cursor)
        return StoreOffset(self.login, self.queue, self.number, self._options.name, self.token, offset)

    def _on_stored(self, command: StoreOffset, tag: int, settlements: int, outcome: Outcome) -> None:
        now_s = self._clock.monotonic_s()
        self._retry_until_s = self._retry_until_s or now_s + LEASE_MS / 1000
        if _is_fenced(outcome) and not self._is_closed:
            self._find_stream()
        if isinstance(outcome, Done) or (_is_fenced(outcome) and self._may_stand_by and self.failure is None):
            self._stored, self._is_storing, self._retry_until_s = command.offset, False, 0.0
            self.settlements.committed_tag = tag
            self.settlements.pending_ranges -= settlements
            if self.settlements.pending_ranges or self._build_store_offset().offset > self._stored:
                self._schedule_offset_store()
        elif isinstance(outcome, SyblineError) and now_s < self._retry_until_s:
            asyncio.get_running_loop().call_later(RETRY_S, self._store_offset)
        else:
            self._fail(outcome)
        self._on_change()

    def close(self, on_closed: OnOutcome, *, is_broken: bool) -> None:
        self._is_closed = True
        if self._redelivery is not None:
            self._redelivery.cancel()
        super().close(ignore, is_broken=is_broken)

        def on_stored(outcome: Outcome) -> None:
            self._release_reader_name()
            on_closed(outcome)

        if (command := self._build_store_offset()).offset > self._stored:
            self._multiplexer.submit(command, on_stored)
        else:
            on_stored(Done(changed=False))


def release_reader_name(multiplexer: Multiplexer, command: ReleaseReader, attempts: int = _RELEASE_ATTEMPTS) -> None:
    """Release a named reader's name, so that a standby reader can take over.

    It retries during an outage, because this process's periodic renewals would otherwise keep the name claimed.
    """

    def on_outcome(outcome: Outcome) -> None:
        if isinstance(outcome, SyblineError) and attempts > 1:
            asyncio.get_running_loop().call_later(
                _RELEASE_RETRY_S, release_reader_name, multiplexer, command, attempts - 1
            )

    multiplexer.submit_unbatched(command, on_outcome)


def _is_fenced(outcome: Outcome) -> bool:
    return isinstance(outcome, Rejected) and outcome.reason is Reason.READER_FENCED
