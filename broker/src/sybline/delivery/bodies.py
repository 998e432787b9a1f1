"""Reads leased messages from the log, for every adapter, once there is memory to send them (Z-7).

Decoded entries are kept in an LRU cache with a byte limit, so a batch is decoded once even if many fetches read it.
Delays, retries, priorities and groups deliver messages out of log order, a few from each of many entries. If those
entries do not all fit, they get maps, through which single messages are read (ADR-0053).
"""

import asyncio
from collections import Counter, OrderedDict
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Container, Mapping, Sequence
from typing import Final, NamedTuple

from sybline import limits
from sybline.delivery.consumer import LEASE_MS
from sybline.delivery.entry_bodies import EntryBodies, Part
from sybline.delivery.entry_maps import EntryMaps
from sybline.delivery.in_flight import LARGE_BYTES, InFlightMemory, MemoryHolder, body_bytes_of
from sybline.delivery.rows import Row, Rows
from sybline.errors import DataDamaged, DeadlinePassed
from sybline.replication.calls.codec import decode_command, decode_header
from sybline.replication.interface import NothingOnDisk, StoredPayloads
from sybline.state_machine.batches import entry_as_single_publish
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.queues.dead_lettering.deaths import DeadLetterInfo
from sybline.state_machine.queues.structures.moves import COPY
from sybline.state_machine.replies import Delivery
from sybline.state_machine.vhosts.names import QueueKey, name_of
from sybline.util.ranges import subranges_not_in_set

DISK_S: Final = LEASE_MS / 1000  # A consumer's timeout for reading the bodies of a lease; then they are requeued.
REPAIR_S: Final = 5.0  # How long a call waits for the repair of a body. Its client then tries another member.
REPAIR_POLL_S: Final = 0.1
_PER_ENTRY: Final = limits.BATCH_MESSAGES_MAX
_DELIVERIES_AHEAD: Final = 1_000  # How many deliveries one disk read-ahead covers.
_RUNS_PER_TURN: Final = 5_000  # Decoding this many runs takes up to 10 ms, after which the event loop gets a turn.
_MAPPED_READ_RUNS: Final = 5  # A read through a map counts as this many.
# Reading a whole entry was wasteful if it has more than this many times the messages that were used.
_AMPLIFICATION_MAX: Final = 8
_WASTED_MAX: Final = 16_384  # How many such entries are remembered, at about 100 bytes each.
_MAPPED_BYTES_MIN: Final = 2 * limits.KIB  # A smaller entry costs little more than one message.


class MemoryRequest(NamedTuple):
    """The parameters for reserving memory for a large lease."""

    holder: MemoryHolder
    within_s: float
    on_sent: Callable[[Callable[[], None]], object]  # Registers what to call once the client has the messages.


