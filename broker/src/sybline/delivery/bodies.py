"""Reads leased messages from the log, for every adapter, once there is memory to send them (Z-7).

Decoded entries are kept in an LRU cache with a byte limit, so a batch is decoded once even if many fetches read it.
Messages with different delays are delivered out of log order, a few from each of many entries. If those entries do not
all fit, the cache keeps excerpts: partial entries with only the messages that are due next.
"""

import asyncio
from array import array
from bisect import bisect_left, bisect_right
from collections import OrderedDict
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Container, Iterator, Mapping, Sequence
from typing import Final, NamedTuple, TypeAlias

from sybline import limits
from sybline.delivery.consumer import LEASE_MS
from sybline.delivery.in_flight import LARGE_BYTES, InFlightMemory, MemoryHolder, body_bytes_of
from sybline.delivery.rows import Row, Rows
from sybline.errors import DataDamaged, DeadlinePassed
from sybline.replication.calls.codec import compact_payload, decode_command, decode_header
from sybline.state_machine.batches import entry_as_single_publish
from sybline.state_machine.commands import Enqueue, EnqueueFrame, uniform_size_runs
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.metadata.headers import NO_HEADERS, HeaderRows
from sybline.state_machine.metadata.routing import RoutingMetadataIndex
from sybline.state_machine.metadata.sizes import has_mixed_sizes
from sybline.state_machine.queues.dead_lettering.deaths import DeadLetterInfo
from sybline.state_machine.queues.structures.moves import COPY
from sybline.state_machine.replies import Delivery
from sybline.state_machine.vhosts.names import QueueKey, name_of
from sybline.util.binary import NUMBERS
from sybline.util.ranges import subranges_not_in_set

DISK_S: Final = LEASE_MS / 1000  # A consumer's timeout for reading the bodies of a lease; then they are requeued.
REPAIR_S: Final = 5.0  # How long a call waits for the repair of a body. Its client then tries another member.
REPAIR_POLL_S: Final = 0.1
_ENTRY_OVERHEAD_BYTES: Final = 512
_RUN_OVERHEAD_BYTES: Final = 12
_SET_OVERHEAD_BYTES: Final = 40  # Per header set.
_ROUTING_ROW_BYTES: Final = 120
_NO_QUEUE: Final = QueueKey("")
_PER_ENTRY: Final = limits.BATCH_MESSAGES_MAX
_DELIVERIES_AHEAD: Final = 1_000  # How many deliveries one disk read-ahead covers.
_RUNS_PER_TURN: Final = 5_000  # Decoding this many runs takes up to 10 ms, after which the event loop gets a turn.
_EXCERPT_RUNS: Final = 2 * limits.MARKED_ROWS_MAX  # Making an excerpt counts as this many.
_EXCERPTS_SHARE: Final = 0.75  # Of the cache, for the excerpts of one queue.
_MISSED_MAX: Final = 4_096  # How many misses are remembered, at about 200 bytes each.
_CacheKey: TypeAlias = int | tuple[str, int]  # The index of a whole entry, or the queue and the index of an excerpt.
# Consecutive messages of a delivery whose bodies are consecutive too: the first id, their count, the first position.
_Part: TypeAlias = tuple[Delivery, int, int, int]


class MemoryRequest(NamedTuple):
    """The parameters for reserving memory for a large lease."""

    holder: MemoryHolder
    within_s: float
    on_sent: Callable[[Callable[[], None]], object]  # Registers what to call once the client has the messages.


