"""The headers of the messages of one log entry, in columns: each set of headers once, and which messages have it.

A set is a string of bytes that the API encodes and decodes. Queues and checkpoints contain no headers: a message's
position leads to its entry, which has its headers beside its body.
"""

from array import array
from bisect import bisect_right
from collections.abc import Iterable, Iterator
from typing import Final

from sybline.state_machine.versions import Stored
from sybline.util.binary import NUMBERS, column_bytes, column_from


class HeaderColumns(Stored, frozen=True):
    """Headers as they are stored. Neighbours with the same set share a row of the two columns."""

    sets: tuple[bytes, ...] = ()  # distinct; b"": no headers
    firsts: bytes = b""  # of each row: number of its first message
    numbers: bytes = b""  # of each row: place in `sets`


NO_HEADERS: Final = HeaderColumns()


def join_headers(rows: Iterable[tuple[int, bytes]]) -> HeaderColumns:
    """Return the headers of messages that follow each other, given as numbers of messages and their set."""
    places: dict[bytes, int] = {}
    firsts, numbers = array(NUMBERS), array(NUMBERS)
    message, last = 0, -1
    for messages, headers in rows:
        place = places.setdefault(headers, len(places))
        if place != last:
            firsts.append(message)
            numbers.append(place)
            last = place
        message += messages
    if not any(places):
        return NO_HEADERS
    return HeaderColumns(tuple(places), column_bytes(firsts), column_bytes(numbers))


class HeaderRows:
    """The headers of one entry, for finding those of a message."""

    __slots__ = ("_firsts", "_numbers", "_sets")

    def __init__(self, columns: HeaderColumns) -> None:
        self._sets = columns.sets
        self._firsts = column_from(NUMBERS, columns.firsts)
        self._numbers = column_from(NUMBERS, columns.numbers)

    def of(self, number: int, messages: int) -> Iterator[tuple[int, bytes]]:
        """Yield the headers of the messages from `number` on, as numbers of messages and their set."""
        if not self._sets:
            yield messages, b""
            return
        row, end = bisect_right(self._firsts, number) - 1, number + messages
        while number < end:
            row += 1
            stop = min(end, self._firsts[row]) if row < len(self._firsts) else end
            yield stop - number, self._sets[self._numbers[row - 1]]
            number = stop
