"""Deduplicates the message batches (frames) of streaming publish RPCs, so that a resent one is stored once (T-2).

Each frame carries an increasing sequence number and that of its predecessor, so only a producer's latest number must be
stored. A frame whose predecessor is missing is rejected, to preserve order when the predecessor is resent.

AMQP producers number each message instead, and their rows have the outcomes of single messages (T-15).

Most producers in a full table have ended long ago. So only the most recent ones are objects, and the others are packed.
A new one replaces the longest-idle one, unless that may still resend a frame (Z-9).
"""

from collections import Counter
from collections.abc import Iterator
from itertools import chain
from typing import Final

from msgspec import msgpack

from sybline import limits
from sybline.state_machine import table_shares, versions
from sybline.state_machine.checkpoints.pages import Capture, PageReader, Table
from sybline.state_machine.checkpoints.rows import Expand, Window, expand_rows, select_digest_window
from sybline.state_machine.commands import EnqueueFrame, EnqueueNumbered, EnqueuePart
from sybline.state_machine.dedup.expiring_table import ExpiringTable
from sybline.state_machine.dedup.outcomes import message_outcomes
from sybline.state_machine.dedup.packed_rows import PackedChunk, PackedRows
from sybline.state_machine.replies import (
    AnyReply,
    Enqueued,
    KeyRejected,
    PartEnqueued,
    PartlyEnqueued,
    PartRejected,
    Reason,
    Rejected,
    Resent,
)
from sybline.state_machine.versions import Stored

_SEPARATOR: Final = b"\0"  # no user name contains it
# Each frame moves its producer to the end of the table. That costs nothing if the producer has a page for itself.
_PRODUCERS_PER_PAGE: Final = 1
UNPACKED_MAX: Final = 4_096  # The most recent producers, at about 800 bytes each. Another one's frame takes 40 us more.
RESEND_MS: Final = 300_000  # A full table keeps a producer for this long, and rejects new ones instead.
_GAP: Final = Rejected(Reason.FRAME_MISSING)  # The outcomes up to this number are unknown.


class ProducerRow(Stored, frozen=True):
    """The deduplication state of one producer."""

    sequence: int  # of its newest frame
    last_ms: int
    refused: list[tuple[int, AnyReply]]  # The replies to recent frames that were not stored whole, by sequence.


_decoder = msgpack.Decoder(list[tuple[bytes, ProducerRow]])
_decode_row = msgpack.Decoder(ProducerRow).decode


def _encode(rows: dict[bytes, ProducerRow]) -> bytes:
    return msgpack.encode(list(rows.items()))


def _due_ms(row: ProducerRow) -> int:
    return row.last_ms + limits.PRODUCER_IDLE_MS


