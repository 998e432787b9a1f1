"""Moved messages: one record for each message of a queue that was not published to it (ADR-0004).

The records translate between order keys, which a queue sorts by, and positions, which clients name. The key of a
message that was not moved is its position, so a queue without moved messages has no records.
"""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from msgspec import Struct, msgpack

from sybline.state_machine.pages import NUMBERS as PAGE_NUMBERS
from sybline.state_machine.pages import Capture, Paged, PageReader
from sybline.state_machine.versions import Stored
from sybline.util.binary import KEYS, column_bytes, column_from

CHUNK_RECORDS: Final = 1024
CHUNK_PAIRS: Final = 1024
_FACT_NUMBERS: Final = "H"  # Two bytes per number.
_SPARE_FACTS: Final = 32  # Unreferenced metadata is compacted only beyond this many entries.
_NOWHERE: Final = 1 << 64  # subtracted from a number to make a key that no message has


class DeadLetterInfo(Stored, frozen=True):
    """The dead-letter metadata of a message: where it came from and why (D-2)."""

    queue: str  # the queue it came from
    reason: str
    delivery_count: int  # The failed attempts in that queue.
    first_failed_ms: int  # It is 0 if no attempt failed.
    last_failed_ms: int


class MoveRecord(Struct, frozen=True, gc=False):
    """One moved message."""

    position: int
    facts: DeadLetterInfo | None  # It is None for a redriven message.


class KeyRange(NamedTuple):
    """Messages with consecutive keys and consecutive positions."""

    key: int
    position: int
    messages: int


class MovesPage(Stored, frozen=True):
    """Records in key order. `numbers` indexes `facts` from 1, with 0 for a record without metadata."""

    keys: bytes
    positions: bytes
    numbers: bytes
    facts: list[DeadLetterInfo]


_encoder = msgpack.Encoder()
_decoder = msgpack.Decoder(MovesPage)


class _MoveChunk(Paged):
    """Up to CHUNK_RECORDS records in key order."""

    __slots__ = ("facts", "keys", "numbers", "positions")

    def __init__(self) -> None:
        super().__init__()
        self.keys = array(KEYS)
        self.positions = array(KEYS)
        self.numbers = array(_FACT_NUMBERS)  # index `facts`
        # Consecutive messages with equal metadata share one entry.
        self.facts: list[DeadLetterInfo | None] = [None]

    def append(self, key: int, position: int, facts: DeadLetterInfo | None) -> None:
        """Add a record at the end."""
        number = 0
        if facts is not None:
            if self.facts[-1] != facts:
                self.facts.append(facts)
            number = len(self.facts) - 1
        self.keys.append(key)
        self.positions.append(position)
        self.numbers.append(number)

    def find(self, key: int) -> int:
        """Return the index of a key, or -1 if it has no record."""
        at = bisect_left(self.keys, key)
        return at if at < len(self.keys) and self.keys[at] == key else -1

    def delete(self, at: int) -> None:
        """Remove a record."""
        del self.keys[at], self.positions[at], self.numbers[at]
        if len(self.facts) > 2 * len(self.keys) + _SPARE_FACTS:
            self._compact_facts()

    def _compact_facts(self) -> None:
        """Drop the metadata that no record references."""
        used = sorted({0, *self.numbers})
        numbers = {old: number for number, old in enumerate(used)}
        self.facts = [self.facts[old] for old in used]
        self.numbers = array(_FACT_NUMBERS, map(numbers.__getitem__, self.numbers))

    def encode(self, capture: Capture) -> bytes:
        page = MovesPage(
            column_bytes(self.keys),
            column_bytes(self.positions),
            column_bytes(self.numbers),
            [facts for facts in self.facts if facts is not None],
        )
        return _encoder.encode(page)

    @classmethod
    def decode(cls, page: bytes) -> "_MoveChunk":
        """Return the records in a page."""
        stored = _decoder.decode(page)
        chunk = cls()
        chunk.keys = column_from(KEYS, stored.keys)
        chunk.positions = column_from(KEYS, stored.positions)
        chunk.numbers = column_from(_FACT_NUMBERS, stored.numbers)
        chunk.facts += stored.facts
        return chunk


