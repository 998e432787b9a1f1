"""Distinguishes a torn last write from a damaged one.

The space after the log is zeroed, and a disk writes whole sectors. A torn record therefore overlaps a sector of zeros,
or the end of the file. Any other invalid record must be corruption. Corruption that zeroes a sector cannot be told from
a torn write.
"""

import contextlib
from enum import Enum
from typing import Final

from sybline import limits
from sybline.storage.files import ReadableFile, ReadableFiles
from sybline.storage.log.records import ENTRY, RECORD, RECORD_BYTES, decode_entry
from sybline.storage.log.segment import Segment

SECTOR_BYTES: Final = 512
_SEARCH_BYTES: Final = limits.MIB  # for the rest of a write whose first sectors are missing


class LastWriteState(Enum):
    COMPLETE = "complete"
    TORN = "torn"
    DAMAGED = "damaged"


def classify_tail(files: ReadableFiles, tail: Segment) -> LastWriteState:
    """Return whether the log's last write is complete, torn or damaged, from the bytes after its valid records."""
    with contextlib.closing(files.open(tail.path)) as file:
        return classify_last_write(file, seed=tail.seed, end=tail.length)


def classify_last_write(file: ReadableFile, *, seed: int, end: int) -> LastWriteState:
    """Classify the bytes after `end`, where the valid records of the newest segment stop."""
    written = file.read_at(end, _SEARCH_BYTES).rstrip(b"\0")
    if not written:
        return LastWriteState.COMPLETE
    crc, size, kind, *rest = RECORD.unpack_from(written.ljust(RECORD_BYTES, b"\0"))
    length = RECORD_BYTES + (min(size, limits.ENTRY_BYTES_MAX) if kind == ENTRY else 0)
    data = file.read_at(end, length + SECTOR_BYTES)
    # A flipped bit in the size makes a complete record reach into the zeros.
    for smaller in (size ^ 1 << bit for bit in range(32) if size >> bit & 1):
        if decode_entry(RECORD.pack(crc, smaller, kind, *rest) + data[RECORD_BYTES:], 0, seed) is not None:
            return LastWriteState.DAMAGED
    sectors = (data[max(0, at) : at + SECTOR_BYTES] for at in range(-(end % SECTOR_BYTES), length, SECTOR_BYTES))
    return LastWriteState.TORN if len(data) < length or not all(map(any, sectors)) else LastWriteState.DAMAGED
