"""Reads the bodies of leased messages from the log and encodes them for delivery.

Decoded entries are kept in an LRU cache with a byte limit, so a batch is decoded once even if many fetches read it.
"""

import asyncio
from array import array
from bisect import bisect_right
from collections import OrderedDict
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from typing import Final, TypeAlias

from sybline import limits
from sybline.api.convert import MessageIds, encode_message_heads
from sybline.api.delivery_columns import Columns, Row
from sybline.errors import DeadlinePassed
from sybline.replication.calls.codec import decode_command, decode_header
from sybline.state_machine.batches import messages_of
from sybline.state_machine.commands import Enqueue, EnqueueFrame, plain_runs
from sybline.state_machine.headers import NO_HEADERS, HeaderRows
from sybline.state_machine.labels import LabelRows
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.queues.deaths import DeadLetterInfo
from sybline.state_machine.queues.moves import COPY
from sybline.state_machine.replies import Delivery
from sybline.state_machine.sizes import has_own_sizes
from sybline.util.binary import NUMBERS

_ENTRY_OVERHEAD_BYTES: Final = 512
_RUN_OVERHEAD_BYTES: Final = 12
_SET_OVERHEAD_BYTES: Final = 40  # Per header set.
_LABEL_OVERHEAD_BYTES: Final = 120
_PER_ENTRY: Final = limits.BATCH_MESSAGES_MAX
_DELIVERIES_AHEAD: Final = 1_000  # How many deliveries one disk read-ahead covers.
# Consecutive messages of a delivery whose bodies are consecutive too: the first id, their count, the first position.
_Part: TypeAlias = tuple[Delivery, int, int, int]


class EntryBodies:
    """The concatenated bodies, the headers and the labels of one log entry."""

    __slots__ = ("_count", "_firsts", "_offsets", "_sizes", "bodies", "cost_bytes", "headers", "labels", "published_ms")

    def __init__(self, command: Enqueue, published_ms: int = 0) -> None:
        """`published_ms` is in log time."""
        self.published_ms = published_ms
        headers = command.headers if isinstance(command, EnqueueFrame) else NO_HEADERS
        self.headers = HeaderRows(headers)
        self.labels = LabelRows(command)
        self.bodies = bytes(command.bodies)
        self.cost_bytes = len(command.bodies) + _ENTRY_OVERHEAD_BYTES
        self.cost_bytes += len(headers.firsts) + len(headers.numbers)
        self.cost_bytes += sum(map(len, headers.sets)) + len(headers.sets) * _SET_OVERHEAD_BYTES
        self.cost_bytes += self.labels.text_bytes + len(self.labels) * _LABEL_OVERHEAD_BYTES
        # Scattered delays make a run of each message, and are delivered from all their entries at once. So that those
        # fit into the cache, neighbours with the same size and label share a run here.
        self._firsts = array(NUMBERS)  # The number of each run's first message.
        self._offsets = array(NUMBERS)
        self._sizes = array(NUMBERS)
        number, offset, size, label_firsts = 0, 0, -1, set(self.labels.firsts)
        for run in plain_runs(command):
            if run.size_bytes != size or number in label_firsts:
                size = run.size_bytes
                self._firsts.append(number)
                self._offsets.append(offset)
                self._sizes.append(size)
            number += run.count
            offset += run.count * run.size_bytes
        self._count = number
        self.cost_bytes += len(self._sizes) * _RUN_OVERHEAD_BYTES

    def find(self, number: int, count: int, size_bytes: int) -> Iterator[tuple[int, int, int, int]]:
        """Yield number, count, offset and size of the messages whose bodies are still in the entry."""
        any_size = has_own_sizes(size_bytes)
        end = min(number + count, self._count)
        run = bisect_right(self._firsts, number) - 1
        while number < end:
            stop = self._firsts[run + 1] if run + 1 < len(self._firsts) else end
            here = min(stop, end) - number
            # After compaction, an acked message keeps its position, but has an empty body and no label.
            size = self._sizes[run]
            if (size == size_bytes or any_size) if size else (not size_bytes and self.labels.of(number, 0) is not None):
                yield number, here, self._offsets[run] + (number - self._firsts[run]) * size, size
            number += here
            run += 1