class Producers(ExpiringTable[bytes, ProducerRow]):
    """The producers of all users, least recently used first: those in `packed`, and then those in `rows`."""

    __slots__ = ("_keeps_recent", "counts", "packed", "spare_bytes")

    def __init__(self) -> None:
        super().__init__(Table(_PRODUCERS_PER_PAGE, _encode), _decoder.decode, _due_ms)
        self.packed = PackedRows()
        self.counts = Counter[bytes]()  # By user.
        self._keeps_recent = False
        self.spare_bytes: int | None = None  # See `State.spare_bytes`.

    def set_version(self, version: int) -> None:
        """Store pages as the releases that know this state version expect them."""
        self.packed.shares_pages = version >= versions.SHARED_PRODUCER_PAGES
        self._keeps_recent = version >= versions.TABLE_SHARES

    def __len__(self) -> int:
        return len(self.packed) + len(self.rows)

    def _get(self, name: bytes) -> ProducerRow | None:
        row = self.rows.get(name)
        return row if row is not None or (value := self.packed.get(name)) is None else _decode_row(value)

    def _items(self) -> Iterator[tuple[bytes, ProducerRow]]:
        return chain(((name, _decode_row(value)) for name, value in self.packed.items()), self.rows.items())

    def _first(self) -> tuple[bytes, ProducerRow] | None:
        return next(self._items(), None)

    def forget(self, key: bytes) -> None:
        before, user = len(self), _user_of(key)
        super().forget(key)
        self.packed.discard(key)
        if left := self.counts.pop(user, 0) - (before - len(self)):
            self.counts[user] = left

    def has_idle(self, now_ms: int) -> bool:
        """Return whether a new producer may replace the longest-idle one."""
        first = self._first()
        return first is not None and (not self._keeps_recent or first[1].last_ms + RESEND_MS <= now_ms)

    def last_sequence(self, user: str, producer: bytes) -> int:
        """Return the sequence number of the newest frame, or 0 for an unknown producer."""
        row = self._get(_producer_key(user, producer))
        return 0 if row is None else row.sequence

    def skip_missing_frames(self, user: str, frame: EnqueueFrame, now_ms: int) -> None:
        """Make a frame the next one, because its predecessors may be in a gap of the log.

        It may only have overtaken them, so they are still accepted if they arrive.
        """
        row = self._get(name := _producer_key(user, frame.producer)) or ProducerRow(0, 0, [])
        if row.sequence < frame.after:
            self._put(name, ProducerRow(frame.after, now_ms, [_hole(row.sequence, frame.after), *row.refused]))

    def record_late_frame(self, user: str, frame: EnqueueFrame, newest: int) -> None:
        """Remove a frame that was just recorded from the skipped ones, and make `newest` the newest number again."""
        row = self._get(name := _producer_key(user, frame.producer))
        assert row is not None
        holes: list[tuple[int, int]] = []
        for start, end in _holes(row):
            holes += (start, min(end, frame.after)), (max(start, frame.sequence), end)
        replies = [_hole(*each) for each in holes if each[0] < each[1]] + [each for each in row.refused if each[0]]
        self._put(name, ProducerRow(newest, row.last_ms, replies))

    def check_sequence(self, user: str, frame: EnqueueFrame) -> AnyReply | None:
        """Return the reply to a frame that was applied before or is out of order, or None if it is the next one."""
        row = self._get(_producer_key(user, frame.producer)) or ProducerRow(0, 0, [])
        if isinstance(frame, EnqueueNumbered):
            return _reply_to_resend(row, frame) if frame.after < row.sequence else None
        if row.sequence and frame.sequence <= row.sequence:
            if any(start <= frame.after < frame.sequence <= end for start, end in _holes(row)):
                return None
            return next(
                (reply for number, reply in row.refused if number == frame.sequence), Enqueued(0, duplicate=True)
            )
        return (
            None if frame.after == row.sequence else Rejected(Reason.FRAME_MISSING, values=(row.sequence, frame.after))
        )

    def record_numbered(self, user: str, frame: EnqueueNumbered, reply: AnyReply, now_ms: int) -> None:
        """Record the last number of a batch, and the outcomes of those messages that were not stored."""
        name = _producer_key(user, frame.producer)
        row = self._get(name) or ProducerRow(0, 0, [])
        refused = row.refused if frame.after == row.sequence else [(frame.after, _GAP)]
        if isinstance(reply, PartlyEnqueued):
            outcomes = enumerate(message_outcomes(frame.runs, reply), frame.after + 1)
            refused = [*refused, *((number, each) for number, each in outcomes if each is not None)]
        refused = [each for each in refused if each[0] > frame.sequence - limits.AMQP_RESEND_WINDOW]
        self._put(name, ProducerRow(frame.sequence, now_ms, refused))

    def remember(self, user: str, producer: bytes, sequence: int, reply: AnyReply, now_ms: int) -> None:
        """Record a frame's sequence number and, unless the frame was stored whole, its reply for retries."""
        name = _producer_key(user, producer)
        row = self._get(name)
        rejected = [] if row is None else row.refused
        if not isinstance(reply, Enqueued):
            rejected = [*rejected[1 - limits.FRAMES_IN_HAND_MAX :], (sequence, reply)]
        self._put(name, ProducerRow(sequence, now_ms, rejected))

    def record_frame_part(
        self, user: str, part: EnqueuePart, keys: tuple[KeyRejected, ...], index: int, now_ms: int
    ) -> PartEnqueued:
        """Record the sequence number and rejected keys of one part of a split frame, and return its reply (T-10).

        The parts share one reply, so a resent frame gets the same rejections even if it is split differently.
        """
        name = _producer_key(user, part.producer)
        row = self._get(name)
        replies = [] if row is None else row.refused
        rejected: tuple[PartRejected, ...] = ()
        if replies and replies[-1][0] == part.part_of and isinstance(earlier := replies[-1][1], PartEnqueued):
            replies, rejected = replies[:-1], earlier.rejected
        reply = PartEnqueued(index, _merge_rejections(rejected, PartRejected(part.after, part.sequence, keys)))
        if reply.rejected:
            replies = [*replies[1 - limits.FRAMES_IN_HAND_MAX :], (part.part_of, reply)]
        if part.producer:
            self._put(name, ProducerRow(part.sequence, now_ms, replies))
        return reply

    def _put(self, name: bytes, row: ProducerRow) -> None:
        if name in self.rows:
            self.rows.replace_and_move_to_end(name, row)
            return
        before = len(self)
        self.packed.discard(name)
        if len(self) == before:
            self.counts[_user_of(name)] += 1
        for _ in range(1 + self._keeps_recent):  # The second one frees the reserve again.
            if len(self) >= table_shares.PRODUCERS.rows_max(self.spare_bytes) and self.has_idle(row.last_ms):
                self.forget(next(self._items())[0])
        self.rows.put(name, row, alone=True)
        if len(self.rows) > UNPACKED_MAX:
            oldest = next(iter(self.rows))
            self.packed.append(oldest, msgpack.encode(self.rows.remove(oldest)))

    def try_advance_sequence(self, user: str, producer: bytes, after: int, sequence: int, now_ms: int) -> bool:
        """Advance a producer's sequence. Return False if the producer is unknown or the frame is out of order."""
        name = _producer_key(user, producer)
        row = self._get(name)
        if row is None or not sequence > after == row.sequence:
            return False
        self._put(name, ProducerRow(sequence, now_ms, row.refused))
        return True

    def forget_user(self, user: str) -> None:
        """Drop a deleted user's producers. Only state versions before 4 need this (U-3)."""
        prefix = _producer_key(user, b"")
        for name in [name for name, _ in self._items() if name.startswith(prefix)]:
            self.forget(name)

    # --- checkpoints ---
    def dump(self, expand: Expand = expand_rows) -> object:
        """Return all rows, in order, whether they are packed or not."""
        return _encode(dict(self._items())) if expand is expand_rows else expand(self)

    def digest_rows(self, turn: int) -> Window:
        """Return the subset of rows to hash in round `turn` of the consistency check between replicas."""
        chunks, names = self.packed.chunks, list(self.rows)

        def encode_row(chunk: PackedChunk | None, at: int) -> bytes:
            if chunk is None:
                return _encode({names[at]: self.rows[names[at]]})
            return msgpack.encode([chunk.rows()[at]])

        lengths = [*(each.count for each in chunks), len(names)]
        return select_digest_window([*chunks, None], lengths, encode_row, turn, are_large=True)

    def add_to_checkpoint(self, capture: Capture) -> bytes:
        return self.packed.add_to_checkpoint(capture) + super().add_to_checkpoint(capture)

    def load(self, pages: bytes, reader: PageReader) -> None:
        self.packed.load(pages, reader, self._decode)
        self.counts = Counter(_user_of(name) for name, _ in self.packed.items())

    def check_invariants(self) -> None:
        """Raise AssertionError if the table is inconsistent."""
        self.packed.check_invariants()
        assert all(self.packed.get(name) is None for name in self.rows)
        silent_since = [row.last_ms for _, row in self._items()]
        assert silent_since == sorted(silent_since)
        assert self._keeps_recent or len(silent_since) <= limits.PRODUCERS_MAX
        assert dict(self.counts) == Counter(_user_of(name) for name, _ in self._items())


