"""The base of all deduplication tables, whose rows are kept in expiry order."""

from collections.abc import Callable, Iterable

from sybline.state_machine.checkpoints.pages import Capture, PageReader, Table
from sybline.state_machine.checkpoints.rows import Expand, expand_rows


class ExpiringTable[K, V]:
    """A table that is kept in expiry order, so that its first row expires first."""

    __slots__ = ("_decode", "_due_ms", "rows")

    def __init__(
        self, rows: Table[K, V], decode: Callable[[bytes], Iterable[tuple[K, V]]], due_ms: Callable[[V], int]
    ) -> None:
        """`decode` reads a page of the table. `due_ms` returns when a row expires."""
        self.rows = rows
        self._decode = decode
        self._due_ms = due_ms

    def forget(self, key: K) -> None:
        """Remove a row, if it exists."""
        if key in self.rows:
            self.rows.remove(key)

    def _first(self) -> tuple[K, V] | None:
        return self.rows.first()

    def next_due_ms(self) -> int | None:
        """Return when the next row expires, or None if the table is empty."""
        first = self._first()
        return None if first is None else self._due_ms(first[1])

    def expire(self, now_ms: int, budget: int) -> int:
        """Remove up to `budget` expired rows, and return how many."""
        used = 0
        while used < budget:
            first = self._first()
            if first is None or self._due_ms(first[1]) > now_ms:
                break
            self.forget(first[0])
            used += 1
        return used

    # --- checkpoints ---
    def dump(self, expand: Expand = expand_rows) -> object:
        """Return all rows, in order."""
        return expand(self.rows)

    def add_to_checkpoint(self, capture: Capture) -> bytes:
        """Add all rows to a checkpoint, and return their page numbers."""
        return self.rows.add_to_checkpoint(capture)

    def load(self, pages: bytes, reader: PageReader) -> None:
        """Fill this empty table from checkpoint pages."""
        self.rows.load(pages, reader, self._decode)