class MoveRecords:
    """The moved messages of one queue."""

    __slots__ = ("_chunks", "_firsts", "_keys_by_position", "_owner", "_records")

    def __init__(self, owner: Paged) -> None:
        """`owner` is the part whose page references the pages of the records."""
        self._owner = owner
        self._chunks: list[_MoveChunk] = []
        self._firsts: list[int] = []  # a key at or below the smallest of each chunk
        self._records = 0
        self._keys_by_position = SortedPairs()

    def __len__(self) -> int:
        return self._records

    def __iter__(self) -> Iterator[int]:
        """Yield the keys of all records, ascending."""
        for chunk in self._chunks:
            yield from chunk.keys

    def add(self, key: int, position: int, facts: DeadLetterInfo | None) -> None:
        """Record a message that moves in; `key` is above all others."""
        self._owner.changes()
        if not self._chunks or len(self._chunks[-1].keys) >= CHUNK_RECORDS:
            self._chunks.append(_MoveChunk())
            self._firsts.append(key)
        chunk = self._chunks[-1]
        chunk.changes()
        chunk.append(key, position, facts)
        self._keys_by_position.add(position, key)
        self._records += 1

    def forget(self, key: int, count: int) -> None:
        """Drop the records of messages that leave."""
        if not self._records:
            return
        for gone in range(key, key + count):
            self._forget(gone)

    def _forget(self, key: int) -> None:
        number, at = self._find(key)
        if at < 0:
            return
        self._owner.changes()
        chunk = self._chunks[number]
        chunk.changes()
        self._keys_by_position.remove(chunk.positions[at])
        chunk.delete(at)
        self._records -= 1
        if not chunk.keys:
            del self._chunks[number], self._firsts[number]

    def _find(self, key: int) -> tuple[int, int]:
        """Return the chunk of a record and its place there; the place is -1 when there is none."""
        number = bisect_right(self._firsts, key) - 1
        return number, -1 if number < 0 else self._chunks[number].find(key)

    def clear(self) -> None:
        """Drop all records."""
        self._owner.changes()
        self._chunks.clear()
        self._firsts.clear()
        self._keys_by_position.clear()
        self._records = 0

    def keep_only(self, kept: Iterable[tuple[int, int]]) -> None:
        """Drop all records but those of the (key, count) ranges given, which rise."""
        if not self._records:
            return
        records = [
            (key, origin)
            for start, count in kept
            for key in range(start, start + count)
            if (origin := self.get(key)) is not None
        ]
        self.clear()
        for key, origin in records:
            self.add(key, origin.position, origin.facts)

    def get(self, key: int) -> MoveRecord | None:
        """Return the record of a key, or None if the message was published to this queue."""
        number, at = self._find(key)
        if at < 0:
            return None
        chunk = self._chunks[number]
        return MoveRecord(chunk.positions[at], chunk.facts[chunk.numbers[at]])

    def facts_of(self, position: int) -> DeadLetterInfo | None:
        """Return the dead-letter metadata of the message at this position, or None if it has none."""
        record = self.get(self.key_of(position))
        return None if record is None else record.facts

    def key_of(self, position: int) -> int:
        """Return the key of a position in this queue, or a negative number if no message here can have it."""
        key = self._keys_by_position.get(position)
        if key is not None:
            return key
        # This number is the key of a moved message, so it is no message's position here: the id is bogus.
        return position - _NOWHERE if self.is_moved(position) else position

    def by_position(self, position: int, count: int) -> Iterator[KeyRange]:
        """Yield ranges in order of positions."""
        if not self._records:
            yield KeyRange(position, position, count)
            return
        yield from _key_ranges((self.key_of(at), at) for at in range(position, position + count))

    def by_key(self, key: int, count: int) -> Iterator[KeyRange]:
        """Yield ranges in order of keys."""
        if not self._records:
            yield KeyRange(key, key, count)
            return
        yield from _key_ranges((at, self.position(at)) for at in range(key, key + count))

    def position(self, key: int) -> int:
        """Return the position of the message with this key."""
        number, at = self._find(key)
        return key if at < 0 else self._chunks[number].positions[at]

    def positions_between(self, start: int, end: int) -> Iterator[int]:
        """Yield the positions of moved messages in [start, end), ascending; do not modify it while iterating."""
        return self._keys_by_position.between(start, end)

    def is_moved(self, key: int) -> bool:
        """Return whether a key is that of a moved message."""
        return self._find(key)[1] >= 0

    def capture(self, capture: Capture) -> bytes:
        """Include all records and return the numbers of their pages."""
        return column_bytes(array(PAGE_NUMBERS, map(capture.include, self._chunks)))

    def load_pages(self, pages: bytes, reader: PageReader) -> None:
        """Fill this empty object from pages."""
        for number in column_from(PAGE_NUMBERS, pages):
            chunk = _MoveChunk.decode(reader.read(number))
            reader.adopt(chunk, number)
            self._chunks.append(chunk)
            self._firsts.append(chunk.keys[0])
            self._records += len(chunk.keys)
        self._keys_by_position = SortedPairs(
            pair for chunk in self._chunks for pair in zip(chunk.positions, chunk.keys, strict=True)
        )


