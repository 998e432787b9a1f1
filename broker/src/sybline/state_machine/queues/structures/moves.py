"""Records of the messages that reached a queue's tail by dead-lettering, redrive, replay or a delay (ADR-0004).

A queue sorts messages by sort key, while clients identify them by log position. The two are equal unless the message
was moved, in which case a record maps between them. If a message is dead-lettered into a queue that already holds it,
the new one is a copy: its id is its sort key with the COPY bit set, and it shares the body (D-10).
"""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from itertools import takewhile
from typing import Any, ClassVar, Final, NamedTuple

from msgspec import Struct, msgpack, structs

from sybline.state_machine.checkpoints.pages import NUMBERS as PAGE_NUMBERS
from sybline.state_machine.checkpoints.pages import Capture, Paged, PageReader
from sybline.state_machine.checkpoints.rows import Window, select_digest_window
from sybline.state_machine.queues.dead_lettering.deaths import DeadLetterInfo
from sybline.state_machine.queues.structures.sorted_pairs import SortedPairs
from sybline.state_machine.versions import REDRIVEN_FAILURES, Stored, without_trailing_defaults
from sybline.util.binary import KEYS, column_bytes, column_from_bytes

CHUNK_RECORDS: Final = 1024
COPY: Final = 1 << 62  # Above every position.
_INFO_NUMBERS: Final = "H"  # Two bytes per number.
_FAILURES_MAX: Final = 0xFFFF  # Their column has two bytes too.
_SPARE_INFO: Final = 32  # Unreferenced metadata is compacted only beyond this many entries.
_NOWHERE: Final = 1 << 64  # subtracted from a number to make a key that no message has


class MoveRecord(Struct, frozen=True, gc=False, rename={"dead_letter_info": "facts"}):
    """A moved message's log position and dead-letter metadata.

    The metadata is encoded under its former name `facts`, so that state digests match those of older releases.
    """

    position: int
    dead_letter_info: DeadLetterInfo | None  # It is None for a redriven message.


class KeyRange(NamedTuple):
    """Messages whose sort keys and log positions are both consecutive."""

    key: int
    position: int
    messages: int


class MovesPage(Stored, frozen=True):
    """A checkpoint page of move records, in key order.

    `numbers` has each record's 1-based index into `dead_letter_info`, or 0 if it has no metadata.
    """

    keys: bytes
    positions: bytes
    numbers: bytes
    dead_letter_info: list[DeadLetterInfo]
    copies: tuple[tuple[int, int], ...] = ()  # The key of each copy, and the position of its body.
    earlier_failures: bytes = b""  # It is empty if all are 0.
    fields_since: ClassVar = {"copies": 3, "earlier_failures": REDRIVEN_FAILURES}


_encoder = msgpack.Encoder()
_decoder = msgpack.Decoder(MovesPage)


