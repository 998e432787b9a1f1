"""Incremental, copy-on-write checkpoints: a state of any size is written as of one moment while it keeps changing.

The state is divided into parts, and each part is written as one page. A part keeps its page number until it changes, so
an unchanged part is never written again. A checkpoint in progress (`Capture`) assigns page numbers to all dirty parts
at once, and encodes them later in batches. If a part is about to change before it was encoded, it is encoded
immediately. Page numbers are local to a member, and no command depends on them.

A `Table` is a dict whose rows are divided into such parts.
"""

from array import array
from collections import OrderedDict, deque
from collections.abc import Callable, Container, Iterable, Iterator
from itertools import islice
from typing import Final, NamedTuple, TypeAlias

from sybline.state_machine.checkpoints.rows import Window, select_digest_window
from sybline.util.binary import column_bytes, column_from_bytes

NUMBERS: Final = "Q"
_PAGE_COST_BYTES: Final = 4096
ReadPage: TypeAlias = Callable[[int], bytes]  # Returns a page of the newest checkpoint, by its number.


class Page(NamedTuple):
    """One encoded part of the state. Page numbers are positive, and a member never reuses one."""

    number: int
    data: bytes


class Paged:
    """A part of the state with its own checkpoint page. Call `mark_dirty` before every change."""

    __slots__ = ("capture", "page")

    def __init__(self) -> None:
        self.page = 0  # The number of its current page, or 0 if the part is dirty.
        self.capture: Capture | None = None  # the capture that has numbered it and not encoded it yet

    def mark_dirty(self) -> None:
        """Mark the part as dirty before a change. If a checkpoint in progress needs the old content, encode it now."""
        if self.page:
            if self.capture is not None:
                self.capture.encode_part(self)
            self.page = 0

    def encode(self, capture: "Capture") -> bytes:
        """Return the bytes of the page, and add the parts that it references to the capture."""
        raise AssertionError(f"{type(self).__name__} does not implement checkpoint page encoding")

    @property
    def is_evicted(self) -> bool:
        """Return whether this part was evicted from memory, and exists only on disk."""
        return False

    def on_saved(self, read_page: ReadPage) -> None:
        """Hook called once the part's page is on disk. A part that commands never read may then free its memory."""


def _page_cost_bytes(page: Page) -> int:
    """Return how much of the budget of `Capture.collect` a page uses. Small pages have a minimum cost."""
    return max(len(page.data), _PAGE_COST_BYTES)


class Capture:
    """A checkpoint in progress: a copy-on-write view of the state that is being written to disk."""

    def __init__(
        self, first_page: int, read_later: ReadPage | None = None, stored: Container[int] | None = None
    ) -> None:
        """Start a capture. If some earlier pages are damaged, `stored` lists the intact ones."""
        self._read_later = read_later
        self._stored = stored
        self.next_page = first_page  # above the number of every page
        self._first_page = first_page
        self._root = b""
        self._needed = array(NUMBERS)
        self._waiting: deque[Paged] = deque()  # The parts to encode; some may be encoded already.
        self._left = 0  # parts in `_waiting` that are not encoded yet
        self._ready: list[Page] = []  # encoded and not collected
        self._numbered: list[Paged] = []

    # --- adding parts ---
    def include(self, part: Paged) -> int:
        """Return the number of a part's page. A part without a page gets a number and is encoded later."""
        if not part.page or (self._stored is not None and self.has_damaged_page((part.page,)) and not part.is_evicted):
            part.page = self.next_page
            part.capture = self
            self.next_page += 1
            self._waiting.append(part)
            self._numbered.append(part)
            self._left += 1
        self._needed.append(part.page)
        return part.page

    def has_damaged_page(self, pages: Iterable[int]) -> bool:
        """Return whether one of these pages is damaged."""
        stored = self._stored
        return stored is not None and any(each < self._first_page and each not in stored for each in pages)

    def include_stored_pages(self, pages: "array[int]") -> None:
        """Keep already stored pages in this checkpoint, because an unchanged page references them."""
        self._needed.extend(pages)

    def set_root(self, root: bytes) -> None:
        """Set the root, which references all pages."""
        self._root = root

    def encode_part(self, part: Paged) -> None:
        """Encode a part's current content as a page of this capture."""
        number = part.page
        part.capture = None
        self._left -= 1
        self._ready.append(Page(number, part.encode(self)))

    # --- collecting pages ---
    def collect(self, bytes_max: int) -> list[Page]:
        """Return the next new pages, stopping once they reach `bytes_max`."""
        ready, self._ready = self._ready, []
        left = bytes_max - sum(map(_page_cost_bytes, ready))
        while left > 0 and self._waiting:
            part = self._waiting.popleft()
            if part.capture is not self:
                continue
            self.encode_part(part)
            ready += self._ready
            left -= sum(map(_page_cost_bytes, self._ready))
            self._ready = []
        return ready

    @property
    def is_whole(self) -> bool:
        """Return whether `collect` has returned all new pages."""
        return not self._left and not self._ready

    def root(self) -> bytes:
        """Return the root, which references all pages."""
        return self._root

    def pages(self) -> "array[int]":
        """Return the numbers of all pages of the state, new and old."""
        return self._needed

    def end(self, *, saved: bool) -> None:
        """End the capture. Unless `saved` confirms that the new pages are durable, their parts become dirty again."""
        for part in self._numbered:
            if part.capture is self:
                part.capture = None
            if not saved and self._first_page <= part.page < self.next_page:
                part.page = 0
            elif part.page and self._read_later is not None:
                part.on_saved(self._read_later)


