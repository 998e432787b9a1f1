"""Idempotency keys as rows of a fixed size, in memory mappings that return to the operating system as they expire.

Rows are only appended, and expire from the front. Each has a serial number, and links to the previous row of its
bucket. A link to an expired row ends the chain, so expiry never touches the index. Serial numbers, links and buckets
are local to a process, and no result depends on them.
"""

import mmap
import struct
from array import array
from collections.abc import Iterator
from typing import Final, TypeAlias

from sybline.state_machine.checkpoints.pages import NUMBERS as PAGE_NUMBERS
from sybline.state_machine.checkpoints.pages import Capture, Paged, PageReader
from sybline.state_machine.checkpoints.rows import Window, select_digest_window
from sybline.util.binary import column_bytes, column_from_bytes

HASH_BYTES: Final = 16
DIGEST_BYTES: Final = 8  # It only detects a key that its own user reuses by mistake.
KeyRow: TypeAlias = tuple[bytes, bytes, int, int, int]  # Hash, request digest, answer, expiry, and virtual host.
_ROW: Final = struct.Struct(f"<{HASH_BYTES}s{DIGEST_BYTES}sqqI")
CHUNK_ROWS: Final = 2_048
_BUCKETS: Final = 1 << 16  # A search among a million rows follows 15 links.


def _map_zeros(size_bytes: int) -> mmap.mmap:
    """Return private memory that is resident only where it is written."""
    return mmap.mmap(-1, size_bytes, access=mmap.ACCESS_COPY)


class _Chunk(Paged):
    """Neighbouring rows. Those in [first, end) have not expired."""

    __slots__ = ("data", "end", "first", "links")

    def __init__(self) -> None:
        super().__init__()
        self.data = _map_zeros(CHUNK_ROWS * (_ROW.size + 4))
        self.links = memoryview(self.data)[CHUNK_ROWS * _ROW.size :].cast("I")  # The distance in serial numbers, or 0.
        self.first = self.end = 0

    def row(self, at: int) -> KeyRow:
        """Return a row, counted from the first that has not expired."""
        return _ROW.unpack_from(self.data, (self.first + at) * _ROW.size)

    def encode(self, capture: Capture) -> bytes:
        return self.data[self.first * _ROW.size : self.end * _ROW.size]


class HashedKeys:
    """Rows in the order of their expiry. A later row hides an earlier one with the same hash."""

    __slots__ = ("_base", "_chunks", "_count", "_heads")

    def __init__(self) -> None:
        self._chunks: list[_Chunk] = []
        self._base = CHUNK_ROWS  # The serial number at which the first chunk begins. No row has 0.
        self._count = 0
        self._heads: memoryview | None = None  # The newest row of each bucket, unless the table is empty.

    # --- queries ---
    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[KeyRow]:
        return (chunk.row(at) for chunk in self._chunks for at in range(chunk.end - chunk.first))

    def first(self) -> KeyRow | None:
        """Return the oldest row."""
        return self._chunks[0].row(0) if self._chunks else None

    def find(self, hashed: bytes) -> KeyRow | None:
        """Return the newest row with this hash."""
        if self._heads is None:
            return None
        chunks = self._chunks
        # Python's hash differs between processes, so no client can crowd a bucket.
        place, oldest = self._heads[hash(hashed) % _BUCKETS] - self._base, chunks[0].first
        while place >= oldest:
            chunk, at = chunks[place // CHUNK_ROWS], place % CHUNK_ROWS
            start = at * _ROW.size
            if chunk.data[start : start + HASH_BYTES] == hashed:
                return _ROW.unpack_from(chunk.data, start)
            if not (distance := chunk.links[at]):
                break
            place -= distance
        return None

    # --- mutations ---
    def append(self, row: KeyRow) -> None:
        """Add a row that expires last."""
        if self._heads is None:
            self._heads = memoryview(_map_zeros(8 * _BUCKETS)).cast("Q")
        if not self._chunks or self._chunks[-1].end == CHUNK_ROWS:
            self._chunks.append(_Chunk())
        chunk, bucket = self._chunks[-1], hash(row[0]) % _BUCKETS
        chunk.mark_dirty()
        _ROW.pack_into(chunk.data, chunk.end * _ROW.size, *row)
        serial, previous = self._base + (len(self._chunks) - 1) * CHUNK_ROWS + chunk.end, self._heads[bucket]
        chunk.links[chunk.end] = serial - previous if previous >= self._base else 0
        self._heads[bucket] = serial
        chunk.end += 1
        self._count += 1

    def remove_first(self) -> None:
        """Remove the oldest row."""
        chunk = self._chunks[0]
        chunk.mark_dirty()
        chunk.first += 1
        self._count -= 1
        if chunk.first == chunk.end:
            del self._chunks[0]
            self._base += CHUNK_ROWS
        if not self._chunks:
            self._heads = None

    # --- checkpoints ---
    def dump(self) -> list[KeyRow]:
        """Return all rows, in order."""
        return list(self)

    def digest_rows(self, turn: int) -> Window:
        """Return the subset of rows to hash in round `turn` of the consistency check between replicas."""
        return select_digest_window(self._chunks, (each.end - each.first for each in self._chunks), _Chunk.row, turn)

    def add_to_checkpoint(self, capture: Capture) -> bytes:
        """Add all rows to a checkpoint, and return their page numbers in order."""
        return column_bytes(array(PAGE_NUMBERS, map(capture.include, self._chunks)))

    def load(self, pages: bytes, reader: PageReader) -> None:
        """Fill this empty table from checkpoint pages, each of which becomes one chunk."""
        for number in column_from_bytes(PAGE_NUMBERS, pages):
            self._chunks.append(chunk := _Chunk())
            for row in _ROW.iter_unpack(reader.read(number)):
                self.append(row)
            reader.record_source_page(chunk, number)
