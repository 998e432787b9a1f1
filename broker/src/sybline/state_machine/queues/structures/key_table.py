"""A columnar table of values for ranges of sort keys, the numbers by which a queue sorts its messages.

A row is (key, count, *values). Rows are mostly appended in key order, and can be removed anywhere. They are never
merged, so all members have the same rows even if their chunk boundaries differ.
"""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from heapq import heapify, heappop, heappush, heapreplace
from typing import Any, ClassVar, Final, TypeAlias

from msgspec import msgpack

from sybline.state_machine.checkpoints.pages import NUMBERS as PAGE_NUMBERS
from sybline.state_machine.checkpoints.pages import Capture, Paged, PageReader
from sybline.state_machine.checkpoints.rows import Window, select_digest_window
from sybline.util.binary import KEYS, NUMBERS, column_bytes, column_from_bytes

CHUNK_ROWS: Final = 256  # A timetable scans a chunk for each row that is due, so chunks are small.
OBJECTS: Final = "O"  # The type code of a column of strings or None. The others are those of `array`.
END: Final = 1 << 64  # Above every key.
_STALE_ENTRIES: Final = 64
Row: TypeAlias = tuple[Any, ...]


class _Chunk(Paged):
    """Neighbouring rows. The first two columns are the keys and the counts."""

    __slots__ = ("armed", "columns", "is_exact")

    def __init__(self, columns: list[Any]) -> None:
        super().__init__()
        self.columns = columns
        self.armed = END  # For a timetable: the time of its heap entry, which is at or before its earliest row.
        self.is_exact = False  # `armed` is the time of its earliest row.

    def remove_from_row(self, at: int, key: int, end: int) -> None:
        """Remove the messages in [key, end) from the row at `at`."""
        keys, counts = self.columns[0], self.columns[1]
        first, last = keys[at], keys[at] + counts[at]
        if first < key and end < last:
            for column in self.columns:
                column.insert(at, column[at])
            counts[at] = key - first
            keys[at + 1], counts[at + 1] = end, last - end
        elif first < key:
            counts[at] = key - first
        elif end < last:
            keys[at], counts[at] = end, last - end
        else:
            for column in self.columns:
                del column[at]
            self.is_exact = False

    def drop_rows(self, start: int, stop: int) -> int:
        """Remove whole rows, and return the number of their messages."""
        messages: int = sum(self.columns[1][start:stop])
        for column in self.columns:
            del column[start:stop]
        self.is_exact = False
        return messages

    def row(self, at: int) -> list[Any]:
        """Return a row in a canonical form, for comparing states."""
        return [column[at] for column in self.columns]

    def encode(self, capture: Capture) -> bytes:
        return msgpack.encode([each if isinstance(each, list) else column_bytes(each) for each in self.columns])


class _TextChunk(_Chunk):
    """Rows of a `TextTable`."""

    __slots__ = ()

    def __init__(self, columns: list[Any]) -> None:
        keys, counts, texts = columns
        super().__init__([keys, counts, [each.encode() if isinstance(each, str) else each for each in texts]])

    def row(self, at: int) -> list[Any]:
        key, count, utf8 = super().row(at)
        return [key, count, utf8.decode()]

    def encode(self, capture: Capture) -> bytes:
        keys, counts, texts = self.columns
        return msgpack.encode([column_bytes(keys), column_bytes(counts), [each.decode() for each in texts]])