class BodyReader:
    """Reads message bodies from the log by position."""

    def __init__(  # noqa: PLR0913 - the log's functions, and the memory limits
        self,
        payload: Callable[[int], bytes],
        read_ahead: Callable[[Sequence[int]], Awaitable[int]],
        machine: Callable[[], StateMachine],
        *,
        is_in_memory: Callable[[int], bool] = lambda _index: False,
        report_missing_body: Callable[[int], None] = lambda _index: None,
        in_flight: InFlightMemory | None = None,
        cache_bytes_max: int = limits.BODY_CACHE_BYTES_MAX,
        stored: StoredPayloads | None = None,
        map_bytes_max: int = limits.ENTRY_MAPS_BYTES_MAX,
    ) -> None:
        """`payload`, `read_ahead`, `is_in_memory` and `report_missing_body` are those of the log `stored`."""
        self._machine = machine
        self._payload = payload
        self._read_ahead = read_ahead
        self._is_in_memory = is_in_memory
        self._report_missing = report_missing_body
        in_flight = in_flight or InFlightMemory()
        self._memory = in_flight.sending
        self._cache: OrderedDict[int, EntryBodies] = OrderedDict()
        self._maps = EntryMaps(stored or NothingOnDisk(), map_bytes_max, lambda: machine().now_ms, in_flight.room)
        # An entry gets a map when it is needed again after a wasteful read, so reads in log order never pay for one.
        # Once that has happened to a queue, its entries get their maps at the first read while the cache thrashes.
        self._wasted: dict[int, None] = {}
        self._scattered: set[QueueKey] = set()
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
    ) -> AsyncGenerator[Rows]:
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
        async for part, intact in self._read_parts(queue, self._locate_bodies(queue, deliveries), within_s):
            if (found := intact) is None:
                if rows.rows:
                    yield rows
                    rows = Rows(name_of(queue), dead_letter_info)
                found = await self._wait_for_repair(queue, part, min(repair_s, within_s * limits.SHARE_OF_DEADLINE))
            for row in found:
                while not rows.add(row):
                    yield rows
                    rows = Rows(name_of(queue), dead_letter_info)
        yield rows

    def _find_rows(self, part: Part, entry: EntryBodies | None) -> list[Row] | None:
        """Return a range of delivered messages as `Row`s, or None if the entry lacks a body that is still needed."""
        _, first_id, count, position = part
        found = [] if entry is None else list(entry.rows(part))
        if sum([row.count for row in found]) < count:
            present = [(start := position + row.position - first_id, start + row.count) for row in found]
            gaps = subranges_not_in_set(present, position, position + count)
            if any(self._machine().live_bodies(*gap, 1).positions for gap in gaps):
                return None
        return found

    async def _wait_for_repair(self, queue: QueueKey, part: Part, timeout_s: float) -> list[Row]:
        now_s = asyncio.get_running_loop().time
        deadline_s, index = now_s() + timeout_s, part[3] // _PER_ENTRY
        while (found := self._find_rows(part, self._load_entry(queue, index))) is None:
            self._report_missing(index)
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
            entry = self._get_cached_entry(index := part[3] // _PER_ENTRY)
            found = self._maps.read_now(part) if entry is None else entry.rows(part)
            if found is None and self._decoded_runs <= _RUNS_PER_TURN and self._is_in_memory(index):
                entry = self._load_entry(queue, index)
                found = None if entry is None else entry.rows(part)
            if found is None or not all(map(rows.add, found)):
                return None
            expected += part[2]
        return rows if rows.messages == expected else None  # `read` finds out why some are missing.

    def _with_dead_letter_info(
        self, queue: QueueKey, deliveries: Sequence[Delivery]
    ) -> tuple[Sequence[Delivery], Mapping[int, DeadLetterInfo | None]]:
        return self._machine().with_dead_letter_info(queue, deliveries)

    def _locate_bodies(self, queue: QueueKey, deliveries: Sequence[Delivery]) -> list[Part]:
        """Map message ids to the log positions of their bodies.

        An id equals that position, except for additional copies of a dead letter (D-10).
        """
        parts: list[Part] = []
        for each in deliveries:
            if each.position < COPY:
                parts.append((each, each.position, each.count, each.position))
                continue
            for copy in range(each.position, each.position + each.count):
                if (position := self._machine().body_position(queue, copy)) is not None:
                    parts.append((each, copy, 1, position))
        return parts

    async def _read_parts(
        self, queue: QueueKey, parts: Sequence[Part], within_s: float
    ) -> AsyncIterator[tuple[Part, list[Row] | None]]:
        """Yield each message range in `parts` with its rows, or with None if a body that is needed cannot be read.

        Other calls run during a disk read and may evict cache entries, so each entry is looked up just before use.
        """
        disk, wanted = _DiskTimeout(within_s), Counter[int]()
        for part in parts if self._maps.bytes else ():
            wanted[part[3] // _PER_ENTRY] += part[2]

        def uses_map(index: int) -> bool:
            return index not in self._cache and 2 * wanted[index] < self._maps.count_messages(index)

        ready: Container[int] = ()  # The entries that were read ahead for this call.
        mapped: dict[int, list[Row]] = {}  # Likewise the ranges that were read through maps, by their numbers.
        last, entry = -1, None  # Held here, because an entry may be too large for the cache.
        for number, part in enumerate(parts):
            index = part[3] // _PER_ENTRY
            if index != last and self._decoded_runs > _RUNS_PER_TURN:
                self._decoded_runs = 0
                await asyncio.sleep(0)
            if index != last and uses_map(index):
                self._decoded_runs += _MAPPED_READ_RUNS
                rows = mapped.pop(number, None) or self._maps.read_now(part)
                if rows is None and uses_map(index):
                    ahead = enumerate(parts[number : number + _DELIVERIES_AHEAD], number)
                    mapped = await disk.wait(
                        self._maps.read((at, each) for at, each in ahead if uses_map(each[3] // _PER_ENTRY))
                    )
                    rows = mapped.pop(number, None)
                if rows is not None:
                    yield part, rows
                    continue
            if index != last:
                if index not in self._cache and index not in ready:
                    later = (each[3] // _PER_ENTRY for each in parts[number + 1 : number + _DELIVERIES_AHEAD])
                    whole = [
                        each
                        for each in dict.fromkeys(later)
                        if not (each == index or each in self._cache or uses_map(each))
                    ]
                    ready = {*[index, *whole][: await disk.wait(self._read_ahead([index, *whole]))]}
                last, entry = index, self._get_cached_entry(index) or self._load_entry(queue, index)
            yield part, self._find_rows(part, entry)

    def _get_cached_entry(self, index: int) -> EntryBodies | None:
        if (entry := self._cache.get(index)) is not None:
            self._cache.move_to_end(index)
        return entry

    def _load_entry(self, queue: QueueKey, index: int) -> EntryBodies | None:
        """Read and cache a whole log entry. Return None if it is deleted or damaged."""
        try:
            payload = self._payload(index)
        except KeyError:
            return None
        command = decode_command(payload)
        messages = entry_as_single_publish(command)
        if messages is None:
            raise TypeError(f"log entry {index} is a {type(command).__name__}, which holds no messages")
        entry = EntryBodies(messages, decode_header(payload).now_ms)
        self._decoded_runs += len(messages.runs)
        self._maps.drop_unused()
        if not self._maps.bytes:
            self._scattered.clear()
        if is_repeated := index in self._wasted:
            del self._wasted[index]
            self._scattered.add(queue)
        is_thrashing = self._add_to_cache(index, entry)
        if (is_repeated or (is_thrashing and queue in self._scattered)) and len(payload) >= _MAPPED_BYTES_MIN:
            self._decoded_runs += self._maps.add(index, payload, entry)
        return entry

    def _add_to_cache(self, index: int, entry: EntryBodies) -> bool:
        """Cache an entry, and return whether that has evicted one of which hardly any message was read."""
        if (replaced := self._cache.pop(index, None)) is not None:
            self._cache_bytes -= replaced.cost_bytes
        self._cache[index] = entry
        self._cache_bytes += entry.cost_bytes
        is_thrashing = False
        while self._cache_bytes > self._cache_bytes_max:
            evicted, dropped = self._cache.popitem(last=False)
            self._cache_bytes -= dropped.cost_bytes
            if _AMPLIFICATION_MAX * max(1, dropped.messages_read) < dropped.count:
                self._wasted[evicted], is_thrashing = None, True
        if len(self._wasted) > _WASTED_MAX:  # Some old ones must stay, or a long round of groups would go unnoticed.
            self._wasted = dict.fromkeys(list(self._wasted)[::2])
            self._scattered.clear()
        return is_thrashing


class _DiskTimeout:
    """The time that one call may still wait for the disk."""

    def __init__(self, within_s: float) -> None:
        self._left_s = within_s

    async def wait[T](self, reading: Awaitable[T]) -> T:
        now_s = asyncio.get_running_loop().time
        began_s = now_s()
        try:
            async with asyncio.timeout(self._left_s):
                return await reading
        except TimeoutError as error:
            raise DeadlinePassed("the message bodies were not read from disk in time") from error
        finally:
            self._left_s -= now_s() - began_s