class _MoveChunk(Paged):
    """Up to CHUNK_RECORDS records in key order."""

    __slots__ = ("copies", "dead_letter_info", "earlier_failures", "keys", "numbers", "positions")

    def __init__(self) -> None:
        super().__init__()
        self.keys = array(KEYS)
        self.positions = array(KEYS)
        self.numbers = array(_INFO_NUMBERS)  # index `dead_letter_info`
        self.earlier_failures = array(_INFO_NUMBERS)  # The failed attempts before the last redrive.
        # Consecutive messages with equal metadata share one entry.
        self.dead_letter_info: list[DeadLetterInfo | None] = [None]
        self.copies: dict[int, int] = {}  # See `MovesPage`. In `positions`, a copy has its id.

    def append(self, key: int, position: int, dead_letter_info: DeadLetterInfo | None, earlier_failures: int) -> None:
        """Add a record at the end."""
        number = 0
        if dead_letter_info is not None:
            if self.dead_letter_info[-1] != dead_letter_info:
                self.dead_letter_info.append(dead_letter_info)
            number = len(self.dead_letter_info) - 1
        self.keys.append(key)
        self.positions.append(position)
        self.numbers.append(number)
        self.earlier_failures.append(min(earlier_failures, _FAILURES_MAX))

    def find(self, key: int) -> int:
        """Return the index of a key, or -1 if it has no record."""
        at = bisect_left(self.keys, key)
        return at if at < len(self.keys) and self.keys[at] == key else -1

    def delete(self, places: slice) -> None:
        """Remove records."""
        del self.keys[places], self.positions[places], self.numbers[places], self.earlier_failures[places]
        if len(self.dead_letter_info) > 2 * len(self.keys) + _SPARE_INFO:
            self._compact_info()

    def _compact_info(self) -> None:
        """Drop the metadata that no record references."""
        used = sorted({0, *self.numbers})
        numbers = {old: number for number, old in enumerate(used)}
        self.dead_letter_info = [self.dead_letter_info[old] for old in used]
        self.numbers = array(_INFO_NUMBERS, map(numbers.__getitem__, self.numbers))

    def row(self, at: int) -> object:
        """Return a record in a canonical form, for comparing states."""
        key, dead_letter_info = self.keys[at], self.dead_letter_info[self.numbers[at]]
        stored: Any = dead_letter_info and without_trailing_defaults(
            dead_letter_info
        )  # Earlier releases dump the same bytes.
        record = MoveRecord(self.positions[at], stored)
        if self.earlier_failures[at]:
            return key, record, self.copies.get(key), self.earlier_failures[at]
        return (key, record, self.copies[key]) if key in self.copies else (key, record)

    def encode(self, capture: Capture) -> bytes:
        page = MovesPage(
            column_bytes(self.keys),
            column_bytes(self.positions),
            column_bytes(self.numbers),
            [],
            tuple(self.copies.items()),
            column_bytes(self.earlier_failures) if any(self.earlier_failures) else b"",
        )
        dead_letter_info: Any = [
            without_trailing_defaults(dead_letter_info)
            for dead_letter_info in self.dead_letter_info
            if dead_letter_info is not None
        ]
        return _encoder.encode(without_trailing_defaults(structs.replace(page, dead_letter_info=dead_letter_info)))

    @classmethod
    def decode(cls, page: bytes) -> "_MoveChunk":
        """Decode the move records in a checkpoint page."""
        stored = _decoder.decode(page)
        chunk = cls()
        chunk.keys = column_from_bytes(KEYS, stored.keys)
        chunk.positions = column_from_bytes(KEYS, stored.positions)
        chunk.numbers = column_from_bytes(_INFO_NUMBERS, stored.numbers)
        chunk.earlier_failures = column_from_bytes(_INFO_NUMBERS, stored.earlier_failures or bytes(len(stored.numbers)))
        chunk.dead_letter_info += stored.dead_letter_info
        chunk.copies = dict(stored.copies)
        return chunk


