"""An array in a cold file's index (sidecar) that is read on demand, so that large indexes need little memory.

It is read in blocks, through one cache for all files. Memory holds only a checksum of each block. Any thread may read.
"""

import contextlib
from array import array
from functools import lru_cache
from pathlib import Path
from typing import Final

from zlib_ng.zlib_ng import crc32

from sybline.storage.errors import CorruptData, read_errors_as_corruption
from sybline.storage.files import ReadableFiles
from sybline.util.binary import NUMBERS, column_bytes, column_from_bytes

NUMBER_BYTES: Final = array(NUMBERS).itemsize
BLOCK_NUMBERS: Final = 1_024
CACHED_BLOCKS: Final = 256  # 1 MiB


class OnDiskArray:
    """An on-disk array of numbers."""

    def __init__(self, files: ReadableFiles, path: Path, offset: int, numbers: "array[int]") -> None:
        """Keep block checksums of `numbers`, which must already be stored in the file at `offset`."""
        self._files = files
        self._path = path
        self._offset = offset
        self._stored = self._length = len(numbers)
        self._last = numbers[-1]  # it is asked for often, even after the file was removed
        self._checksums = block_checksums(numbers)

    def __len__(self) -> int:
        return self._length

    def __getitem__(self, at: int) -> int:
        """Return the number at a position, or the last one for -1.

        Raises:
            CorruptData: the file was damaged after it was loaded.
        """
        if not -1 <= at < self._length:
            raise IndexError(at)
        return self._last if at < 0 else _cached_block(self, at // BLOCK_NUMBERS)[at % BLOCK_NUMBERS]

    def __delitem__(self, tail: slice) -> None:
        """Drop the numbers from `tail.start` on. The file does not change."""
        self._length = min(self._length, tail.start)
        self._last = self[self._length - 1]

    def read_block(self, number: int) -> "array[int]":
        """Read and verify one block."""
        first = number * BLOCK_NUMBERS
        offset = self._offset + first * NUMBER_BYTES
        with read_errors_as_corruption(self._path), contextlib.closing(self._files.open(self._path)) as file:
            data = file.read_at(offset, min(BLOCK_NUMBERS, self._stored - first) * NUMBER_BYTES)
        if crc32(data) != self._checksums[number]:
            raise CorruptData(self._path, offset, "the index file fails its checksum")
        return column_from_bytes(NUMBERS, data)


def block_checksums(numbers: "array[int] | OnDiskArray") -> "array[int]":
    """Return the checksum of each block of an array, without reading the disk."""
    if isinstance(numbers, OnDiskArray):
        return numbers._checksums
    blocks = (numbers[at : at + BLOCK_NUMBERS] for at in range(0, len(numbers), BLOCK_NUMBERS))
    return array(NUMBERS, (crc32(column_bytes(block)) for block in blocks))


_cached_block = lru_cache(CACHED_BLOCKS)(OnDiskArray.read_block)