class BodyReader:
    """Reads message bodies from the log by position."""

    def __init__(
        self,
        payload: Callable[[int], bytes],
        read_ahead: Callable[[Sequence[int]], Awaitable[int]],
        ids: MessageIds,
        machine: Callable[[], StateMachine],
        *,
        cache_bytes_max: int = limits.BODY_CACHE_BYTES_MAX,
    ) -> None:
        """`payload` and `read_ahead` are those of `ReplicatedLog`."""
        self._machine = machine
        self._payload = payload
        self._read_ahead = read_ahead
        self._tag = ids.tag
        self._cache: OrderedDict[int, EntryBodies] = OrderedDict()
        self._cache_bytes = 0
        self._cache_bytes_max = cache_bytes_max

    @property
    def cache_bytes(self) -> int:
        return self._cache_bytes

    async def read(self, queue: str, deliveries: Sequence[Delivery], *, within_s: float) -> list[bytes]:
        """Return the chunks of an encoded MessageCollection.

        Raises:
            DeadlinePassed: the disk took longer than `within_s`.
        """
        chunks: list[bytes] = []
        async for part, entry in self._with_entries(self._locate(queue, deliveries), within_s):
            self._encode(part, entry, chunks)
        return chunks

    async def read_columns(
        self, queue: str, deliveries: Sequence[Delivery], facts: Mapping[int, DeadLetterInfo], *, within_s: float
    ) -> AsyncIterator[Columns]:
        """Yield deliveries with their bodies, headers and labels, split at COLUMNS_BYTES. Skip removed messages.

        `facts` has the dead-letter metadata by delivery position.

        Raises:
            DeadlinePassed: the disk took longer than `within_s`, not counting time spent in the caller.
        """
        columns = Columns(queue, facts)
        async for part, entry in self._with_entries(self._locate(queue, deliveries), within_s):
            for row in self._rows(part, entry):
                if not columns.has_room_for(len(row[2]), row[3]):
                    yield columns
                    columns = Columns(queue, facts)
                columns.add(part[0], entry.published_ms, row)
        yield columns

    def _locate(self, queue: str, deliveries: Sequence[Delivery]) -> list[_Part]:
        """Find the bodies of deliveries. An id is the position of its body, except that of a copy (D-10)."""
        parts: list[_Part] = []
        for each in deliveries:
            if each.position < COPY:
                parts.append((each, each.position, each.count, each.position))
                continue
            for copy in range(each.position, each.position + each.count):
                if (position := self._machine().body_position(queue, copy)) is not None:
                    parts.append((each, copy, 1, position))
        return parts

    def _rows(self, part: _Part, entry: EntryBodies) -> Iterator[Row]:
        """Yield the messages that are still in the entry."""
        delivery, first_id, messages, position = part
        number = position % _PER_ENTRY
        bodies, only_label = memoryview(entry.bodies), entry.labels.only
        for first, count, offset, size in entry.find(number, messages, delivery.size_bytes):
            id_, label = first_id + first - number, only_label or entry.labels.of(first, size)
            assert label is not None
            for here, headers in entry.headers.of(first, count):
                yield id_, here, bodies[offset : offset + here * size], headers, label
                id_ += here
                offset += here * size

    async def _with_entries(self, parts: Sequence[_Part], within_s: float) -> AsyncIterator[tuple[_Part, EntryBodies]]:
        """Yield each part with its log entry, skipping messages that were acked or purged in the meantime.

        Other calls run during a disk read and may evict cache entries, so each entry is looked up just before use.
        """
        now_s = asyncio.get_running_loop().time
        ready: set[int] = set()  # The entries that were read ahead for this call.
        last, entry = -1, None  # Held here, because an entry may be too large for the cache.
        for number, part in enumerate(parts):
            index = part[3] // _PER_ENTRY
            if index != last:
                if index not in self._cache and index not in ready:
                    began_s = now_s()
                    ready = await self._read_missing(parts[number : number + _DELIVERIES_AHEAD], within_s)
                    within_s -= now_s() - began_s
                last, entry = index, self._entry(index)
            if entry is not None:
                yield part, entry

    async def _read_missing(self, parts: Sequence[_Part], within_s: float) -> set[int]:
        """Read ahead the uncached entries of these parts, at least the first, and return their indexes."""
        indexes = dict.fromkeys(part[3] // _PER_ENTRY for part in parts)
        missing = [index for index in indexes if index not in self._cache]
        try:
            async with asyncio.timeout(within_s):
                return set(missing[: await self._read_ahead(missing)])
        except TimeoutError as error:
            raise DeadlinePassed("the disk did not bring the bodies") from error

    def _encode(self, part: _Part, entry: EntryBodies, chunks: list[bytes]) -> None:
        """Append the messages that are still in the entry to an encoded MessageCollection."""
        delivery, first_id, messages, position = part
        number = position % _PER_ENTRY
        bodies = entry.bodies
        for first, count, offset, size in entry.find(number, messages, delivery.size_bytes):
            head, middle = encode_message_heads(self._tag, size)
            start = first_id + first - number
            for id_ in range(start, start + count):
                chunks += (head, id_.to_bytes(8, "big"), middle, bodies[offset : offset + size])
                offset += size

    def _entry(self, index: int) -> EntryBodies | None:
        """Return an entry, or None if it is no longer stored."""
        entry = self._cache.get(index)
        if entry is not None:
            self._cache.move_to_end(index)
            return entry
        try:
            payload = self._payload(index)
        except KeyError:
            return None
        command = decode_command(payload)
        messages = messages_of(command)
        if messages is None:
            raise TypeError(f"entry {index} holds no messages but {type(command).__name__}")
        entry = EntryBodies(messages, decode_header(payload).now_ms)
        self._add_to_cache(index, entry)
        return entry

    def _add_to_cache(self, index: int, entry: EntryBodies) -> None:
        self._cache[index] = entry
        self._cache_bytes += entry.cost_bytes
        while self._cache_bytes > self._cache_bytes_max:
            _, dropped = self._cache.popitem(last=False)
            self._cache_bytes -= dropped.cost_bytes