class MoveRecords:
    """The moved messages of one queue."""

    __slots__ = ("_chunks", "_copied", "_firsts", "_keys_by_position", "_records", "dead_letters", "owner")

    def __init__(self, owner: Paged) -> None:
        """Start empty. `owner` is the parent object, whose checkpoint page references this object's pages."""
        self.owner = owner
        self._chunks: list[_MoveChunk] = []
        self._firsts: list[int] = []  # a key at or below the smallest of each chunk
        self._records = 0
        self.dead_letters = 0  # The records that have metadata.
        self._keys_by_position = SortedPairs()
        self._copied = SortedPairs()  # The number of copies of each body, by position.

    def __len__(self) -> int:
        return self._records

    def __iter__(self) -> Iterator[int]:
        """Yield the keys of all records, ascending."""
        for chunk in self._chunks:
            yield from chunk.keys

    def add(
        self, key: int, position: int, info: DeadLetterInfo | None, *, is_copy: bool = False, earlier_failures: int = 0
    ) -> None:
        """Record a message that is moved into this queue. `key` must be above all existing keys."""
        chunk = self._open_chunk(key)
        if is_copy:
            chunk.copies[key] = position
            self._adjust_copy_count(position, 1)
            position = key | COPY
        chunk.append(key, position, info, earlier_failures)
        self._keys_by_position.add(position, key)
        self._records += 1
        self.dead_letters += info is not None

    def extend(self, key: int, positions: Sequence[int]) -> None:
        """Like `add`, for messages without metadata that get consecutive keys from `key` on."""
        done, index = 0, self._keys_by_position.add
        while done < len(positions):
            chunk = self._open_chunk(key + done)
            here = positions[done : done + CHUNK_RECORDS - len(chunk.keys)]
            chunk.keys.extend(range(key + done, key + done + len(here)))
            chunk.positions.extend(here)
            chunk.numbers.extend([0] * len(here))
            chunk.earlier_failures.extend([0] * len(here))
            done += len(here)
        for each, position in enumerate(positions, key):
            index(position, each)
        self._records += done

    def _open_chunk(self, key: int) -> _MoveChunk:
        """Return the chunk that takes the next record, ready for changes."""
        self.owner.mark_dirty()
        if not self._chunks or len(self._chunks[-1].keys) >= CHUNK_RECORDS:
            self._chunks.append(_MoveChunk())
            self._firsts.append(key)
        chunk = self._chunks[-1]
        chunk.mark_dirty()
        return chunk

    def _adjust_copy_count(self, position: int, change: int) -> None:
        copies = self._copied.get(position) or 0
        if copies:
            self._copied.remove(position)
        if copies + change:
            self._copied.add(position, copies + change)

    def forget(self, key: int, count: int) -> None:
        """Drop the records of messages that are removed from the queue."""
        if not self._records:
            return
        unindex = self._keys_by_position.remove
        for number, places in reversed(self._locate_range(key, key + count)):
            self.owner.mark_dirty()
            chunk = self._chunks[number]
            chunk.mark_dirty()
            for position in chunk.positions[places]:
                unindex(position)
                if position >= COPY:
                    self._adjust_copy_count(chunk.copies.pop(position - COPY), -1)
            if self.dead_letters:
                self.dead_letters -= places.stop - places.start - chunk.numbers[places].count(0)
            chunk.delete(places)
            self._records -= places.stop - places.start
            if not chunk.keys:
                del self._chunks[number], self._firsts[number]

    def _locate_range(self, start: int, end: int) -> list[tuple[int, slice]]:
        """Return the chunks that have records with a key in [start, end), and those records' indexes in each."""
        found = []
        for number in range((bisect_right(self._firsts, start) or 1) - 1, bisect_left(self._firsts, end)):
            keys = self._chunks[number].keys
            first, stop = bisect_left(keys, start), bisect_left(keys, end)
            if first < stop:
                found.append((number, slice(first, stop)))
        return found

    def _find(self, key: int) -> tuple[int, int]:
        """Return a record's chunk and its index there, which is -1 if the record does not exist."""
        number = bisect_right(self._firsts, key) - 1
        return number, -1 if number < 0 else self._chunks[number].find(key)

    def clear(self) -> None:
        """Drop all records."""
        self.owner.mark_dirty()
        self._chunks.clear()
        self._firsts.clear()
        self._keys_by_position.clear()
        self._copied.clear()
        self._records = self.dead_letters = 0

    def keep_only(self, kept: Iterable[tuple[int, int]]) -> None:
        """Drop all records but those of the (key, count) ranges given, which must be ascending."""
        if not self._records:
            return
        records = [
            (key, self.body_position(key), origin, self.earlier_failures_of(key))
            for start, count in kept
            for key in range(start, start + count)
            if (origin := self.get(key)) is not None
        ]
        self.clear()
        for key, position, origin, failures in records:
            self.add(key, position, origin.dead_letter_info, is_copy=origin.position >= COPY, earlier_failures=failures)

    def get(self, key: int) -> MoveRecord | None:
        """Return the record of a key, or None if the message was published to this queue."""
        number, at = self._find(key)
        if at < 0:
            return None
        chunk = self._chunks[number]
        return MoveRecord(chunk.positions[at], chunk.dead_letter_info[chunk.numbers[at]])

    def earlier_failures_of(self, key: int) -> int:
        """Return the failed attempts of a message before its last redrive."""
        number, at = self._find(key)
        return 0 if at < 0 else self._chunks[number].earlier_failures[at]

    def dead_letter_info_of(self, position: int) -> DeadLetterInfo | None:
        """Return the dead-letter metadata of the message at this position, or None if it has none."""
        record = self.get(self.key_of(position))
        return None if record is None else record.dead_letter_info

    def key_of(self, position: int) -> int:
        """Return the sort key for a message id (log position).

        Return a negative number for an invalid id that equals the sort key of a moved message.
        """
        key = self._keys_by_position.get(position)
        if key is not None:
            return key
        # This number is the key of a moved message, so it is no message's position here: the id is bogus.
        return position - _NOWHERE if self.is_moved(position) else position

    def ranges_for_positions(self, position: int, count: int) -> Iterator[KeyRange]:
        """Translate a range of positions to `KeyRange`s, in position order."""
        if not self._records:
            yield KeyRange(position, position, count)
            return
        yield from _key_ranges((self.key_of(at), at) for at in range(position, position + count))

    def ranges_for_keys(self, key: int, count: int) -> Iterator[KeyRange]:
        """Translate a range of sort keys to `KeyRange`s, in key order."""
        if not self._records:
            yield KeyRange(key, key, count)
            return
        if count == 1:
            yield KeyRange(key, self.message_id_of(key), 1)
            return
        positions: dict[int, int] = {}
        for number, places in self._locate_range(key, key + count):
            chunk = self._chunks[number]
            positions.update(zip(chunk.keys[places], chunk.positions[places], strict=True))
        keys = range(key, key + count)
        yield from _key_ranges(zip(keys, map(positions.get, keys, keys), strict=True))

    def key_ranges_of_positions(self, positions: Iterable[int]) -> list[tuple[int, int]]:
        """Return the keys of distinct positions as ascending (key, end) ranges; see `key_of`."""
        spans: list[tuple[int, int]] = []
        start = end = 0
        for key in sorted(map(self.key_of, positions)):
            if key != end:
                if start != end:
                    spans.append((start, end))
                start = key
            end = key + 1
        return [*spans, (start, end)] if start != end else spans

    def message_id_of(self, key: int) -> int:
        """Return the message id for a sort key: the log position, except for an extra dead-letter copy."""
        number, at = self._find(key)
        return key if at < 0 else self._chunks[number].positions[at]

    def body_position(self, key: int) -> int:
        """Return the position of the body of the message with this key."""
        position = self.message_id_of(key)
        return position if position < COPY else self._chunks[self._find(key)[0]].copies[key]

    def keys_with_bodies(self, start: int, end: int) -> Iterator[int]:
        """Yield the sort keys of the moved messages whose bodies have a log position in [start, end).

        This may scan all duplicate dead letters of the queue.
        """
        yield from map(self.key_of, self.positions_between(start, end))
        if next(self.duplicate_body_positions_between(start, end), None) is not None:
            yield from (
                key for chunk in self._chunks for key, body in sorted(chunk.copies.items()) if start <= body < end
            )

    def duplicate_body_positions_between(self, start: int, end: int) -> Iterator[int]:
        """Like `positions_between`, for the bodies that duplicate dead letters reference."""
        return self._copied.between(start, end)

    def positions_between(self, start: int, end: int) -> Iterator[int]:
        """Yield the positions of moved messages in [start, end), ascending. Do not modify the records meanwhile."""
        return self._keys_by_position.between(start, min(end, COPY))

    def positions_with_keys(self, start: int, end: int) -> Iterator[tuple[int, int]]:
        """Like `positions_between`, with the sort key of each message. This saves a search for each."""
        end = min(end, COPY)
        return takewhile(lambda pair: pair[0] < end, self._keys_by_position.items_from(start))

    def sample_keys(self, start: int, end: int, size: int) -> tuple[int, Iterator[int]]:
        """Return how many moved messages have a position in [start, end), and the sort keys of `size` of them."""
        return self._keys_by_position.sample(start, min(end, COPY), size)

    def is_moved(self, key: int) -> bool:
        """Return whether a key is that of a moved message."""
        return self._find(key)[1] >= 0

    def dump(self) -> list[object]:
        """Return all records in a canonical form, for comparing states."""
        return [chunk.row(at) for chunk in self._chunks for at in range(len(chunk.keys))]

    def digest_rows(self, turn: int) -> Window:
        """Return the subset of rows to hash in round `turn` of the consistency check between replicas."""
        return select_digest_window(self._chunks, (len(each.keys) for each in self._chunks), _MoveChunk.row, turn)

    def add_to_checkpoint(self, capture: Capture) -> bytes:
        """Add all records to a checkpoint, and return their page numbers."""
        return column_bytes(array(PAGE_NUMBERS, map(capture.include, self._chunks)))

    def load_pages(self, pages: bytes, reader: PageReader) -> None:
        """Fill this empty object from checkpoint pages."""
        for number in column_from_bytes(PAGE_NUMBERS, pages):
            chunk = _MoveChunk.decode(reader.read(number))
            reader.record_source_page(chunk, number)
            self._chunks.append(chunk)
            self._firsts.append(chunk.keys[0])
            self._records += len(chunk.keys)
            self.dead_letters += len(chunk.keys) - chunk.numbers.count(0)
            for position in chunk.copies.values():
                self._adjust_copy_count(position, 1)
            self._keys_by_position.add_all(chunk.positions, chunk.keys)


def _key_ranges(pairs: Iterator[tuple[int, int]]) -> Iterator[KeyRange]:
    first_key, first_position = next(pairs)
    count = 1
    for key, position in pairs:
        if key == first_key + count and position == first_position + count:
            count += 1
            continue
        yield KeyRange(first_key, first_position, count)
        first_key, first_position, count = key, position, 1
    yield KeyRange(first_key, first_position, count)
