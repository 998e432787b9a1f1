"""Records of the log on disk: how they are written, read and compressed, and how a torn tail differs from damage.

offset  bytes
0       4       CRC-32 of the rest of the record, started with the seed of the file
4       4       payload bytes
8       1       record kind: ENTRY, TRUNC, BATCH, or PACKED: an ENTRY whose payload is compressed, in cold files only
9       1       entry kind: command, no-op, configuration
10      8       ENTRY: log index; TRUNC: first index removed; BATCH: file length known durable when it was written
18      8       ENTRY: term; TRUNC: term of the entry before; BATCH: the entries up to this index are committed
26      …       payload

The random per-file seed prevents false matches: record-like bytes in a message body, or left in the same disk blocks by
an earlier file, fail the checksum.
"""

import re
import struct
from collections.abc import Callable
from compression import zstd
from operator import attrgetter
from typing import Final

import msgspec
from zlib_ng.zlib_ng import crc32, crc32_combine

from sybline import limits
from sybline.storage.files import ReadableFile
from sybline.util.binary import join_small_buffers

LEVEL: Final = 3
PACKED_BYTES_MIN: Final = 256  # smaller payloads do not compress well
GAIN_MIN: Final = 0.1  # of the payload; a smaller gain is not worth the unpacking at every read


class PayloadCompressor:
    """Compresses payloads. Each thread needs its own."""

    def __init__(self) -> None:
        self._compressor = zstd.ZstdCompressor(LEVEL)

    def compress(self, payload: bytes) -> bytes | None:
        """Return the payload compressed, or None if that would save too little."""
        if len(payload) < PACKED_BYTES_MIN:
            return None
        packed = self._compressor.compress(payload, zstd.ZstdCompressor.FLUSH_FRAME)
        return packed if len(packed) <= len(payload) * (1 - GAIN_MIN) else None


def decompress(packed: bytes) -> bytes | None:
    """Return the payload that `compress` compressed, or None if it is damaged."""
    decompressor = zstd.ZstdDecompressor()
    try:
        payload = decompressor.decompress(packed, limits.ENTRY_BYTES_MAX + 1)
    except zstd.ZstdError:
        return None
    return payload if decompressor.eof and len(payload) <= limits.ENTRY_BYTES_MAX else None


COMMAND, NO_OP, CONFIGURATION = 0, 1, 2
ENTRY, TRUNC, BATCH, PACKED = 1, 2, 3, 4
RECORD = struct.Struct("<IIBBQQ")
RECORD_BYTES = RECORD.size
SCAN_BYTES = 4 * 1024 * 1024
_SUMMED = struct.Struct("<IBBQQ")
_CRC = struct.Struct("<I")
_BATCH_SIGN = bytes([0, 0, 0, 0, BATCH, 0])  # bytes 4 to 9 of every BATCH record
# Bytes 7 to 25 of every record: sizes are below 2**27, and indexes and terms below 2**48.
_RECORD_SIGN = re.compile(rb"[\x01-\x04](?<=[\x00-\x07].)(?=[\x00-\x02].{6}\0\0.{6}\0\0)", re.DOTALL)
_KIND_AT = 8


class Entry(msgspec.Struct, frozen=True, gc=False):
    """One entry of the log."""

    index: int
    term: int
    kind: int  # COMMAND, NO_OP or CONFIGURATION
    payload: bytes


class ChecksummedEntry(Entry, frozen=True, gc=False):
    """An entry with a payload checksum computed by the leader, to detect corruption before it is written (ADR-0036).

    Equality ignores the checksum.
    """

    checksum: int  # The CRC-32 that the leader has computed of the payload.

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Entry) and _fields(self) == _fields(other)

    def __ne__(self, other: object) -> bool:
        return not self == other

    def __hash__(self) -> int:
        return hash(Entry(*_fields(self)))


_fields = attrgetter(*Entry.__struct_fields__)


def payload_checksum(entry: Entry) -> int:
    """Return the leader's checksum of a payload, or a new one if the entry carries none."""
    return entry.checksum if type(entry) is ChecksummedEntry else crc32(entry.payload)


class Truncation(msgspec.Struct, frozen=True, gc=False):
    """The entries from `index` on were removed from the log."""

    index: int
    term_before: int


Record = Entry | Truncation
Visit = Callable[[int, int, int, int, int], None]  # record kind, entry kind, index, term, offset


def record_bytes(record: Record) -> int:
    """Return the size of a record on disk."""
    return RECORD_BYTES + (len(record.payload) if isinstance(record, Entry) else 0)


def encode_batch_mark(seed: int, durable: int, committed: int) -> bytes:
    """Return the BATCH record that starts each write. It holds the file's synced length and the commit index."""
    return _encode_head(seed, BATCH, 0, durable, committed, b"")


def encode_records(seed: int, durable: int, committed: int, records: list[Record]) -> list[bytes]:
    """Encode the records of one write as a list of buffers, to avoid copying large payloads."""
    parts = [encode_batch_mark(seed, durable, committed)]
    for record in records:
        if isinstance(record, Truncation):
            parts.append(_encode_head(seed, TRUNC, 0, record.index, record.term_before, b""))
        else:
            size = len(record.payload)
            rest = _SUMMED.pack(size, ENTRY, record.kind, record.index, record.term)
            crc = crc32_combine(crc32(rest, seed), payload_checksum(record), size)
            parts += (_CRC.pack(crc) + rest, record.payload)
    return join_small_buffers(parts)


