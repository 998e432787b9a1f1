"""A sorted map of 64-bit numbers that takes 16 bytes per pair."""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from itertools import accumulate
from typing import Final

from sybline.state_machine.queues.structures.ranges import NO_CHUNKS
from sybline.util.binary import KEYS

CHUNK_PAIRS: Final = 1024
_SPREAD: Final = (5**0.5 - 1) / 2  # Steps of the golden ratio cover a range evenly, and follow no period in its data.


class SortedPairs:
    """A sorted map of 64-bit integers, stored in chunked arrays to keep inserts and removals cheap."""

    __slots__ = ("_firsts", "_numbers", "_values")

    def __init__(self) -> None:
        self._firsts: list[int] = NO_CHUNKS
        self._numbers: list[array[int]] = NO_CHUNKS
        self._values: list[array[int]] = NO_CHUNKS

    def _insert_chunk(self, at: int, numbers: "array[int]", values: "array[int]") -> None:
        if not self._firsts:
            self._firsts, self._numbers, self._values = [], [], []
        self._firsts.insert(at, numbers[0])
        self._numbers.insert(at, numbers)
        self._values.insert(at, values)

    def add(self, number: int, value: int) -> None:
        """Insert a pair. The number must not be in the map yet."""
        if not self._firsts:
            self._insert_chunk(0, array(KEYS, (number,)), array(KEYS, (value,)))
            return
        at = self._chunk_index(number)
        numbers, values = self._numbers[at], self._values[at]
        place = bisect_right(numbers, number)
        numbers.insert(place, number)
        values.insert(place, value)
        self._firsts[at] = numbers[0]
        if len(numbers) > 2 * CHUNK_PAIRS:
            self._numbers[at], self._values[at] = numbers[:CHUNK_PAIRS], values[:CHUNK_PAIRS]
            self._insert_chunk(at + 1, numbers[CHUNK_PAIRS:], values[CHUNK_PAIRS:])

    def add_all(self, numbers: "array[int]", values: "array[int]") -> None:
        """Like `add`, for the columns of about CHUNK_PAIRS pairs in any order."""
        is_above = not self._firsts or numbers[0] > self._numbers[-1][-1]
        if is_above and numbers.tolist() == sorted(numbers):
            self._insert_chunk(len(self._firsts), numbers[:], values[:])
            return
        for number, value in zip(numbers, values, strict=True):
            self.add(number, value)

    def remove(self, number: int) -> None:
        """Remove a number, which must be in the map."""
        at = bisect_right(self._firsts, number) - 1
        numbers = self._numbers[at]
        place = bisect_left(numbers, number)
        del numbers[place], self._values[at][place]
        if numbers:
            self._firsts[at] = numbers[0]
        else:
            del self._firsts[at], self._numbers[at], self._values[at]

    def clear(self) -> None:
        """Remove everything."""
        self._firsts = self._numbers = self._values = NO_CHUNKS

    def get(self, number: int) -> int | None:
        """Return the value of a number, or None if it is not here."""
        at = bisect_right(self._firsts, number) - 1
        if at < 0:
            return None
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
        at = self._chunk_index(start)
        skip = bisect_left(self._numbers[at], start)
        while at < len(self._numbers):
            for number in self._numbers[at][skip:]:
                if number >= end:
                    return
                yield number
            at, skip = at + 1, 0

    def items_from(self, start: int) -> Iterator[tuple[int, int]]:
        """Yield the pairs from the number `start` on, ascending; do not modify it while iterating."""
        for at in range(self._chunk_index(start), len(self._numbers)):
            skip = bisect_left(self._numbers[at], start)
            yield from zip(self._numbers[at][skip:], self._values[at][skip:], strict=True)

    def sample(self, start: int, end: int, size: int) -> tuple[int, Iterator[int]]:
        """Return how many numbers are in [start, end), and the values of `size` of them, spread over that range."""
        if not self._firsts:
            return 0, iter(())
        first, last = self._chunk_index(start), self._chunk_index(end)
        offsets = [0, *accumulate(map(len, self._numbers[first:last]))]
        skip = bisect_left(self._numbers[first], start)
        count = offsets[-1] + bisect_left(self._numbers[last], end) - skip

        def value_at(rank: int) -> int:
            at = bisect_right(offsets, rank) - 1
            return self._values[first + at][rank - offsets[at]]

        return count, (value_at(skip + int(turn * _SPREAD % 1 * count)) for turn in range(size if count > 0 else 0))

    def _chunk_index(self, number: int) -> int:
        return (bisect_right(self._firsts, number) or 1) - 1