def _hole(after: int, sequence: int) -> tuple[int, AnyReply]:
    """Return how a row lists the skipped numbers in (after, sequence]: under 0, which is no frame's number."""
    return 0, Rejected(Reason.FRAME_MISSING, values=(after, sequence))


def _holes(row: ProducerRow) -> Iterator[tuple[int, int]]:
    for number, reply in row.refused:
        if not number and isinstance(reply, Rejected) and reply.values:
            yield int(reply.values[0]), int(reply.values[1])


def _reply_to_resend(row: ProducerRow, frame: EnqueueNumbered) -> Resent | Rejected:
    refused = {number: each for number, each in row.refused if number > frame.after and isinstance(each, Rejected)}
    if frame.after < row.sequence - limits.AMQP_RESEND_WINDOW or _GAP in refused.values():
        return Rejected(Reason.FRAME_MISSING, values=(row.sequence, frame.after))
    return Resent(tuple(map(refused.get, range(frame.after + 1, min(row.sequence, frame.sequence) + 1))))


def _merge_rejections(rejected: tuple[PartRejected, ...], part: PartRejected) -> tuple[PartRejected, ...]:
    """Append the rejections of one part of a split batch.

    They are merged with those of the preceding part if they are identical, and no message with the rejected routing
    keys was stored.
    """
    if not part.keys:
        return rejected
    last = rejected[-1] if rejected else None
    is_partial = any(each.stored or each.refused.reason is Reason.DUPLICATE for each in part.keys)
    if last and (last.sequence, last.keys) == (part.after, part.keys) and not is_partial:
        return *rejected[:-1], PartRejected(last.after, part.sequence, part.keys)
    return *rejected, part


def _producer_key(user: str, producer: bytes) -> bytes:
    return user.encode() + _SEPARATOR + producer


def _user_of(key: bytes) -> bytes:
    return key.partition(_SEPARATOR)[0]
