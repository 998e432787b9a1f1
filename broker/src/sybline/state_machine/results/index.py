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
_SHARING_MAX: Final = 8  # Rows with one prefix. More would make each probe of their cells slow.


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

    __slots__ = ("_counts", "_crowds", "_shards")

    def __init__(self) -> None:
        self._shards: dict[int, memoryview] = {}
        self._counts: dict[int, int] = {}
        self._crowds: dict[bytes, dict[bytes, list[int]]] = {}  # The slots of further rows, by prefix and owner.

    def find(self, prefix: bytes, owner: bytes = b"") -> list[tuple[int, int]]:
        """Return the slots and places of the rows that may have this prefix and this owner, if given, in order."""
        found = self._find_in_cells(hash(prefix) & _TAG_MASK)
        if crowd := self._crowds.get(prefix):
            found += [(slot, 0) for each in ((owner,) if owner else crowd) for slot in crowd.get(each, ())]
        return sorted(found)

    def _find_in_cells(self, tag: int) -> list[tuple[int, int]]:
        if (cells := self._shards.get(tag >> _SHARD_SHIFT)) is None:
            return []
        *used, _ = _probe(cells, tag)
        return [(cells[at + 1], cells[at] & _PLACE_MASK) for at in used if cells[at] & _TAG_MASK == tag]

    def add(self, prefix: bytes, owner: bytes, slot: int, place: int) -> None:
        """Add a row."""
        tag = hash(prefix) & _TAG_MASK
        *used, at = _probe(cells := self._fit(tag >> _SHARD_SHIFT, 1), tag)
        if len(used) < _SHARING_MAX or len(self._find_in_cells(tag)) < _SHARING_MAX:
            cells[at], cells[at + 1] = tag | place, slot
        else:
            self._fit(tag >> _SHARD_SHIFT, -1)
            self._crowds.setdefault(prefix, {}).setdefault(owner, []).append(slot)

    def remove(self, prefix: bytes, owner: bytes, slot: int) -> None:
        """Remove a row. Later cells move into the gap, unless that would put them before their own."""
        if (crowd := self._crowds.get(prefix)) and slot in crowd.get(owner, ()):
            crowd[owner].remove(slot)
            if not crowd[owner]:
                del crowd[owner]
            if not crowd:
                del self._crowds[prefix]
            return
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
