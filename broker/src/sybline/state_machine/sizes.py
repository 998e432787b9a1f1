"""How a run encodes message sizes: one size for all messages, or one per message.

A size with the OWN_SIZES bit means that the sizes are in a column beside the run. Its other bits hold their average,
for estimates. `OwnSizes` keeps these columns for a queue, at 4 bytes per message.
"""

from array import array
from bisect import bisect_right
from collections.abc import Iterable, Iterator
from typing import Final

from msgspec import msgpack

from sybline.state_machine.pages import Capture, PageReader, Table
from sybline.util.binary import NUMBERS, column_bytes, column_from

OWN_SIZES: Final = 1 << 31  # Larger than any body size.


def has_own_sizes(size_bytes: int) -> bool:
    """Return whether each message has its own size."""
    return size_bytes >= OWN_SIZES


def average_size(size_bytes: int) -> int:
    """Return the size of all messages, or the average."""
    return size_bytes & (OWN_SIZES - 1)


_RUNS_PER_PAGE: Final = 64
_decoder = msgpack.Decoder(list[tuple[int, bytes]])


def _encode(rows: "dict[int, array[int]]") -> bytes:
    return msgpack.encode([(key, column_bytes(sizes)) for key, sizes in rows.items()])


def _decode(page: bytes) -> "Iterator[tuple[int, array[int]]]":
    for key, sizes in _decoder.decode(page):
        yield key, column_from(NUMBERS, sizes)


class OwnSizes:
    """A column of sizes for each run, by the key of its first message, until all messages of the run have left."""

    __slots__ = ("_firsts", "_left", "_runs")

    def __init__(self) -> None:
        self._runs: Table[int, array[int]] = Table(_RUNS_PER_PAGE, _encode)
        self._firsts: list[int] = []  # ascending
        self._left: dict[int, int] = {}  # The number of messages left in each run.

    def add(self, key: int, sizes: "array[int]") -> None:
        """Add a run at the end. Queues may share the column, which never changes."""
        self._runs.put(key, sizes)
        self._firsts.append(key)
        self._left[key] = len(sizes)

    def of(self, key: int, messages: int) -> "array[int]":
        """Return the sizes of messages with consecutive keys."""
        found = array(NUMBERS)
        for first, start, stop in self._parts(key, messages):
            found += self._runs[first][start:stop]
        return found

    def leave(self, key: int, messages: int) -> None:
        """Remove messages. A run's column is dropped with its last message."""
        for first, start, stop in list(self._parts(key, messages)):
            self._left[first] -= stop - start
            if not self._left[first]:
                self._drop(first)

    def keep_only(self, kept: Iterable[tuple[int, int]]) -> None:
        """Remove all messages but those of the (key, count) ranges given."""
        left: dict[int, int] = {}
        for key, messages in kept:
            for first, start, stop in self._parts(key, messages):
                left[first] = left.get(first, 0) + stop - start
        if left:
            for first in [first for first in self._firsts if first not in left]:
                self._runs.remove(first)
        else:
            self._runs.clear()
        self._left, self._firsts = left, sorted(left)

    def _drop(self, first: int) -> None:
        self._runs.remove(first)
        del self._left[first], self._firsts[bisect_right(self._firsts, first) - 1]

    def _parts(self, key: int, messages: int) -> Iterator[tuple[int, int, int]]:
        """Yield which runs have the messages: the key of each, and the range in its column."""
        at, end = bisect_right(self._firsts, key) - 1, key + messages
        while key < end:
            first = self._firsts[at]
            stop = min(end, first + len(self._runs[first]))
            yield first, key - first, stop - first
            key, at = stop, at + 1

    def capture(self, capture: Capture) -> bytes:
        """Include all columns and return the numbers of their pages."""
        return self._runs.capture(capture)

    def load(self, pages: bytes, reader: PageReader) -> None:
        """Fill this empty object from pages. `keep_only` has to follow, with all messages that have sizes here."""
        self._runs.load(pages, reader, _decode)
        self._firsts = list(self._runs)

    def dump(self) -> list[tuple[int, bytes, int]]:
        """Return everything as values to compare."""
        return [(first, column_bytes(self._runs[first]), self._left[first]) for first in self._firsts]