def encode_entry(seed: int, entry: Entry, packed: bytes | None = None) -> list[bytes]:
    """Encode an entry's record as a list of buffers. If given, `packed` is the compressed payload to store."""
    kind, payload = (ENTRY, entry.payload) if packed is None else (PACKED, packed)
    return [_encode_head(seed, kind, entry.kind, entry.index, entry.term, payload), payload]


def _encode_head(seed: int, kind: int, entry_kind: int, index: int, term: int, payload: bytes) -> bytes:
    rest = _SUMMED.pack(len(payload), kind, entry_kind, index, term)
    return _CRC.pack(crc32(payload, crc32(rest, seed))) + rest


def decode_entry(data: bytes, at: int, seed: int) -> Entry | None:
    """Return the entry in the record at `at`, or None if the record is incomplete, damaged, or of another kind."""
    if at + RECORD_BYTES > len(data):
        return None
    crc, size, kind, entry_kind, index, term = RECORD.unpack_from(data, at)
    end = at + RECORD_BYTES + size
    if end > len(data) or crc32(memoryview(data)[at + 4 : end], seed) != crc:
        return None
    payload: bytes | None = data[at + RECORD_BYTES : end]
    if kind == PACKED:
        payload = decompress(payload or b"")
    if kind not in (ENTRY, PACKED) or payload is None:
        return None
    return Entry(index, term, entry_kind, payload)


def payload_bytes_at(data: bytes, at: int) -> int:
    """Return the payload size in the record at `at`, which is not verified."""
    return int(RECORD.unpack_from(data, at)[1])


def seed_of_empty_record(record: bytes) -> int:
    """Return the seed with which a record without a payload passes its checksum, by running CRC-32 backwards."""
    ones, polynomial = 0xFFFFFFFF, 0xEDB88320
    state = int.from_bytes(record[:4], "little") ^ ones
    for byte in reversed(record[4:]):
        for _ in range(8):
            state = (state ^ polynomial) << 1 | 1 if state >> 31 else state << 1
        state ^= byte
    return state ^ ones


def scan_records(file: ReadableFile, *, seed: int, start: int, end: int, visit: Visit) -> int:
    """Call `visit` for each record between two offsets, and return where the valid records end.

    This takes 4 MiB of memory, or the size of the largest record if that is more.
    """
    position = base = start
    window = memoryview(b"")
    while position + RECORD_BYTES <= end:
        at = position - base
        if at + RECORD_BYTES > len(window):
            window, base, at = _read_window(file, position, end, SCAN_BYTES), position, 0
            if len(window) < RECORD_BYTES:
                break
        crc, size, kind, entry_kind, index, term = RECORD.unpack_from(window, at)
        stop = at + RECORD_BYTES + size
        if stop > len(window):
            window, base, at = _read_window(file, position, end, max(SCAN_BYTES, stop - at)), position, 0
            stop = RECORD_BYTES + size
            if len(window) < stop:
                break
        if kind == 0 or crc32(window[at + 4 : stop], seed) != crc:
            break
        visit(kind, entry_kind, index, term, position)
        position += RECORD_BYTES + size
    return position


def _read_window(file: ReadableFile, position: int, end: int, size: int) -> memoryview:
    return memoryview(file.read_at(position, min(size, end - position)))


def find_record(file: ReadableFile, *, seed: int, start: int, end: int) -> int | None:
    """Return the offset of the first valid record between two offsets, which need not be record boundaries."""
    for position in range(start, end, SCAN_BYTES):
        window = file.read_at(position, min(SCAN_BYTES + RECORD_BYTES, end - position))
        if window.count(0) == len(window):
            continue
        for sign in _RECORD_SIGN.finditer(window, _KIND_AT):
            at = position + sign.start() - _KIND_AT
            crc, size, *_ = RECORD.unpack_from(window, at - position)
            if at + RECORD_BYTES + size <= end and crc32(file.read_at(at + 4, _SUMMED.size + size), seed) == crc:
                return at
    return None


def find_later_fsync_proof(file: ReadableFile, *, seed: int, position: int, end: int) -> int | None:
    """Search past `position` for a BATCH record proving that it was fsynced. Return that synced length, or None.

    With such a record, a bad record at `position` is corruption. Without it, it is a torn write.
    """
    bad = position
    while position + RECORD_BYTES <= end:
        window = file.read_at(position, min(SCAN_BYTES, end - position))
        sign = window.find(_BATCH_SIGN, 4)
        while sign >= 0:
            at = sign - 4
            if at + RECORD_BYTES <= len(window):
                crc, _, _, _, durable, _ = RECORD.unpack_from(window, at)
                sound = crc32(window[at + 4 : at + RECORD_BYTES], seed) == crc
                if sound and durable > bad:
                    return int(durable)
            sign = window.find(_BATCH_SIGN, sign + 1)
        if len(window) <= RECORD_BYTES:
            break
        position += len(window) - RECORD_BYTES
    return None
