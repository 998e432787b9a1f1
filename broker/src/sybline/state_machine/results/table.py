"""The results of all queues as packed rows in log order, with an index of their hashes.

Unlike those of other tables, the chunks are the same on every member, because a tick sweeps whole chunks. They
are memory mappings, which return to the operating system as they empty.
"""

import mmap
import struct
from array import array
from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Callable, Iterator
from hashlib import blake2b
from itertools import islice
from typing import Final, NamedTuple

from msgspec import msgpack

from sybline.state_machine.checkpoints.pages import NUMBERS as PAGE_NUMBERS
from sybline.state_machine.checkpoints.pages import Capture, Paged, PageReader, Table
from sybline.state_machine.checkpoints.rows import Window, select_digest_window
from sybline.state_machine.results.index import PLACE_BITS, RowIndex
from sybline.util.binary import KEYS, column_bytes, column_from_bytes

HASH_BYTES: Final = 16
PREFIX_BYTES: Final = 8  # The index has this much of a hash, and a row this much of its counter's.
NO_COUNTER: Final = bytes(PREFIX_BYTES)
CHUNK_ROWS: Final = 1 << PLACE_BITS
_ROW: Final = struct.Struct(f"<q{HASH_BYTES}s8sqq{PREFIX_BYTES}sIB3x")
_SLOT: Final = struct.Struct("<q")
_SWEEP_MS: Final = 10_000  # A chunk is swept at most this often.
_SWEPT_CHUNKS_MAX: Final = 2  # In one tick.
_NEVER: Final = (1 << 63) - 1
type Owner = tuple[int, str]  # A virtual host, and the name of a queue.


def hash_key(vhost: int, key: str, kind: bytes = b"result") -> bytes:
    """Return the hash by which the table knows a key. Each `kind` has keys of its own."""
    return blake2b(key.encode(), digest_size=HASH_BYTES, salt=vhost.to_bytes(8), person=kind).digest()


def hash_counter(vhost: int, name: str) -> bytes:
    """Return the hash by which the table knows a counter."""
    return hash_key(vhost, name, b"counter")


def hash_owner(owner: Owner) -> bytes:
    """Return what stands for a queue in its rows."""
    return hash_key(*owner, b"queue")[:8]


class ResultRow(NamedTuple):
    """A result, or a counter."""

    slot: int  # Twice the position of the store that has made it, plus one for a counter.
    hashed: bytes
    owner: bytes
    expires_ms: int  # In the time of `State.timer_ms`.
    number: int  # The origin of a result, or the value of a counter.
    counter: bytes
    size_bytes: int  # A counter has no body.
    rank: int

    @property
    def position(self) -> int:
        return self.slot // 2


class _Chunk(Paged):
    __slots__ = ("count", "data", "due_ms")

    def __init__(self) -> None:
        super().__init__()
        self.data, self.count = mmap.mmap(-1, CHUNK_ROWS * _ROW.size, access=mmap.ACCESS_COPY), 0
        self.due_ms = _NEVER  # No row expires much earlier.

    @property
    def packed(self) -> bytes:
        return self.data[: self.count * _ROW.size]

    def slot(self, at: int) -> int:
        return int(_SLOT.unpack_from(self.data, at * _ROW.size)[0])

    def row(self, at: int) -> ResultRow:
        return ResultRow(*_ROW.unpack_from(self.data, at * _ROW.size))

    def rows(self) -> list[ResultRow]:
        return list(map(ResultRow._make, _ROW.iter_unpack(self.packed)))

    def extend(self, packed: bytes, due_ms: int) -> None:
        self.mark_dirty()
        start = self.count * _ROW.size
        self.data[start : start + len(packed)] = packed
        self.count, self.due_ms = self.count + len(packed) // _ROW.size, min(self.due_ms, due_ms)

    def delete(self, at: int) -> None:
        self.mark_dirty()
        self.count -= 1
        self.data.move(at * _ROW.size, (at + 1) * _ROW.size, (self.count - at) * _ROW.size)
        if not (end := self.count * _ROW.size) % mmap.PAGESIZE and hasattr(mmap, "MADV_DONTNEED"):
            self.data.madvise(mmap.MADV_DONTNEED, end)

    def encode(self, capture: Capture) -> bytes:
        return msgpack.encode((self.due_ms, self.packed))


