"""A table of numbered 128-bit digests that can be searched by number and by digest, at about 45 bytes a row."""

import struct
from array import array
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import Final, TypeAlias

from msgspec import msgpack

from sybline.state_machine.checkpoints.pages import NUMBERS as PAGE_NUMBERS
from sybline.state_machine.checkpoints.pages import Capture, Paged, PageReader
from sybline.state_machine.checkpoints.rows import Window, select_digest_window
from sybline.util.binary import KEYS, column_bytes, column_from_bytes

DIGEST_BYTES: Final = 16
CHUNK_ROWS: Final = 1_024
_ENTRY: Final = struct.Struct("8sQ")  # In the index: the start of a row's digest, and its number.
_BUCKET_MASK: Final = 0x0F  # With 12 bits, a search among a million rows scans 4 KiB.
INDEXED: Final = 1  # In the flags of a row. The other bits belong to the table's user.
_UNINDEXED: Final = bytes(flags & ~INDEXED for flags in range(256))
DigestRow: TypeAlias = tuple[int, bytes, int]  # The number, the digest, and the flags.


class _Chunk(Paged):
    """Neighbouring rows, as columns."""

    __slots__ = ("digests", "flags", "numbers")

    def __init__(self, numbers: bytes = b"", digests: bytes = b"", flags: bytes = b"") -> None:
        super().__init__()
        self.numbers = column_from_bytes(KEYS, numbers)
        self.digests = bytearray(digests)
        self.flags = bytearray(flags)

    def row(self, at: int) -> DigestRow:
        digest = bytes(self.digests[at * DIGEST_BYTES : (at + 1) * DIGEST_BYTES])
        flags = self.flags[at]
        return self.numbers[at], digest, flags if flags > INDEXED else bool(flags)  # Release 0.7.0 dumps a boolean.

    def encode(self, capture: Capture) -> bytes:
        return msgpack.encode((column_bytes(self.numbers), self.digests, self.flags))


def _bucket_of(digest: bytes | bytearray, flags: int) -> int:
    """The rows that are not indexed have buckets of their own, so that any number of them costs `find` nothing."""
    return (digest[-2] & _BUCKET_MASK) << 9 | digest[-1] << 1 | flags & INDEXED


def _offset_in(bucket: bytearray, number: int) -> int:
    offsets = range(0, len(bucket), _ENTRY.size)
    return bisect_left(offsets, number, key=lambda at: _ENTRY.unpack_from(bucket, at)[1]) * _ENTRY.size