class EntryBodies:
    """The concatenated bodies, the headers and the routing metadata of one log entry's messages."""

    __slots__ = (
        "_count",
        "_firsts",
        "_offsets",
        "_sizes",
        "bodies",
        "cost_bytes",
        "headers",
        "numbers",
        "published_ms",
        "routing_index",
    )

    def __init__(self, command: Enqueue, published_ms: int = 0, numbers: Sequence[int] | None = None) -> None:
        """`published_ms` is in log time. For a partial entry, `numbers` has its messages' sorted indexes."""
        self.numbers = None if numbers is None else array(NUMBERS, numbers)
        self.published_ms = published_ms
        headers = command.headers if isinstance(command, EnqueueFrame) else NO_HEADERS
        self.headers = HeaderRows(headers)
        self.routing_index = RoutingMetadataIndex(command)
        self.bodies = bytes(command.bodies)
        self.cost_bytes = len(command.bodies) + _ENTRY_OVERHEAD_BYTES
        self.cost_bytes += len(headers.firsts) + len(headers.numbers)
        self.cost_bytes += sum(map(len, headers.sets)) + len(headers.sets) * _SET_OVERHEAD_BYTES
        self.cost_bytes += self.routing_index.text_bytes + len(self.routing_index) * _ROUTING_ROW_BYTES
        # Scattered delays make a run of each message, and are delivered from all their entries at once. So that those
        # fit into the cache, neighbours with the same size and routing metadata share a run here.
        self._firsts = array(NUMBERS)  # The number of each run's first message.
        self._offsets = array(NUMBERS)
        self._sizes = array(NUMBERS)
        number, offset, size, routing_firsts = 0, 0, -1, set(self.routing_index.firsts)
        for run in uniform_size_runs(command) if isinstance(command, EnqueueFrame) and command.sizes else command.runs:
            if run.size_bytes != size or number in routing_firsts:
                size = run.size_bytes
                self._firsts.append(number)
                self._offsets.append(offset)
                self._sizes.append(size)
            number += run.count
            offset += run.count * run.size_bytes
        self._count = number
        self.cost_bytes += len(self._sizes) * _RUN_OVERHEAD_BYTES + len(numbers or ()) * self._sizes.itemsize

    def rows(self, part: _Part) -> Iterator[Row]:
        """Yield a range of delivered messages as `Row`s, skipping those whose bodies were removed by compaction."""
        delivery, first_id, messages, position = part
        number, bodies = position % _PER_ENTRY, memoryview(self.bodies)
        for first, count, offset, size in self.find(number, messages, delivery.size_bytes):
            id_, routing = (
                first_id + first - number,
                self.routing_index.only or self.routing_index.routing_metadata_of(first, size),
            )
            assert routing is not None
            for here, headers in self.headers.header_runs(first, count):
                end = offset + here * size
                yield Row(id_, here, size, bodies[offset:end], headers, routing, delivery, self.published_ms)
                id_, offset = id_ + here, end

    def find(self, number: int, count: int, size_bytes: int) -> Iterator[tuple[int, int, int, int]]:
        """Locate the bodies of `count` messages, starting at index `number` within this log entry.

        Yield (first index, count, byte offset, body size) for each group of consecutive, equally sized bodies. Messages
        that compaction has removed are skipped.
        """
        any_size = has_mixed_sizes(size_bytes)
        end = min(number + count, self._count)
        run = bisect_right(self._firsts, number) - 1
        while number < end:
            stop = self._firsts[run + 1] if run + 1 < len(self._firsts) else end
            here = min(stop, end) - number
            # After compaction, an acked message keeps its position, but has an empty body and no routing metadata.
            size = self._sizes[run]
            if (
                (size == size_bytes or any_size)
                if size
                else (not size_bytes and self.routing_index.routing_metadata_of(number, 0) is not None)
            ):
                yield number, here, self._offsets[run] + (number - self._firsts[run]) * size, size
            number += here
            run += 1


