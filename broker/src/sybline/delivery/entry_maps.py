"""Reads single messages from the middle of log entries, for deliveries that do not follow the log's order (ADR-0053).

The map of an entry says where its bodies and headers are in the payload, and has their checksums. It is made from the
whole entry, after that has passed the checksum of its record. A map is only a cache: whenever it cannot supply verified
bytes it is dropped, and the caller reads the whole entry.
"""

from array import array
from bisect import bisect_right
from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cache
from itertools import starmap
from struct import Struct
from typing import Final, NamedTuple, TypeAlias

from msgspec import msgpack, structs
from zlib_ng.zlib_ng import crc32

from sybline import limits
from sybline.delivery.entry_bodies import EntryBodies, Part
from sybline.delivery.rows import Row
from sybline.replication.calls.codec import locate_contents
from sybline.replication.interface import StoredPayloads
from sybline.state_machine.metadata.routing import RoutingMetadata
from sybline.state_machine.metadata.sizes import has_mixed_sizes
from sybline.storage.log.payload_parts import PayloadParts
from sybline.util.memory_room import MemoryRoom

_CHUNK_BYTES: Final = 1 * limits.KIB  # Smaller bodies that differ in nothing else share a checksum, up to this size.
_MAP_OVERHEAD_BYTES: Final = 512
_IDLE_MS: Final = 300_000  # An unused map is dropped after this time.
# The same while the maps fill their memory. If a new map pushed out the oldest at once, groups that take turns over
# more entries than fit would never find theirs.
_IDLE_WHEN_FULL_MS: Final = 30_000
_PER_ENTRY: Final = limits.BATCH_MESSAGES_MAX
# Consecutive messages that are read and verified together: their count, the size of each body, the offset of the
# bodies, offset and size of the headers, offset and size of the routing metadata in the map, and the checksum.
_Chunk: TypeAlias = tuple[int, int, int, int, int, int, int, int]
_layout_for = cache(Struct)


class _EntryMap:
    """The chunks of one entry. They are packed, and take about 20 bytes each."""

    __slots__ = (
        "_chunks",
        "_firsts",
        "_layout",
        "_routing",
        "cost_bytes",
        "messages",
        "payload_bytes",
        "published_ms",
        "record_identity",
        "used_ms",
    )

    def __init__(self, payload: bytes, entry: EntryBodies, record_identity: int) -> None:
        self.payload_bytes, self.published_ms, self.record_identity = len(payload), entry.published_ms, record_identity
        self.used_ms = 0
        routing = bytearray()
        firsts, chunks = zip(*_cut_into_chunks(payload, entry, routing), strict=True)
        self._routing = bytes(routing)
        self._firsts = array(_narrowest_code(firsts[-1]), firsts)  # The number of each chunk's first message.
        self._layout = _layout_for("<" + "".join([_narrowest_code(max(each)) for each in zip(*chunks, strict=True)]))
        self._chunks = b"".join(starmap(self._layout.pack, chunks))
        self.messages = sum([each[0] for each in chunks])
        self.cost_bytes = _MAP_OVERHEAD_BYTES + len(self._chunks) + len(routing) + len(firsts) * self._firsts.itemsize

    def __len__(self) -> int:
        return len(self._firsts)

    def find(self, number: int, count: int, size_bytes: int) -> list[tuple[int, _Chunk]] | None:
        """Return the chunks with these messages, each with its first number, or None if a message is not here."""
        at, end, found = max(0, bisect_right(self._firsts, number) - 1), number + count, []
        while number < end:
            if at == len(self._firsts):
                return None
            first, chunk = self._firsts[at], self._layout.unpack_from(self._chunks, at * self._layout.size)
            is_expected = chunk[1] == size_bytes or (chunk[1] and has_mixed_sizes(size_bytes))
            if not (is_expected and first <= number < first + chunk[0]):
                return None
            found.append((first, chunk))
            at, number = at + 1, first + chunk[0]
        return found

    def routing_at(self, offset: int, size: int) -> RoutingMetadata:
        return RoutingMetadata(*msgpack.decode(self._routing[offset : offset + size]))


def _narrowest_code(largest: int) -> str:
    """Return the type code of `struct` and `array` for numbers up to `largest`."""
    return "B" if largest < 1 << 8 else "H" if largest < 1 << 16 else "I"