def _sweep_time(expires_ms: int) -> int:
    return expires_ms + -expires_ms % _SWEEP_MS


class ResultTable:
    """The rows, including expired ones that no tick has removed yet."""

    __slots__ = ("_chunks", "_due_ms", "_lookup", "_rows_of", "_starts", "bytes_in", "owners", "rescan", "rows_in")

    def __init__(self) -> None:
        self._chunks: list[_Chunk] = []
        self.owners = Table[bytes, Owner](256, lambda rows: msgpack.encode(list(rows.values())))
        self.rescan = 0  # Unless it is 0, ticks sweep all rows from this slot on, because a virtual host has gone.
        # Derived from the above:
        self._starts = array(KEYS)  # No row of a chunk is below its start, and none of an earlier chunk above.
        self._lookup = RowIndex()
        self._rows_of = Counter[bytes]()
        self.rows_in, self.bytes_in = Counter[int](), Counter[int]()  # By virtual host.
        self._due_ms = _NEVER

    # --- queries ---
    def __len__(self) -> int:
        return self.rows_in.total()

    def find(self, hashed: bytes, owner: bytes = b"") -> list[ResultRow]:
        """Return the rows of all queues with this hash or prefix, oldest first. `owner` may leave out others'."""
        places = [self._locate(*each) for each in self._lookup.find(hashed[:PREFIX_BYTES], owner)]
        return [row for number, at in places if (row := self._chunks[number].row(at)).hashed.startswith(hashed)]

    def find_own(self, hashed: bytes, owner: bytes) -> ResultRow | None:
        """Return one queue's row with this hash or prefix."""
        return next((each for each in self.find(hashed, owner) if each.owner == owner), None)

    def _locate(self, slot: int, guess: int = 0) -> tuple[int, int]:
        chunk = self._chunks[number := max(0, bisect_right(self._starts, slot) - 1)]
        if guess < chunk.count and chunk.slot(guess) == slot:
            return number, guess
        return number, bisect_left(range(chunk.count), slot, key=chunk.slot)

    def values_between(self, start: int, end: int) -> Iterator[ResultRow]:
        """Yield the rows whose values are at the log positions [start, end), in order."""
        number, first = self._locate(2 * start) if self._chunks else (0, 0)
        for chunk in islice(self._chunks, number, None):
            for row in map(chunk.row, range(first, chunk.count)):
                if row.slot >= 2 * end:
                    return
                if row.size_bytes:
                    yield row
            first = 0

    def next_due_ms(self) -> int | None:
        """Return when `sweep` next has expired rows to remove."""
        return None if self._due_ms == _NEVER else self._due_ms

    # --- mutations ---
    def append(self, row: ResultRow, owner: Owner) -> None:
        """Add a row with the highest slot."""
        if row.owner not in self.owners:
            self.owners.put(row.owner, owner)
        if not self._chunks or self._chunks[-1].count >= CHUNK_ROWS:
            self._chunks.append(_Chunk())
            self._starts.append(row.slot)
        chunk = self._chunks[-1]
        chunk.extend(_ROW.pack(*row), _sweep_time(row.expires_ms))
        self._due_ms = min(self._due_ms, chunk.due_ms)
        self._index(row, chunk.count - 1)

    def _index(self, row: ResultRow, place: int) -> None:
        self._lookup.add(row.hashed[:PREFIX_BYTES], row.owner, row.slot, place)
        self._count(row, 1)

    def _count(self, row: ResultRow, added: int) -> None:
        vhost, _ = self.owners[row.owner]
        self.rows_in[vhost] += added
        self.bytes_in[vhost] += added * row.size_bytes
        self._rows_of[row.owner] += added
        if not self._rows_of[row.owner]:
            del self._rows_of[row.owner]
            self.owners.remove(row.owner)

    def update(self, row: ResultRow) -> None:
        """Change the number of a row, or postpone its expiry."""
        number, at = self._locate(row.slot)
        self._chunks[number].mark_dirty()
        _ROW.pack_into(self._chunks[number].data, at * _ROW.size, *row)

    def remove(self, row: ResultRow) -> None:
        """Remove a row."""
        number, at = self._locate(row.slot)
        chunk = self._chunks[number]
        chunk.delete(at)
        self._lookup.remove(row.hashed[:PREFIX_BYTES], row.owner, row.slot)
        self._count(row, -1)
        if not chunk.count:
            del self._chunks[number], self._starts[number]
            self._due_ms = min((each.due_ms for each in self._chunks), default=_NEVER)
        elif number and chunk.count + (before := self._chunks[number - 1]).count <= CHUNK_ROWS // 2:
            before.extend(chunk.packed, chunk.due_ms)
            del self._chunks[number], self._starts[number]

    def sweep(self, now_ms: int, kept_until_ms: Callable[[ResultRow], int]) -> None:
        """Remove the expired rows of a few chunks."""
        if self.rescan and self._chunks:
            number, at = self._locate(self.rescan)
            number += at == self._chunks[number].count
            self.rescan = 0
            for chunk in self._chunks[number : number + 1]:
                self.rescan = chunk.slot(chunk.count - 1) + 1
                self._sweep_chunk(chunk, now_ms, kept_until_ms)
        for _ in range(_SWEPT_CHUNKS_MAX):
            if self._due_ms <= now_ms:
                self._sweep_chunk(next(each for each in self._chunks if each.due_ms <= now_ms), now_ms, kept_until_ms)
        self.rescan *= bool(self._chunks)

    def _sweep_chunk(self, chunk: _Chunk, now_ms: int, kept_until_ms: Callable[[ResultRow], int]) -> None:
        rows = [(row, kept_until_ms(row)) for row in chunk.rows()]
        chunk.mark_dirty()
        chunk.due_ms = min((_sweep_time(until_ms) for _, until_ms in rows if until_ms > now_ms), default=_NEVER)
        for row, until_ms in rows:
            if until_ms <= now_ms:
                self.remove(row)
        self._due_ms = min((each.due_ms for each in self._chunks), default=_NEVER)

    # --- checkpoints ---
    def dump(self) -> list[object]:
        """Return all chunks, in order."""
        return [(each.due_ms, each.rows()) for each in self._chunks]

    def digest_rows(self, turn: int) -> Window:
        """Return the subset of rows to hash in round `turn` of the consistency check between replicas."""
        return select_digest_window(self._chunks, (each.count for each in self._chunks), _Chunk.row, turn)

    def add_to_checkpoint(self, capture: Capture) -> bytes:
        """Add all rows to a checkpoint, and return what `load` needs."""
        if not (self._chunks or self.rescan):
            return b""
        pages = column_bytes(array(PAGE_NUMBERS, map(capture.include, self._chunks)))
        return msgpack.encode((pages, self.owners.add_to_checkpoint(capture), self.rescan))

    def load(self, root: bytes, reader: PageReader) -> None:
        """Fill this empty table from a checkpoint."""
        if not root:
            return
        pages, owners, self.rescan = msgpack.decode(root, type=tuple[bytes, bytes, int])
        self.owners.load(owners, reader, _decode_owners)
        for number in column_from_bytes(PAGE_NUMBERS, pages):
            chunk = _Chunk()
            due_ms, packed = msgpack.decode(reader.read(number), type=tuple[int, bytes])
            chunk.extend(packed, due_ms)
            self._chunks.append(chunk)
            self._starts.append(chunk.slot(0))
            self._due_ms = min(self._due_ms, chunk.due_ms)
            for place, row in enumerate(chunk.rows()):
                self._index(row, place)
            reader.record_source_page(chunk, number)

    def check_invariants(self) -> None:
        """Raise AssertionError if the derived values disagree with the rows."""
        rows = [row for each in self._chunks for row in each.rows()]
        assert rows == sorted(rows)
        assert all(self.find_own(row.hashed, row.owner) == row for row in rows)
        assert len(rows) == len(self)
        assert Counter(row.owner for row in rows) == self._rows_of
        assert set(self.owners) == set(self._rows_of)
        assert self._due_ms == min((each.due_ms for each in self._chunks), default=_NEVER)


def _decode_owners(page: bytes) -> list[tuple[bytes, Owner]]:
    return [(hash_owner(each), each) for each in msgpack.decode(page, type=list[tuple[int, str]])]