class BodyReader:
    """Reads message bodies from the log by position."""

    def __init__(
        self,
        payload: Callable[[int], bytes],
        read_ahead: Callable[[Sequence[int]], Awaitable[int]],
        machine: Callable[[], StateMachine],
        *,
        is_in_memory: Callable[[int], bool] = lambda _index: False,
        report_missing_body: Callable[[int], None] = lambda _index: None,
        in_flight: InFlightMemory | None = None,
        cache_bytes_max: int = limits.BODY_CACHE_BYTES_MAX,
    ) -> None:
        """`payload`, `read_ahead`, `is_in_memory` and `report_missing_body` are those of `ReplicatedLog`."""
        self._machine = machine
        self._payload = payload
        self._read_ahead = read_ahead
        self._is_in_memory = is_in_memory
        self._report_missing = report_missing_body
        self._memory = (in_flight or InFlightMemory()).sending
        self._cache: OrderedDict[_CacheKey, EntryBodies] = OrderedDict()
        self._missed: OrderedDict[tuple[str, int], None] = OrderedDict()  # By queue and index.
        self._decoded_runs = 0  # Since the event loop was last given a turn for it.
        self._cache_bytes = 0
        self._cache_bytes_max = cache_bytes_max

    @property
    def cache_bytes(self) -> int:
        return self._cache_bytes

    async def read(
        self,
        queue: QueueKey,
        deliveries: Sequence[Delivery],
        memory: MemoryRequest | None = None,
        *,
        within_s: float,
        repair_s: float = REPAIR_S,
    ) -> AsyncGenerator[Rows, None]:
        """Read the leased messages that still exist, and yield them in batches of about RESPONSE_BYTES.

        With `memory`, a large read first reserves memory. Without it, the caller must bound the memory use.

        Raises:
            Overloaded: the memory was not free in time. The bodies stay in the log while it waits.
            DeadlinePassed: the disk took longer than `within_s`, not counting time spent in the caller.
            DataDamaged: a body was not repaired within `repair_s`. The messages before it were yielded.
        """
        if memory is not None and (size := body_bytes_of(deliveries)) > LARGE_BYTES:
            memory.on_sent((await self._memory.reserve(memory.holder, size, within_s=memory.within_s)).release)
        deliveries, dead_letter_info = self._with_dead_letter_info(queue, deliveries)
        rows = Rows(name_of(queue), dead_letter_info)
        async for part, entry in self._pair_with_log_entries(self._locate_bodies(queue, deliveries), within_s, queue):
            if (found := self._find_rows(part, entry)) is None:
                if rows.rows:
                    yield rows
                    rows = Rows(name_of(queue), dead_letter_info)
                found = await self._wait_for_repair(queue, part, min(repair_s, within_s * limits.SHARE_OF_DEADLINE))
            for row in found:
                while not rows.add(row):
                    yield rows
                    rows = Rows(name_of(queue), dead_letter_info)
        yield rows

    def _find_rows(self, part: _Part, entry: EntryBodies | None) -> list[Row] | None:
        """Return a range of delivered messages as `Row`s, or None if the entry lacks a body that is still needed."""
        _, first_id, count, position = part
        found = [] if entry is None else list(entry.rows(part))
        if sum([row.count for row in found]) < count:
            present = [(start := position + row.position - first_id, start + row.count) for row in found]
            gaps = subranges_not_in_set(present, position, position + count)
            if any(self._machine().live_bodies(*gap, 1).positions for gap in gaps):
                return None
        return found

    async def _wait_for_repair(self, queue: QueueKey, part: _Part, timeout_s: float) -> list[Row]:
        now_s = asyncio.get_running_loop().time
        deadline_s = now_s() + timeout_s
        while (found := self._find_rows(part, self._load_entry(queue, part))) is None:
            self._report_missing(part[3] // _PER_ENTRY)
            if now_s() >= deadline_s:
                raise DataDamaged(f"this member's copy of message {part[1]} in '{name_of(queue)}' is damaged")
            await asyncio.sleep(REPAIR_POLL_S)
        return found

    def read_now(self, queue: QueueKey, deliveries: Sequence[Delivery]) -> Rows | None:
        """Like `read`, but synchronous. Return None if it needs reserved memory, the disk or several responses."""
        if body_bytes_of(deliveries) > LARGE_BYTES:
            return None
        deliveries, dead_letter_info = self._with_dead_letter_info(queue, deliveries)
        rows = Rows(name_of(queue), dead_letter_info)
        expected = 0
        for part in self._locate_bodies(queue, deliveries):
            entry = self._get_cached_entry(queue, part)
            if entry is None and self._decoded_runs <= _RUNS_PER_TURN and self._is_in_memory(part[3] // _PER_ENTRY):
                entry = self._load_entry(queue, part)
            if entry is None or not all(map(rows.add, entry.rows(part))):
                return None
            expected += part[2]
        return rows if rows.messages == expected else None  # `read` finds out why some are missing.

    def _with_dead_letter_info(
        self, queue: QueueKey, deliveries: Sequence[Delivery]
    ) -> tuple[Sequence[Delivery], Mapping[int, DeadLetterInfo]]:
        return self._machine().with_dead_letter_info(queue, deliveries)

    def _locate_bodies(self, queue: QueueKey, deliveries: Sequence[Delivery]) -> list[_Part]:
        """Map message ids to the log positions of their bodies.

        An id equals that position, except for additional copies of a dead letter (D-10).
        """
        parts: list[_Part] = []
        for each in deliveries:
            if each.position < COPY:
                parts.append((each, each.position, each.count, each.position))
                continue
            for copy in range(each.position, each.position + each.count):
                if (position := self._machine().body_position(queue, copy)) is not None:
                    parts.append((each, copy, 1, position))
        return parts

    async def _pair_with_log_entries(
        self, parts: Sequence[_Part], within_s: float, queue: QueueKey = _NO_QUEUE
    ) -> AsyncIterator[tuple[_Part, EntryBodies | None]]:
        """Yield each message range in `parts` with its log entry, or with None if the entry cannot be read.

        Other calls run during a disk read and may evict cache entries, so each entry is looked up just before use.
        With `queue`, an entry may be an excerpt that has only the next messages of that queue.
        """
        ready: Container[int] = ()  # The entries that were read ahead for this call.
        last, entry = -1, None  # Held here, because an entry may be too large for the cache.
        for number, part in enumerate(parts):
            index, number_in_entry = divmod(part[3], _PER_ENTRY)
            numbers = None if entry is None else entry.numbers
            if index != last or (numbers and not _contains_range(numbers, number_in_entry, part[2])):
                entry = self._get_cached_entry(queue, part)
                if entry is None:
                    if self._decoded_runs > _RUNS_PER_TURN:
                        self._decoded_runs = 0
                        await asyncio.sleep(0)
                    if index not in ready:
                        now_s = asyncio.get_running_loop().time
                        began_s = now_s()
                        ready = await self._read_ahead_uncached(
                            parts[number : number + _DELIVERIES_AHEAD], within_s, queue
                        )
                        within_s -= now_s() - began_s
                    entry = self._get_cached_entry(queue, part) or self._load_entry(queue, part)
                last = index
            yield part, entry

    async def _read_ahead_uncached(self, parts: Sequence[_Part], within_s: float, queue: QueueKey) -> set[int]:
        """Prefetch one or more uncached log entries of these message ranges, and return the indexes that were read."""
        missing = list(
            dict.fromkeys(part[3] // _PER_ENTRY for part in parts if self._find_cache_key(queue, part) is None)
        )
        try:
            async with asyncio.timeout(within_s):
                return set(missing[: await self._read_ahead(missing)])
        except TimeoutError as error:
            raise DeadlinePassed("the message bodies were not read from disk in time") from error

    def _find_cache_key(self, queue: QueueKey, part: _Part) -> _CacheKey | None:
        """Return the key of the cached log entry, whole or partial, that covers this message range, or None."""
        index, number = divmod(part[3], _PER_ENTRY)
        if index in self._cache:
            return index
        excerpt = self._cache.get((queue, index))
        return (
            (queue, index) if excerpt is not None and _contains_range(excerpt.numbers or (), number, part[2]) else None
        )

    def _get_cached_entry(self, queue: QueueKey, part: _Part) -> EntryBodies | None:
        key: _CacheKey | None = part[3] // _PER_ENTRY
        if key not in self._cache:
            key = self._find_cache_key(queue, part)
        if key is None:
            return None
        self._cache.move_to_end(key)
        return self._cache[key]

    def _load_entry(self, queue: QueueKey, part: _Part) -> EntryBodies | None:
        """Read a message range's log entry, and cache all or part of it. Return None if it is deleted or damaged."""
        index, number = divmod(part[3], _PER_ENTRY)
        try:
            payload = self._payload(index)
        except KeyError:
            return None
        numbers = self._message_indexes_to_cache(queue, index)
        excerpt = (
            compact_payload(payload, [(each, 1) for each in numbers])
            if _contains_range(numbers, number, part[2])
            else None
        )
        command = decode_command(excerpt or payload)
        messages = entry_as_single_publish(command)
        if messages is None:
            raise TypeError(f"log entry {index} is a {type(command).__name__}, which holds no messages")
        entry = EntryBodies(messages, decode_header(payload).now_ms, numbers if excerpt else None)
        self._decoded_runs += _EXCERPT_RUNS if excerpt else len(messages.runs)
        self._add_to_cache((queue, index) if excerpt else index, entry)
        return entry

    def _message_indexes_to_cache(self, queue: QueueKey, index: int) -> Sequence[int]:
        """Return the indexes of the messages to cache from a log entry, or () to cache the whole entry.

        A queue that reads an entry sequentially has only one cache miss for it. A second miss shows that its messages
        are delivered in a scattered order, and that the whole entries do not fit into the cache.
        """
        machine = self._machine()
        if not machine.has_delayed_dead_lettered_or_redriven_messages(queue):
            return ()
        if (queue, index) in self._missed:
            self._missed.move_to_end((queue, index))
            return machine.upcoming_bodies(queue, index, int(self._cache_bytes_max * _EXCERPTS_SHARE))
        self._missed[queue, index] = None
        if len(self._missed) > _MISSED_MAX:
            self._missed.popitem(last=False)
        return ()

    def _add_to_cache(self, key: _CacheKey, entry: EntryBodies) -> None:
        if (replaced := self._cache.pop(key, None)) is not None:
            self._cache_bytes -= replaced.cost_bytes
        self._cache[key] = entry
        self._cache_bytes += entry.cost_bytes
        while self._cache_bytes > self._cache_bytes_max:
            _, dropped = self._cache.popitem(last=False)
            self._cache_bytes -= dropped.cost_bytes


def _contains_range(numbers: Sequence[int], first: int, count: int) -> bool:
    """Return whether the sorted, distinct `numbers` contain all of range(first, first + count)."""
    return bisect_left(numbers, first + count) - bisect_left(numbers, first) == count