def _cut_into_chunks(payload: bytes, entry: EntryBodies, encoded_routing: bytearray) -> Iterator[tuple[int, _Chunk]]:
    """Yield the chunks of an entry with their first numbers, and append their routing metadata to `encoded_routing`.

    The checksums come from the decoded entry, not from the offsets, so a wrong offset cannot deliver wrong bytes.
    """
    body_ranges, header_offsets = locate_contents(payload)
    publishes, bodies = iter(body_ranges), memoryview(entry.bodies)
    publish_end = shift = 0  # Where the current publish ends in `bodies`, and how much later it is in the payload.
    routing_ranges: dict[RoutingMetadata, tuple[int, int]] = {}
    for first, count, offset, size, headers, routing in entry.retained_runs():
        if (routing_range := routing_ranges.get(routing)) is None:
            encoded = msgpack.encode(structs.astuple(routing))
            routing_range = routing_ranges[routing] = len(encoded_routing), len(encoded)
            encoded_routing += encoded
        shared, checksum = (header_offsets.get(headers, 0), len(headers), *routing_range), crc32(headers)
        number, start = first, offset
        while left := first + count - number:
            while size and start >= publish_end:
                payload_offset, publish_bytes = next(publishes)
                shift, publish_end = payload_offset - publish_end, publish_end + publish_bytes
            here = min(left, _CHUNK_BYTES // size, (publish_end - start) // size) or 1 if size else left
            end = start + here * size
            yield number, (here, size, start + shift, *shared, crc32(bodies[start:end], checksum))
            number, start = number + here, end


class _Read(NamedTuple):
    """A range of delivered messages, and what must be read for it."""

    part: Part
    entry_map: _EntryMap
    chunks: list[tuple[int, _Chunk]]
    parts: PayloadParts


class EntryMaps:
    """The maps of a member's log entries, by index, within a memory limit."""

    def __init__(
        self, stored: StoredPayloads, bytes_max: int, now_ms: Callable[[], int], room: MemoryRoom | None = None
    ) -> None:
        self._room = room or MemoryRoom()
        self._stored = stored
        self._bytes_max = bytes_max
        self._now_ms = now_ms
        self._maps: OrderedDict[int, _EntryMap] = OrderedDict()  # The least recently used one is first.
        self.bytes = 0

    def count_messages(self, index: int) -> int:
        """Return how many messages the map of an entry has, or 0 if the entry has no map."""
        return 0 if (found := self._maps.get(index)) is None else found.messages

    def add(self, index: int, payload: bytes, entry: EntryBodies) -> int:
        """Map an entry that was just read and verified, if it is on disk and there is room. Return its chunk count."""
        if index in self._maps or self.bytes >= self._bytes_max or not (record := self._stored.locate_record(index)):
            return 0
        if self._room.spare_bytes() <= 0:  # A map only saves time, and logins need that memory.
            return 0
        added = self._maps[index] = _EntryMap(payload, entry, record.identity)
        added.used_ms = self._now_ms()
        self.bytes += added.cost_bytes
        return len(added)

    def drop_unused(self) -> None:
        """Drop the maps that have not been used for a while. Most of their entries have no messages left."""
        while self._maps:
            index, oldest = next(iter(self._maps.items()))
            if self._now_ms() - oldest.used_ms < (_IDLE_MS if self.bytes < self._bytes_max else _IDLE_WHEN_FULL_MS):
                return
            self._drop(index)

    def _drop(self, index: int) -> None:
        if (dropped := self._maps.pop(index, None)) is not None:
            self.bytes -= dropped.cost_bytes

    def read_now(self, part: Part) -> list[Row] | None:
        """Return a range of messages, or None if its entry has no valid map or the disk would have to be read."""
        if (read := self._plan(part)) is None or (data := self._stored.read_cached_parts(read.parts)) is None:
            return None
        return self._verify(read, data)

    async def read(self, parts: Iterable[tuple[int, Part]]) -> dict[int, list[Row]]:
        """Read the first of these numbered ranges in a thread, and further ones up to READ_AHEAD_BYTES.

        Return them by their numbers, without those whose entries have no valid map.
        """
        reads: dict[int, _Read] = {}
        size = 0
        for number, part in parts:
            if (read := self._plan(part)) is not None:
                if (size := size + read.parts.cost_bytes) > limits.READ_AHEAD_BYTES and reads:
                    break
                reads[number] = read
        found = await self._stored.read_parts([each.parts for each in reads.values()])
        verified = zip(reads, map(self._verify, reads.values(), found), strict=True)
        return {number: rows for number, rows in verified if rows is not None}

    def _plan(self, part: Part) -> _Read | None:
        delivery, _, count, position = part
        index, number = divmod(position, _PER_ENTRY)
        if (entry_map := self._maps.get(index)) is None:
            return None
        record, chunks = self._stored.locate_record(index), entry_map.find(number, count, delivery.size_bytes)
        if record is None or record.identity != entry_map.record_identity or chunks is None:
            self._drop(index)
            return None
        self._maps.move_to_end(index)
        entry_map.used_ms = self._now_ms()
        ranges: dict[tuple[int, int], None] = {}  # Chunks may share their headers.
        for _, (messages, size, offset, headers_offset, headers_size, _, _, _) in chunks:
            ranges[offset, messages * size] = ranges[headers_offset, headers_size] = None
        wanted = [each for each in ranges if each[1]]
        return _Read(part, entry_map, chunks, PayloadParts(record, entry_map.payload_bytes, wanted))

    def _verify(self, read: _Read, data: Sequence[bytes]) -> list[Row] | None:
        """Return the messages in the bytes that were read, or None if these fail their checksums."""
        (delivery, first_id, count, position), entry_map, chunks, parts = read
        index, number = divmod(position, _PER_ENTRY)
        by_range, rows = dict(zip(parts.ranges, data, strict=False)), []
        for first, (messages, size, offset, headers_offset, headers_size, at, routing_size, checksum) in chunks:
            bodies = by_range.get((offset, messages * size), b"")
            headers = by_range.get((headers_offset, headers_size), b"")
            is_whole = len(bodies) == messages * size and len(headers) == headers_size
            if not is_whole or crc32(bodies, crc32(headers)) != checksum:
                self._drop(index)
                return None
            start, end = max(first, number), min(first + messages, number + count)
            own = memoryview(bodies)[(start - first) * size : (end - first) * size]
            id_, routing = first_id + start - number, entry_map.routing_at(at, routing_size)
            rows.append(Row(id_, end - start, size, own, headers, routing, delivery, entry_map.published_ms))
        return rows