class KeyTable:
    """Disjoint rows, sorted by key."""

    __slots__ = ("_chunks", "_codes", "_firsts", "messages", "owner")
    _CHUNK: ClassVar = _Chunk

    def __init__(self, owner: Paged, codes: str) -> None:
        """`owner`'s checkpoint page references this table's pages. `codes` has an array type code per value column."""
        self.owner = owner
        self._codes = KEYS + NUMBERS + codes
        self._chunks: list[_Chunk] = []
        self._firsts: list[int] = []  # For each chunk, a key at or below its rows, and above those of earlier chunks.
        self.messages = 0

    # --- mutations ---
    def append(self, *row: Any) -> None:
        """Add a row whose key is above all others."""
        self.owner.mark_dirty()
        self.messages += row[1]
        chunks = self._chunks
        if chunks and len((last := chunks[-1]).columns[0]) < CHUNK_ROWS:
            last.mark_dirty()
            for at, column in enumerate(last.columns):
                column.append(row[at])
            return
        if chunks:  # Free the memory that growing columns allocate in advance.
            chunks[-1].columns = [column[:] for column in chunks[-1].columns]
        pairs = zip(self._codes, row, strict=True)
        self._insert_chunk(len(chunks), [[value] if code == OBJECTS else array(code, [value]) for code, value in pairs])

    def extend(self, *columns: Sequence[Any]) -> None:
        """Like `append`, for many rows that are given as columns."""
        start = 0
        while start < len(columns[0]):
            self.append(*[column[start] for column in columns])  # This opens a chunk if the last one is full.
            chunk = self._chunks[-1]
            rest = slice(start + 1, start + 1 + CHUNK_ROWS - len(chunk.columns[0]))
            for stored, column in zip(chunk.columns, columns, strict=True):
                stored.extend(column[rest])
            self.messages += sum(columns[1][rest])
            self._on_rows_appended()
            start = rest.stop

    def _on_rows_appended(self) -> None:
        """Handle rows that were appended to the last chunk."""

    def insert(self, key: int, *values: Any, count: int = 1) -> None:
        """Add the row of messages that have none, at any key. A `DueTimeTable` has `put` for this."""
        if key >= self.end:
            self.append(key, count, *values)
            return
        number = bisect_right(self._firsts, key, 1) - 1
        chunk = self._chunks[number]
        self.owner.mark_dirty()
        chunk.mark_dirty()
        at = bisect_left(chunk.columns[0], key)
        for column, value in zip(chunk.columns, (key, count, *values), strict=True):
            column.insert(at, value)
        self._firsts[number] = min(self._firsts[number], key)
        self.messages += count
        self._split_if_large(number)

    def _split_if_large(self, number: int) -> None:
        chunk = self._chunks[number]
        if len(chunk.columns[0]) > 2 * CHUNK_ROWS:
            self._insert_chunk(number + 1, [column[CHUNK_ROWS:] for column in chunk.columns])
            chunk.columns, chunk.is_exact = [column[:CHUNK_ROWS] for column in chunk.columns], False

    def _insert_chunk(self, number: int, columns: list[Any]) -> None:
        self._chunks.insert(number, self._CHUNK(columns))
        self._firsts.insert(number, columns[0][0])

    def remove(self, key: int, end: int) -> None:
        """Remove the keys in [key, end) from the table, trimming or splitting rows as needed."""
        while key < end and (place := self._find(key)) is not None:
            number, at = place
            chunk = self._chunks[number]
            keys = chunk.columns[0]
            if (first := keys[at]) >= end:
                return
            last = first + chunk.columns[1][at]
            start, key = first if first > key else key, last if last < end else end
            self.owner.mark_dirty()
            chunk.mark_dirty()
            if last < end and start == first and (stop := bisect_left(keys, end) - 1) > at:
                self.messages -= chunk.drop_rows(at, stop)  # Only the row at `stop` can reach beyond the end.
                continue
            chunk.remove_from_row(at, start, key)
            self.messages -= key - start
            if not keys:
                del self._chunks[number], self._firsts[number]
            else:
                self._split_if_large(number)

    def keep_only(self, kept: Iterable[tuple[int, int]]) -> None:
        """Remove all messages outside `kept`, an ascending list of [key, end) ranges."""
        rows = [row for key, end in kept for row in self.between(key, end)]
        self._clear()
        for row in rows:
            self.append(*row)

    def compact(self) -> None:
        """Pack the rows into full chunks, which frees the memory of removed rows."""
        chunks = self._chunks[::-1]
        self._clear()
        while chunks:
            self.extend(*chunks.pop().columns)

    def _clear(self) -> None:
        self.owner.mark_dirty()
        self._chunks, self._firsts, self.messages = [], [], 0

    # --- queries ---
    @property
    def end(self) -> int:
        """The key behind the last row, or 0 if there is none."""
        return int(self._chunks[-1].columns[0][-1] + self._chunks[-1].columns[1][-1]) if self._chunks else 0

    def count_rows(self) -> int:
        """Return the number of rows."""
        return sum([len(each.columns[0]) for each in self._chunks])

    def _find(self, key: int) -> tuple[int, int] | None:
        """Return the chunk and the index of the first row that ends after `key`."""
        if not self._chunks:
            return None
        number = bisect_right(self._firsts, key, 1) - 1
        columns = self._chunks[number].columns
        keys, counts = columns[0], columns[1]
        at = bisect_right(keys, key)
        if at and key < keys[at - 1] + counts[at - 1]:
            return number, at - 1
        if at < len(keys):
            return number, at
        return (number + 1, 0) if number + 1 < len(self._chunks) else None

    def between(self, key: int, end: int) -> Iterator[Row]:
        """Yield the rows, cut to [key, end). Do not modify the table meanwhile."""
        number, start = self._find(key) or (len(self._chunks), 0)
        while number < len(self._chunks):
            keys, counts, *values = self._chunks[number].columns
            for at in range(start, len(keys)):
                if keys[at] >= end:
                    return
                first = max(key, keys[at])
                yield first, min(end, keys[at] + counts[at]) - first, *[column[at] for column in values]
            number, start = number + 1, 0

    def columns_between(self, key: int, end: int) -> Iterator[list[Any]]:
        """Yield the rows that overlap [key, end), uncut, as copies of each chunk's columns."""
        number, start = self._find(key) or (len(self._chunks), 0)
        while number < len(self._chunks) and (columns := self._chunks[number].columns)[0][start] < end:
            stop = bisect_left(columns[0], end)
            yield [column[start:stop] for column in columns]
            number, start = number + 1, 0

    def at(self, key: int) -> Row | None:
        """Return the row of one message, or None if it has none."""
        place = self._find(key)
        if place is None:
            return None
        columns, at = self._chunks[place[0]].columns, place[1]
        return None if columns[0][at] > key else (key, 1, *[column[at] for column in columns[2:]])

    def __iter__(self) -> Iterator[Row]:
        for chunk in self._chunks:
            yield from zip(*chunk.columns, strict=True)

    # --- checkpoints ---
    def dump(self) -> list[Row]:
        """Return all rows in a canonical form, for comparing states."""
        return list(self)

    def digest_rows(self, turn: int) -> Window:
        """Return the subset of rows to hash in round `turn` of the consistency check between replicas."""
        lengths = (len(each.columns[0]) for each in self._chunks)
        return select_digest_window(self._chunks, lengths, self._CHUNK.row, turn)

    def add_to_checkpoint(self, capture: Capture) -> bytes:
        """Add all rows to a checkpoint, and return their page numbers."""
        return column_bytes(array(PAGE_NUMBERS, map(capture.include, self._chunks)))

    def load_pages(self, pages: bytes, reader: PageReader) -> None:
        """Fill this empty table from checkpoint pages."""
        for number in column_from_bytes(PAGE_NUMBERS, pages):
            stored = zip(self._codes, msgpack.decode(reader.read(number)), strict=True)
            columns = [each if code == OBJECTS else column_from_bytes(code, each) for code, each in stored]
            self._insert_chunk(len(self._chunks), columns)
            reader.record_source_page(self._chunks[-1], number)
            self.messages += sum(columns[1])