class DigestTable:
    """Rows in the order of their numbers. Several may have the same digest, and `find` sees only the indexed ones.

    A dict would take three times the memory. So the index is a few thousand byte strings, which are scanned in C. It
    is derived, because random inserts would make every page of it dirty.
    """

    __slots__ = ("_buckets", "_chunks", "_firsts", "indexed", "indexed_by_flags", "owner")

    def __init__(self, owner: Paged) -> None:
        """Start empty. `owner`'s checkpoint page references this table's pages."""
        self.owner = owner
        self._chunks: list[_Chunk] = []
        self._firsts: list[int] = []  # For each chunk, a number at or below its rows, and above those of earlier ones.
        self._buckets: dict[int, bytearray] = {}  # The entries of each are in the order of their numbers.
        self.indexed = 0
        self.indexed_by_flags: defaultdict[int, int] = defaultdict(int)

    def __bool__(self) -> bool:
        return bool(self._chunks)

    # --- queries ---
    def find(self, digest: bytes) -> int | None:
        """Return the highest number of an indexed row with this digest, or None."""
        for number, _, _ in self.find_all(digest):
            return number
        return None

    def find_all(self, digest: bytes, *, is_indexed: bool = True) -> Iterator[DigestRow]:
        """Yield the indexed or the other rows with this digest, the highest first. Do not modify any meanwhile."""
        bucket = self._buckets.get(_bucket_of(digest, is_indexed), b"")
        start, at = digest[:8], len(bucket)
        while (at := bucket.rfind(start, 0, at + 7)) >= 0:
            if not at % _ENTRY.size:
                number = _ENTRY.unpack_from(bucket, at)[1]
                if (row := next(self.between(number, number + 1)))[1] == digest:
                    yield row

    def between(self, start: int, end: int) -> Iterator[DigestRow]:
        """Yield the rows whose numbers are in [start, end). Do not modify the table meanwhile."""
        for chunk, places in self._find_places(start, end):
            yield from map(chunk.row, places)

    def count_between(self, start: int, end: int) -> int:
        """Return how many rows have numbers in [start, end)."""
        return sum([len(places) for _, places in self._find_places(start, end)])

    def _find_places(self, start: int, end: int) -> Iterator[tuple[_Chunk, range]]:
        for place in range(max(0, bisect_right(self._firsts, start) - 1), bisect_left(self._firsts, end)):
            chunk = self._chunks[place]
            yield chunk, range(bisect_left(chunk.numbers, start), bisect_left(chunk.numbers, end))

    def first_number(self) -> int | None:
        """Return the lowest number, or None if the table is empty."""
        return self._chunks[0].numbers[0] if self._chunks else None

    # --- mutations ---
    def append(self, number: int, digest: bytes, flags: int) -> None:
        """Add a row whose number is above all others."""
        self.owner.mark_dirty()
        if not self._chunks or len(self._chunks[-1].flags) >= CHUNK_ROWS:
            if self._chunks:  # Free the memory that growing columns allocate in advance.
                last = self._chunks[-1]
                last.numbers, last.digests, last.flags = last.numbers[:], last.digests[:], last.flags[:]
            self._chunks.append(_Chunk())
            self._firsts.append(number)
        chunk = self._chunks[-1]
        chunk.mark_dirty()
        chunk.numbers.append(number)
        chunk.digests += digest
        chunk.flags.append(flags)
        self._index(number, digest, flags)

    def _index(self, number: int, digest: bytes, flags: int) -> None:
        place, entry = _bucket_of(digest, flags), _ENTRY.pack(digest, number)
        if (bucket := self._buckets.get(place)) is None:
            self._buckets[place] = bytearray(entry)
        elif _ENTRY.unpack_from(bucket, -_ENTRY.size)[1] < number:
            bucket += entry
        else:
            at = _offset_in(bucket, number)
            bucket[at:at] = entry
        if flags & INDEXED:
            self.indexed += 1
            self.indexed_by_flags[flags] += 1

    def remove(self, start: int, end: int, *, keeps_rows: bool = False) -> None:
        """Remove the rows whose numbers are in [start, end). With `keeps_rows`, they only lose INDEXED."""
        lowest = max(0, bisect_right(self._firsts, start) - 1)
        for place in range(bisect_left(self._firsts, end) - 1, lowest - 1, -1):
            chunk = self._chunks[place]
            first, stop = bisect_left(chunk.numbers, start), bisect_left(chunk.numbers, end)
            if first == stop or (keeps_rows and not self.indexed):
                continue
            self.owner.mark_dirty()
            chunk.mark_dirty()
            self._unindex(chunk, first, stop)
            if keeps_rows:
                chunk.flags[first:stop] = chunk.flags[first:stop].translate(_UNINDEXED)
                for at in range(first, stop):
                    self._index(*chunk.row(at))
            elif stop - first == len(chunk.flags):
                del self._chunks[place], self._firsts[place]
            else:
                del chunk.numbers[first:stop], chunk.flags[first:stop]
                del chunk.digests[first * DIGEST_BYTES : stop * DIGEST_BYTES]

    def _unindex(self, chunk: _Chunk, first: int, stop: int) -> None:
        for at in range(first, stop):
            number, flags = chunk.numbers[at], chunk.flags[at]
            place = _bucket_of(chunk.digests[at * DIGEST_BYTES : (at + 1) * DIGEST_BYTES], flags)
            bucket = self._buckets[place]
            found = 0 if _ENTRY.unpack_from(bucket)[1] == number else _offset_in(bucket, number)
            del bucket[found : found + _ENTRY.size]
            if not bucket:
                del self._buckets[place]
            if flags & INDEXED:
                self.indexed -= 1
                self.indexed_by_flags[flags] -= 1

    def keep_only(self, kept: Iterable[tuple[int, int]]) -> None:
        """Remove all rows outside `kept`, an ascending list of [start, end) ranges."""
        rows = [row for start, end in kept for row in self.between(start, end)]
        self.owner.mark_dirty()
        self._chunks, self._firsts, self._buckets, self.indexed = [], [], {}, 0
        self.indexed_by_flags.clear()
        for row in rows:
            self.append(*row)

    # --- checkpoints ---
    def dump(self) -> list[DigestRow]:
        """Return all rows in a canonical form, for comparing states."""
        return [chunk.row(at) for chunk in self._chunks for at in range(len(chunk.flags))]

    def digest_rows(self, turn: int) -> Window:
        """Return the subset of rows to hash in round `turn` of the consistency check between replicas."""
        return select_digest_window(self._chunks, (len(each.flags) for each in self._chunks), _Chunk.row, turn)

    def add_to_checkpoint(self, capture: Capture) -> bytes:
        """Add all rows to a checkpoint, and return their page numbers."""
        return column_bytes(array(PAGE_NUMBERS, map(capture.include, self._chunks)))

    def load_pages(self, pages: bytes, reader: PageReader) -> None:
        """Fill this empty table from checkpoint pages."""
        for page in column_from_bytes(PAGE_NUMBERS, pages):
            numbers, digests, flags = msgpack.decode(reader.read(page))
            chunk = _Chunk(numbers, digests, flags)
            self._chunks.append(chunk)
            self._firsts.append(chunk.numbers[0])
            reader.record_source_page(chunk, page)
            for at, number in enumerate(chunk.numbers):
                self._index(number, digests[at * DIGEST_BYTES : (at + 1) * DIGEST_BYTES], flags[at])

    def check_invariants(self) -> None:
        """Raise AssertionError if the index differs from the rows."""
        rows = self.dump()
        assert [row[0] for row in rows] == sorted({row[0] for row in rows})
        wanted = [_ENTRY.pack(digest, number) for number, digest, _ in rows]
        entries = [_ENTRY.pack(*each) for bucket in self._buckets.values() for each in _ENTRY.iter_unpack(bucket)]
        assert sorted(entries) == sorted(wanted)
        assert sum(flags & INDEXED for _, _, flags in rows) == self.indexed == sum(self.indexed_by_flags.values())