class SortedPairs:
    """Distinct numbers in ascending order, each with a value, 16 bytes a pair. A change moves at most one chunk."""

    __slots__ = ("_firsts", "_numbers", "_values")

    def __init__(self, pairs: Iterable[tuple[int, int]] = ()) -> None:
        """Take pairs in any order."""
        self._firsts: list[int] = []
        self._numbers: list[array[int]] = []
        self._values: list[array[int]] = []
        ordered = sorted(pairs)
        for start in range(0, len(ordered), CHUNK_PAIRS):
            numbers, values = zip(*ordered[start : start + CHUNK_PAIRS], strict=True)
            self._insert_chunk(len(self._firsts), array(KEYS, numbers), array(KEYS, values))

    def _insert_chunk(self, at: int, numbers: "array[int]", values: "array[int]") -> None:
        self._firsts.insert(at, numbers[0])
        self._numbers.insert(at, numbers)
        self._values.insert(at, values)

    def add(self, number: int, value: int) -> None:
        """Add a number that is not here."""
        if not self._firsts:
            self._insert_chunk(0, array(KEYS, (number,)), array(KEYS, (value,)))
            return
        at = self._chunk(number)
        numbers, values = self._numbers[at], self._values[at]
        place = bisect_right(numbers, number)
        numbers.insert(place, number)
        values.insert(place, value)
        self._firsts[at] = numbers[0]
        if len(numbers) > 2 * CHUNK_PAIRS:
            self._numbers[at], self._values[at] = numbers[:CHUNK_PAIRS], values[:CHUNK_PAIRS]
            self._insert_chunk(at + 1, numbers[CHUNK_PAIRS:], values[CHUNK_PAIRS:])

    def remove(self, number: int) -> None:
        """Remove a number that is here."""
        at = self._chunk(number)
        numbers = self._numbers[at]
        place = bisect_left(numbers, number)
        del numbers[place], self._values[at][place]
        if numbers:
            self._firsts[at] = numbers[0]
        else:
            del self._firsts[at], self._numbers[at], self._values[at]

    def clear(self) -> None:
        """Remove everything."""
        self._firsts.clear()
        self._numbers.clear()
        self._values.clear()

    def get(self, number: int) -> int | None:
        """Return the value of a number, or None if it is not here."""
        if not self._firsts:
            return None
        at = self._chunk(number)
        numbers = self._numbers[at]
        place = bisect_left(numbers, number)
        if place == len(numbers) or numbers[place] != number:
            return None
        return self._values[at][place]

    def first(self) -> int | None:
        """Return the smallest number."""
        return self._firsts[0] if self._firsts else None

    def between(self, start: int, end: int) -> Iterator[int]:
        """Yield the numbers in [start, end), ascending; do not modify it while iterating."""
        if not self._firsts:
            return
        at = self._chunk(start)
        skip = bisect_left(self._numbers[at], start)
        while at < len(self._numbers):
            for number in self._numbers[at][skip:]:
                if number >= end:
                    return
                yield number
            at, skip = at + 1, 0

    def _chunk(self, number: int) -> int:
        return max(bisect_right(self._firsts, number) - 1, 0)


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