class TextTable(KeyTable):
    """A `KeyTable` of texts. They are UTF-8 in memory, and strings in checkpoints and dumps.

    A string would take up to four bytes for each character, and keep a second copy once it was encoded.
    """

    __slots__ = ()
    _CHUNK: ClassVar = _TextChunk

    def __init__(self, owner: Paged) -> None:
        super().__init__(owner, OBJECTS)

    def utf8_at(self, key: int) -> bytes:
        """Return the text of a key that has one."""
        row = self.at(key)
        assert row is not None
        return bytes(row[2])

    def dump(self) -> list[Row]:
        return [(key, count, utf8.decode()) for key, count, utf8 in self]


class DueTimeTable(KeyTable):
    """A `KeyTable` whose first value column is a due time. Its heap has one entry per chunk, not per row."""

    __slots__ = ("_heap",)

    def __init__(self, owner: Paged, codes: str = "") -> None:
        """`codes` has the `array` type code of each value column after the due time."""
        super().__init__(owner, KEYS + codes)
        self._heap: list[tuple[int, int]] = []  # `armed` and the first key of a chunk, plus stale entries.

    def append(self, *row: Any) -> None:
        super().append(*row)
        if row[2] < self._chunks[-1].armed:
            self._index_due_time(len(self._chunks) - 1, row[2])

    def set_due_time(self, key: int, time_ms: int) -> bool:
        """Change the time of one message, or return False if it has no row."""
        if (row := self.at(key)) is None:
            return False
        self.remove(key, key + 1)
        self.put(key, 1, time_ms, *row[3:])
        return True

    def put(self, key: int, count: int, time_ms: int, *values: Any) -> None:
        """Add the row of messages that have none, at any key."""
        after = bisect_right(self._firsts, key, 1)
        if after < len(self._firsts) and self._firsts[after] < key + count:  # That chunk's first rows have gone.
            self._firsts[after] = key + count
            self._index_due_time(after, min(self._chunks[after].columns[2]))
        self.insert(key, time_ms, *values, count=count)
        number = bisect_right(self._firsts, key) - 1
        self._index_due_time(number, min(self._chunks[number].columns[2]))

    def _on_rows_appended(self) -> None:
        if (time_ms := min(self._chunks[-1].columns[2])) < self._chunks[-1].armed:
            self._index_due_time(len(self._chunks) - 1, time_ms)

    def _insert_chunk(self, number: int, columns: list[Any]) -> None:
        super()._insert_chunk(number, columns)
        self._index_due_time(number, min(columns[2]))

    def _index_due_time(self, number: int, time_ms: int) -> None:
        chunk = self._chunks[number]
        chunk.armed, chunk.is_exact = time_ms, True
        heappush(self._heap, (time_ms, self._firsts[number]))
        if len(self._heap) > 2 * len(self._chunks) + _STALE_ENTRIES:
            self._heap = [(each.armed, first) for each, first in zip(self._chunks, self._firsts, strict=True)]
            heapify(self._heap)

    def _earliest_chunk(self) -> _Chunk | None:
        heap, firsts = self._heap, self._firsts
        while heap:
            time_ms, first = heap[0]
            number = bisect_right(firsts, first) - 1
            if number < 0 or firsts[number] != first or (chunk := self._chunks[number]).armed != time_ms:
                heappop(heap)
            elif chunk.is_exact:
                return chunk
            else:
                chunk.armed, chunk.is_exact = min(chunk.columns[2]), True
                heapreplace(heap, (chunk.armed, first))
        return None

    def earliest_ms(self) -> int | None:
        """Return the earliest time, or None if the table is empty."""
        chunk = self._earliest_chunk()
        return None if chunk is None else chunk.armed

    def first_due(self, now_ms: int) -> Row | None:
        """Return the first row by (time, key), unless its time is after `now_ms`."""
        # No row is earlier than the top of the heap. So a lease need not scan the chunk from which acks remove rows.
        chunk = self._earliest_chunk() if self._heap and self._heap[0][0] <= now_ms else None
        if chunk is None or chunk.armed > now_ms:
            return None
        at = chunk.columns[2].index(chunk.armed)
        return tuple([column[at] for column in chunk.columns])

    def take_due(self, now_ms: int, messages: int) -> list[Row]:
        """Remove and return up to `messages` messages that are due at `now_ms`, ordered by (time, key)."""
        rows: list[Row] = []
        while messages and (chunk := self._earliest_chunk()) is not None and chunk.armed <= now_ms:
            columns = chunk.columns
            times = columns[2]
            at = times.index(chunk.armed)
            count = columns[1][at]
            if count > messages or len(times) == 1:
                key, count = columns[0][at], min(count, messages)
                rows.append((key, count, *[column[at] for column in columns[2:]]))
                self.remove(key, key + count)
            else:  # The row and its chunk need no search, and the chunk's entry is at the top of the heap.
                self.owner.mark_dirty()
                chunk.mark_dirty()
                rows.append(tuple([column.pop(at) for column in columns]))
                self.messages -= count
                chunk.armed = min(times)
                heapreplace(self._heap, (chunk.armed, self._heap[0][1]))
            messages -= count
        return rows