class PageReader:
    """Reads the pages of a checkpoint while the state is being loaded."""

    def __init__(self, read: Callable[[int], bytes], *, is_kept: bool, read_later: ReadPage | None = None) -> None:
        """With `is_kept`, the pages stay on disk under their numbers, so the next checkpoint may reference them."""
        self.read = read
        self.read_later = read_later if is_kept else None  # Unlike `read`, it works after the load too.
        self._is_kept = is_kept

    def record_source_page(self, part: Paged, number: int) -> None:
        """Record the page that a part was loaded from, so that the next checkpoint can reuse it."""
        part.page = number if self._is_kept else 0
        if self.read_later is not None:
            part.on_saved(self.read_later)


# --- tables ---


class _Rows[K, V](Paged):
    """Neighbouring rows of a table that share a page."""

    __slots__ = ("is_full", "number", "rows", "table")

    def __init__(self, table: "Table[K, V]", number: int) -> None:
        super().__init__()
        self.table = table
        self.number = number
        self.is_full = False  # it gets no further row
        self.rows: dict[K, V] = {}

    def encode(self, capture: Capture) -> bytes:
        return self.table.encode_rows(self.rows)


class Table[K, V]:
    """A dict in insertion order that is stored as pages. Use `get_for_update` to modify a row in place."""

    __slots__ = ("_chunk_of", "_chunks", "_numbers", "_rows_max", "encode_rows")

    def __init__(self, rows_max: int, encode_rows: Callable[[dict[K, V]], bytes]) -> None:
        """`rows_max` is the number of rows per page, and `encode_rows` returns the bytes of a page."""
        self.encode_rows = encode_rows
        self._rows_max = rows_max
        self._chunks: OrderedDict[int, _Rows[K, V]] = OrderedDict()
        self._numbers = 0
        self._chunk_of: dict[K, _Rows[K, V]] = {}

    # --- queries ---
    def __len__(self) -> int:
        return len(self._chunk_of)

    def __contains__(self, key: K) -> bool:
        return key in self._chunk_of

    def __getitem__(self, key: K) -> V:
        return self._chunk_of[key].rows[key]

    def get(self, key: K) -> V | None:
        """Return the value of a key, or None."""
        chunk = self._chunk_of.get(key)
        return None if chunk is None else chunk.rows[key]

    def __iter__(self) -> Iterator[K]:
        for chunk in self._chunks.values():
            yield from chunk.rows

    def values(self) -> Iterator[V]:
        """Yield the values, in order."""
        for chunk in self._chunks.values():
            yield from chunk.rows.values()

    def items(self) -> Iterator[tuple[K, V]]:
        """Yield keys and values, in order."""
        for chunk in self._chunks.values():
            yield from chunk.rows.items()

    def first(self) -> tuple[K, V] | None:
        """Return the first row."""
        return next(self.items(), None)

    # --- mutations ---
    def get_for_update(self, key: K) -> V:
        """Mark the row's page as dirty, and return its value for an in-place change."""
        chunk = self._chunk_of[key]
        chunk.mark_dirty()
        return chunk.rows[key]

    def put(self, key: K, value: V, *, alone: bool = False) -> None:
        """Replace a row's value, or append a row. With `alone`, a new row gets its own page."""
        chunk = self._chunk_of.get(key)
        if chunk is None:
            last = self._last_chunk()
            is_open = last is not None and not last.is_full and not alone
            chunk = self._chunk_of[key] = last if last is not None and is_open else self._new_chunk()
        chunk.mark_dirty()
        chunk.rows[key] = value
        chunk.is_full = chunk.is_full or alone or len(chunk.rows) >= self._rows_max

    def copy_before(self, key: K, new_key: K) -> None:
        """Insert a copy of the row `key` under `new_key`, directly before the original."""
        chunk = self._chunk_of[new_key] = self._chunk_of[key]
        chunk.mark_dirty()
        rows = list(chunk.rows.items())
        rows.insert(list(chunk.rows).index(key), (new_key, chunk.rows[key]))
        if len(rows) > self._rows_max:
            numbers, rest, half = list(self._chunks), self._new_chunk(), len(rows) // 2
            rows, rest.rows = rows[:half], dict(rows[half:])
            self._chunk_of.update(dict.fromkeys(rest.rows, rest))
            for later in numbers[numbers.index(chunk.number) + 1 :]:
                self._chunks.move_to_end(later)
        chunk.rows = dict(rows)

    def _last_chunk(self) -> _Rows[K, V] | None:
        return self._chunks[next(reversed(self._chunks))] if self._chunks else None

    def _new_chunk(self) -> _Rows[K, V]:
        self._numbers += 1
        chunk = self._chunks[self._numbers] = _Rows(self, self._numbers)
        return chunk

    def remove(self, key: K) -> V:
        """Remove a row and return its value."""
        chunk = self._chunk_of.pop(key)
        chunk.mark_dirty()
        value = chunk.rows.pop(key)
        if not chunk.rows:
            del self._chunks[chunk.number]
        return value

    def move_to_end(self, key: K, *, alone: bool = False) -> None:
        """Move a row to the end. With `alone`, a large row gets its own page, so that no page is slow to encode."""
        chunk = self._chunk_of[key]
        if len(chunk.rows) == 1 and (alone or self._rows_max == 1):
            self._chunks.move_to_end(chunk.number)  # the order of pages is stored outside them
            chunk.is_full = True
        elif alone or chunk is not self._last_chunk() or next(reversed(chunk.rows)) != key:
            self.put(key, self.remove(key), alone=alone)

    def replace_and_move_to_end(self, key: K, value: V) -> None:
        """Replace a row's value and move it to the end. The row must be alone on its page."""
        chunk = self._chunk_of[key]
        chunk.mark_dirty()
        chunk.rows[key] = value
        self._chunks.move_to_end(chunk.number)

    def clear(self) -> None:
        """Remove everything."""
        self._chunks.clear()
        self._chunk_of.clear()

    def dump(self) -> bytes:
        """Return all rows as one page, regardless of how they are chunked."""
        return self.encode_rows(dict(self.items()))

    def digest_rows(self, turn: int) -> Window:
        """Return the subset of rows to hash in round `turn` of the consistency check between replicas."""
        chunks = list(self._chunks.values())
        return select_digest_window(chunks, [len(each.rows) for each in chunks], self._encode_row, turn, are_large=True)

    def _encode_row(self, chunk: _Rows[K, V], at: int) -> bytes:
        return self.encode_rows(dict(islice(chunk.rows.items(), at, at + 1)))

    # --- pages ---
    def add_to_checkpoint(self, capture: Capture) -> bytes:
        """Add all rows to a checkpoint, and return their page numbers in order."""
        return column_bytes(array(NUMBERS, map(capture.include, self._chunks.values())))

    def load(self, pages: bytes, reader: PageReader, decode: Callable[[bytes], Iterable[tuple[K, V]]]) -> None:
        """Fill an empty table from its pages."""
        for number in column_from_bytes(NUMBERS, pages):
            chunk = self._new_chunk()
            chunk.rows.update(decode(reader.read(number)))
            chunk.is_full = True  # rows that come later begin a new page
            self._chunk_of.update(dict.fromkeys(chunk.rows, chunk))
            reader.record_source_page(chunk, number)
