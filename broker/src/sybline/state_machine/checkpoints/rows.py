"""Row access to large lists, for comparing replicas: a dump has all rows, and a digest a bounded window of them.

Windows are measured in rows rather than chunks, because chunk boundaries differ between members after restarts.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from itertools import accumulate
from typing import Any, Final, NamedTuple, Protocol, TypeAlias

WINDOW_ROWS: Final = 1_024
LARGE_ROWS: Final = 64  # The window of rows that can each be as large as a page.
Part: TypeAlias = Callable[[], object]  # Returns a value of bounded size, as long as the state does not change.


class Window(NamedTuple):
    """The rows of a list that one round hashes."""

    parts: list[Part]
    turns: int = 1  # This many consecutive rounds cover the list.


class DigestibleRows(Protocol):
    """A potentially large list, which state digests read one window at a time."""

    def dump(self) -> Any:
        """Return all rows in a canonical form, for comparing states."""

    def digest_rows(self, turn: int) -> Window:
        """Return the rows to hash in round `turn` of the replica comparison. Consecutive rounds cover all rows."""


Expand: TypeAlias = Callable[[DigestibleRows], Any]  # Returns what stands for a list in the dump of its owner.


def expand_rows(rows: DigestibleRows) -> Any:
    """Return all rows of a `DigestibleRows`, for a full dump."""
    return rows.dump()


def select_digest_window[Chunk](
    chunks: Sequence[Chunk],
    lengths: Iterable[int],
    read: Callable[[Chunk, int], object],
    turn: int,
    *,
    gone: int = 0,
    are_large: bool = False,
) -> Window:
    """Return functions that read the window of rows to hash in comparison round `turn`.

    `read` returns one row of a chunk. The first `gone` rows are skipped.
    """
    if not chunks:
        return Window([])
    starts = list(accumulate(lengths, initial=0))
    size = LARGE_ROWS if are_large else WINDOW_ROWS
    firsts = range(gone, starts[-1], size)
    if not firsts:
        return Window([])
    window = range(firsts[turn % len(firsts)], starts[-1])[:size]

    def read_row(row: int) -> object:
        number = bisect_right(starts, row) - 1
        return read(chunks[number], row - starts[number])

    if are_large:
        return Window([partial(read_row, row) for row in window], len(firsts))
    return Window([lambda: list(map(read_row, window))], len(firsts))
