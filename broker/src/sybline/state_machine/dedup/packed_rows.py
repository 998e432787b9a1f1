"""Rows that are rarely used, in insertion order, at little more than their encoded size.

A row of a `Table` takes several hundred bytes as Python objects. Here, neighbouring rows stay encoded as the page that
a checkpoint stores, and each access decodes that page.
"""

from array import array
from bisect import bisect_right
from collections.abc import Callable, Iterator, Sequence
from operator import attrgetter
from typing import Final

from msgspec import Raw, msgpack

from sybline.state_machine.checkpoints.pages import NUMBERS as PAGE_NUMBERS
from sybline.state_machine.checkpoints.pages import Capture, Paged, PageReader
from sybline.util.binary import KEYS, column_bytes, column_from_bytes

PAGE_BYTES: Final = 2_048  # Only a single row makes a larger page. Decoding this much takes about 10 us.
_BUCKETS: Final = 2_048
_TAG_BITS: Final = 20  # An entry of the index has this much of its key's hash, below the number of its chunk.
_TAG_MASK: Final = (1 << _TAG_BITS) - 1
_decoder = msgpack.Decoder(list[tuple[bytes, Raw]])
_number_of = attrgetter("number")


class PackedChunk(Paged):
    """Neighbouring rows, as an encoded list of keys and values."""

    __slots__ = ("count", "data", "number")

    def __init__(self, number: int, data: bytes, count: int) -> None:
        super().__init__()
        self.number, self.data, self.count = number, data, count

    def rows(self) -> list[tuple[bytes, Raw]]:
        return _decoder.decode(self.data)

    def replace(self, rows: list[tuple[bytes, Raw]]) -> None:
        self.mark_dirty()
        self.data, self.count = msgpack.encode(rows), len(rows)

    def encode(self, capture: Capture) -> bytes:
        return self.data


def _hash_key(key: bytes) -> tuple[int, int]:
    """Return a key's bucket and tag. The hash differs between processes, so no client can crowd a bucket."""
    tag, bucket = divmod(hash(key), _BUCKETS)
    return bucket, tag & _TAG_MASK


class PackedRows:
    """Encoded values by key. The index is local to a process, and no result depends on its order."""

    __slots__ = ("_buckets", "_chunks", "_count", "_numbers", "shares_pages")

    def __init__(self) -> None:
        self.shares_pages = False  # Otherwise each row gets its own page.
        self._chunks: list[PackedChunk] = []
        self._buckets: dict[int, array[int]] = {}
        self._count = self._numbers = 0

    # --- queries ---
    def __len__(self) -> int:
        return self._count

    @property
    def chunks(self) -> Sequence[PackedChunk]:
        return self._chunks

    def items(self) -> Iterator[tuple[bytes, Raw]]:
        """Yield keys and values, in order."""
        for chunk in self._chunks:
            yield from chunk.rows()

    def get(self, key: bytes) -> Raw | None:
        """Return the value of a key, or None."""
        for _, _, rows in self._find(key):
            return rows[key]
        return None

    def _find(self, key: bytes) -> Iterator[tuple[int, int, dict[bytes, Raw]]]:
        """Yield the key's entry in the index, the place of its chunk, and that chunk's rows, if the key exists."""
        bucket, tag = _hash_key(key)
        for entry in [each for each in self._buckets.get(bucket, ()) if each & _TAG_MASK == tag]:
            # A chunk that has joined its predecessor is found there.
            place = bisect_right(self._chunks, entry >> _TAG_BITS, key=_number_of) - 1
            if key in (rows := dict(self._chunks[place].rows())):
                yield entry, place, rows

    # --- mutations ---
    def append(self, key: bytes, value: bytes) -> None:
        """Add a row with a new key and an encoded value."""
        self._add_chunk(msgpack.encode([(key, Raw(value))]))
        self._join(len(self._chunks) - 1)

    def _add_chunk(self, data: bytes) -> PackedChunk:
        self._numbers += 1
        rows = _decoder.decode(data)
        for key, _ in rows:
            bucket, tag = _hash_key(key)
            self._buckets.setdefault(bucket, array(KEYS)).append(self._numbers << _TAG_BITS | tag)
        self._chunks.append(PackedChunk(self._numbers, data, len(rows)))
        self._count += len(rows)
        return self._chunks[-1]

    def discard(self, key: bytes) -> None:
        """Remove a row, if it exists."""
        if (found := next(self._find(key), None)) is None:
            return
        entry, place, rows = found
        self._buckets[_hash_key(key)[0]].remove(entry)
        self._count -= 1
        del rows[key]
        if rows:
            self._chunks[place].replace(list(rows.items()))
            self._join(place + 1)
        else:
            del self._chunks[place]
        self._join(place)

    def _join(self, place: int) -> None:
        """Move a chunk's rows to its predecessor if they fit, so that scattered removals leave no tiny chunks."""
        if self.shares_pages and 0 < place < len(self._chunks):
            earlier, later = self._chunks[place - 1 : place + 1]
            if len(earlier.data) + len(later.data) <= PAGE_BYTES:
                earlier.replace(earlier.rows() + later.rows())
                del self._chunks[place]

    # --- checkpoints ---
    def add_to_checkpoint(self, capture: Capture) -> bytes:
        """Add all rows to a checkpoint, and return their page numbers in order."""
        return column_bytes(array(PAGE_NUMBERS, map(capture.include, self._chunks)))

    def load(self, pages: bytes, reader: PageReader, decode: Callable[[bytes], object]) -> None:
        """Fill this empty table from checkpoint pages. `decode` rejects values that could not be used later."""
        for number in column_from_bytes(PAGE_NUMBERS, pages):
            reader.record_source_page(self._add_chunk(msgpack.encode(decode(reader.read(number)))), number)

    def check_invariants(self) -> None:
        """Raise AssertionError if the index differs from the rows."""
        assert all(0 < chunk.count == len(chunk.rows()) for chunk in self._chunks)
        assert self._count == sum(chunk.count for chunk in self._chunks) == sum(map(len, self._buckets.values()))
        assert all(self.get(key) == value for key, value in self.items())
