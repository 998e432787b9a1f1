"""A hash table from a prefix of a key's hash to rows, in memory mappings that shrink with it.

It is local to a process: Python's hash differs between processes, so no client can crowd one part. It has many
shards, so that resizing one takes little time. Each uses linear probing.
"""

import mmap
from collections.abc import Iterator
from typing import Final

PLACE_BITS: Final = 9
_PLACE_MASK: Final = (1 << PLACE_BITS) - 1
_TAG_MASK: Final = (1 << 63) - 1 - _PLACE_MASK
_SHARD_SHIFT: Final = 55
_CELLS_MIN: Final = 256  # One page.


def _map_cells(cells: int) -> memoryview:
    """Each cell is two numbers: a tag plus a place, and a slot, which is 0 if the cell is free."""
    return memoryview(mmap.mmap(-1, 16 * cells, access=mmap.ACCESS_COPY)).cast("q")


def _probe(cells: memoryview, tag: int) -> Iterator[int]:
    """Yield the used cells from a tag's own on, and then the first free one."""
    mask = len(cells) - 2
    at = tag >> PLACE_BITS & mask
    while cells[at + 1]:
        yield at
        at = at + 2 & mask
    yield at


def _insert(cells: memoryview, tag: int, slot: int) -> None:
    *_, at = _probe(cells, tag)
    cells[at], cells[at + 1] = tag, slot


class RowIndex:
    """Has each row's slot, and the place that it had in its chunk at first, which usually saves a search."""

    __slots__ = ("_counts", "_shards")

    def __init__(self) -> None:
        self._shards: dict[int, memoryview] = {}
        self._counts: dict[int, int] = {}

    def find(self, prefix: bytes) -> list[tuple[int, int]]:
        """Return the slots and places of the rows that may have this prefix, in order."""
        tag = hash(prefix) & _TAG_MASK
        if (cells := self._shards.get(tag >> _SHARD_SHIFT)) is None:
            return []
        found = [at for at in _probe(cells, tag) if cells[at] & _TAG_MASK == tag and cells[at + 1]]
        return sorted([(cells[at + 1], cells[at] & _PLACE_MASK) for at in found])

    def add(self, prefix: bytes, slot: int, place: int) -> None:
        """Add a row."""
        tag = hash(prefix) & _TAG_MASK
        _insert(self._fit(tag >> _SHARD_SHIFT, 1), tag | place, slot)

    def remove(self, prefix: bytes, slot: int) -> None:
        """Remove a row. Later cells move into the gap, unless that would put them before their own."""
        tag = hash(prefix) & _TAG_MASK
        cells = self._shards[tag >> _SHARD_SHIFT]
        mask, gap = len(cells) - 2, None
        for at in _probe(cells, tag):
            if gap is None:
                gap = at if cells[at + 1] == slot else None
            elif cells[at + 1] and (at - (cells[at] >> PLACE_BITS & mask)) & mask >= (at - gap) & mask:
                cells[gap], cells[gap + 1], gap = cells[at], cells[at + 1], at
        assert gap is not None
        cells[gap + 1] = 0
        self._fit(tag >> _SHARD_SHIFT, -1)

    def _fit(self, shard: int, added: int) -> memoryview:
        """Count a change of a shard, and return its cells, of which a quarter to five eighths are used."""
        count = self._counts[shard] = self._counts.get(shard, 0) + added
        if not count:
            return self._shards.pop(shard)
        before = self._shards.get(shard, memoryview(b""))
        size = len(before) // 2
        if 8 * count <= 5 * size and (4 * count >= size or size == _CELLS_MIN):
            return before
        cells = self._shards[shard] = _map_cells(max(_CELLS_MIN, 2 * size if added > 0 else size // 2))
        for tag, slot in zip(before[::2], before[1::2], strict=True):
            if slot:
                _insert(cells, tag, slot)
        return cells
