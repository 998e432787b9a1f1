"""Scans a queue or a stream for the messages that match a filter, in slices and with a cursor (ADR-0048)."""

import asyncio
import contextlib
import heapq
import struct
from collections.abc import AsyncIterator, Iterator, Sequence
from functools import partial
from operator import attrgetter
from typing import Final, NamedTuple

from sybline import limits
from sybline.delivery.bodies import BodyReader
from sybline.delivery.rows import Row
from sybline.errors import Overloaded
from sybline.service.call import Call
from sybline.service.context import ApiContext
from sybline.service.entry_sieve import EntrySieve
from sybline.service.error_mapping import queue_not_found
from sybline.service.job_states import read_time_ms
from sybline.service.message_content import MessageContent
from sybline.service.message_filter import GROUP, STATE, CountedField, MessageFilter
from sybline.service.positions import HistoryMarks
from sybline.service.streams import StreamOperations
from sybline.service.validation import invalid
from sybline.service.wall_time import wall_time
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.metadata.sizes import OWN_SIZES, average_size
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.queues.scanning import ScanBounds, ScannedMessage, Selection
from sybline.state_machine.queues.structures.states import BLOCKED, LEASED, READY, RETAINED, SCHEDULED
from sybline.state_machine.replies import Delivery
from sybline.state_machine.streams.segments import RetainedRange

CALL_S: Final = 0.5  # A call starts no further slice after this time.
SLICE_MESSAGES: Final = 100  # A slice takes up to 2 ms.
_WORK_S: Final = 0.002  # Beside traffic, scans rest after this much work.
_REST_FACTOR: Final = 1.25
_REST_S_MAX: Final = 0.005
_TRAFFIC_S: Final = 1.0  # The log has traffic for this long after an entry.
_READ_BYTES: Final = 2 * limits.MIB  # The size of the log entries that one read keeps in memory, roughly.
_HEADER_BYTES: Final = 1 * limits.KIB  # What that estimate assumes for the headers of a message.
_BATCH_MESSAGES_MIN: Final = 300  # With one more slice, a batch still fits into one command.
SELECTED_AT_ONCE_MAX: Final = 20_000  # A member redrives this many in a few seconds.
GROUPS_PER_TURN: Final = 5_000
_RETRY_S: Final = CALL_S
_CURSOR: Final = struct.Struct(">5Q")  # The next place, and the bounds. The mark of their history follows.
_NO_CONTENT: Final = MessageContent(b"", b"", "")


class Match(NamedTuple):
    """A message that the filter accepts."""

    place: int
    id: int
    values: list[str]  # Of the counted fields.


class Scanner:
    """Admits the scans of one member, and lets them take turns."""

    def __init__(self, api_context: ApiContext, bodies: BodyReader, streams: StreamOperations) -> None:
        """`bodies` should have a cache of its own, so that a scan evicts nothing that consumers need."""
        self.machine = api_context.machine
        self.wall_time = partial(wall_time, api_context)
        self.bodies, self.streams, self.marks = bodies, streams, HistoryMarks(api_context)
        self.sieve = EntrySieve(api_context, self.wait_for_turn)
        self._running = 0
        self._turn = asyncio.Lock()
        self._index, self._traffic_s, self._rested_s = 0, 0.0, 0.0

    @contextlib.contextmanager
    def admit(self) -> Iterator[None]:
        """Count a call as a running scan during the block, or raise Overloaded."""
        if self._running >= limits.SCANS_AT_ONCE_MAX:
            raise Overloaded("concurrent scans of queues", retry_after_s=_RETRY_S)
        self._running += 1
        try:
            yield
        finally:
            self._running -= 1

    async def wait_for_turn(self) -> None:
        """Let other work run. While the log has traffic, all scans together take less than half of the time.

        Otherwise they would make the member look busy, and its group commit would linger.
        """
        async with self._turn:
            now_s = asyncio.get_running_loop().time
            if (index := self.machine().applied_index) != self._index:
                self._index, self._traffic_s = index, now_s()
            worked_s = now_s() - self._rested_s
            if worked_s >= _WORK_S and now_s() - self._traffic_s < _TRAFFIC_S:
                await asyncio.sleep(min(worked_s * _REST_FACTOR, _REST_S_MAX))
                self._rested_s = now_s()
            else:
                await asyncio.sleep(0)


class Scan:
    """One call's part of a scan. The caller has caught up with the leader, and has checked the permissions."""

    def __init__(self, scanner: Scanner, call: Call, name: str, cursor: str = "") -> None:
        """Start a scan, or continue the one of `cursor`.

        Raises:
            CallError: the queue does not exist, or the cursor is not one of it.
        """
        self._scanner, self._call, self._name = scanner, call, name
        self.key = call.caller.queue_key(name)
        if not scanner.machine().queue_number(self.key):
            raise queue_not_found(name)
        self.place, self._bounds, self._mark = 0, scanner.machine().scan_bounds(self.key), scanner.marks.issue()
        if cursor:
            self.place, self._bounds, self._mark = self._decode_cursor(cursor)
        self.is_stream = scanner.machine().stream(self._bounds.number) is not None
        self.scanned, self.total = 0, scanner.machine().count_messages(self.key)
        self._group_names = {0: ""}  # By hash.
        self.first_cursor = self.cursor_at(0)
        self._window = 0  # How many places the next slice tries to cover, if the scan runs from the tail.

    def _decode_cursor(self, cursor: str) -> tuple[int, ScanBounds, bytes]:
        try:
            place, *values = _CURSOR.unpack_from(raw := bytes.fromhex(cursor))
        except ValueError, struct.error:
            raise invalid("cursor", "{} is not a cursor that a scan has returned", cursor) from None
        self._scanner.marks.check_cursor(mark := raw[_CURSOR.size :])
        if (bounds := ScanBounds(*values)).number != self._bounds.number:
            raise invalid("cursor", "the cursor is of another queue, or queue {} was deleted since", self._name)
        return place, bounds, mark

    def cursor_at(self, place: int) -> str:
        """Return the cursor with which a later call continues at a place."""
        return (_CURSOR.pack(place, *self._bounds) + self._mark).hex()

    @property
    def is_complete(self) -> bool:
        return self.place >= self._bounds.end

    def machine(self) -> StateMachine:
        """Return the state machine, or raise CallError if the queue has been deleted meanwhile."""
        machine = self._scanner.machine()
        if machine.queue_number(self.key) != self._bounds.number:
            raise queue_not_found(self._name)
        return machine

    def start_at_tail(self) -> None:
        """Take the slices of a queue in reverse order. A message whose delay ends meanwhile moves out of the scan."""
        self._window, self._bounds = self._bounds.end, self._bounds._replace(scheduled=0)

    async def slices(
        self, wanted: MessageFilter, fields: Sequence[CountedField] = (), *, spares_arrivals: bool = False
    ) -> AsyncIterator[list[Match]]:
        """Yield the matches of each slice in the queue's order, until the scan is complete or the call's time is up."""
        now_s = asyncio.get_running_loop().time
        ends_s = now_s() + min(CALL_S, self._call.remaining_s() / 4)
        names = [each.name for each in fields]
        selection = Selection(
            wanted.possible_states, wanted.holder, bool(wanted.group) or GROUP in names, STATE in names, spares_arrivals
        )
        while not self.is_complete:
            await self._scanner.wait_for_turn()
            if self.is_stream:
                yield await self._scan_stream(wanted, fields, selection)
            else:
                yield await self._scan_queue(wanted, fields, selection)
            if now_s() >= ends_s:
                return

    async def batches_to_purge(
        self, wanted: MessageFilter, fields: Sequence[CountedField]
    ) -> AsyncIterator[list[Match]]:
        """Yield the matches in an order in which deleting them does not change what else matches.

        A deletion unblocks later messages of its group, and lets consumers take later ones. If the filter would notice
        that, the scan runs from the tail, and so has passed them by then.
        """
        states = wanted.possible_states
        if self._notices_unblocking(wanted) or (LEASED in states and READY not in states):
            self.start_at_tail()
        async for batch in self.batches(wanted, fields):
            yield sorted(batch, reverse=True) if self._window else batch

    async def batches_to_redrive(self, wanted: MessageFilter, count: int) -> AsyncIterator[list[Match]]:
        """The same for a redrive of `count` messages, or of all if that is 0.

        It must keep their order, so it cannot run from the tail. It selects all of them before it moves the first.
        """
        if READY not in wanted.states or not self._notices_unblocking(wanted):
            async for batch in self.batches(wanted):
                yield batch
            return
        found, ends_s = list[Match](), self._call.remaining_s() / 2
        while not self.is_complete and not 0 < count <= len(found):
            found += [each async for batch in self.batches(wanted) for each in batch]
            if min(count or len(found), len(found)) > SELECTED_AT_ONCE_MAX or self._call.remaining_s() < ends_s:
                text = "too many ready messages to select in one call; add the state blocked, or a count up to {}"
                raise invalid("filter", text, SELECTED_AT_ONCE_MAX)
        if 0 < count < len(found):
            self.continue_at(found[count])
            del found[count:]
        for start in range(0, len(found), _BATCH_MESSAGES_MIN):
            yield found[start : start + _BATCH_MESSAGES_MIN]

    def _notices_unblocking(self, wanted: MessageFilter) -> bool:
        queue = self.machine().queue(self.key)
        return queue is not None and queue.blocked > 0 and (READY in wanted.states) != (BLOCKED in wanted.states)

    def continue_at(self, match: Match) -> None:
        """Leave a match, and those yielded after it, to the next call."""
        if self._window:
            self._bounds = self._bounds._replace(end=match.place + 1)
        else:
            self.place = match.place

    async def batches(self, wanted: MessageFilter, fields: Sequence[CountedField] = ()) -> AsyncIterator[list[Match]]:
        """Like `slices`, for a change: sparse matches are joined, because each batch costs a commit."""
        # Spare those that have become due since the start: a count has not included them.
        if wanted.possible_states and SCHEDULED not in wanted.possible_states:
            self._bounds = self._bounds._replace(scheduled=0)
        batch: list[Match] = []
        async for matches in self.slices(wanted, fields, spares_arrivals=True):
            batch += matches
            if len(batch) >= _BATCH_MESSAGES_MIN:
                yield batch
                batch = []
        if batch:
            yield batch

    async def _list_last_slice(self, selection: Selection) -> list[ScannedMessage]:
        """List the last messages, and end the scan before them. Places are sparse, so it must search for them."""
        end = self._bounds.end
        start = max(self.place, end - self._window)
        while True:
            listed, reached = self.machine().scan(self.key, self._bounds, start, selection, SLICE_MESSAGES)
            if reached >= end:
                break
            start = max(reached, (start + end) // 2)
            await self._scanner.wait_for_turn()
        self._window, self._bounds = 2 * (end - start), self._bounds._replace(end=start)
        return listed

    async def _scan_queue(
        self, wanted: MessageFilter, fields: Sequence[CountedField], selection: Selection
    ) -> list[Match]:
        if self._window:
            listed = await self._list_last_slice(selection)
        else:
            listed, self.place = self.machine().scan(self.key, self._bounds, self.place, selection, SLICE_MESSAGES)
        self.scanned += len(listed)
        listed = wanted.preselect(listed, by_group=True)
        if wanted.since_ms or wanted.until_ms:
            to_wall = self._scanner.wall_time()
            listed = [each for each in listed if wanted.covers(to_wall(read_time_ms(each)))]
        if needle := wanted.needle:
            listed = await self._scanner.sieve.sift(listed, needle, within_s=self._call.remaining_s())
        if wanted.needs_content or any(each.needs_content for each in fields):
            return sorted([match async for read in self._read(listed) for match in _match(read, wanted, fields)])
        if not any(each.name == GROUP for each in fields):
            return [Match(each.place, each.id, [field.read(each, _NO_CONTENT) for field in fields]) for each in listed]
        await self._learn_group_names(listed)
        names = self._group_names
        contents = {
            group: MessageContent(b"", b"", names[group]) for group in {each.group for each in listed} & names.keys()
        }
        return _match([(each, contents[each.group]) for each in listed if each.group in names], MessageFilter(), fields)

    async def _learn_group_names(self, messages: Sequence[ScannedMessage]) -> None:
        """Read one message of each group whose name is not known yet, and the next if that one has left the queue."""
        while samples := {each.group: each for each in messages if each.group not in self._group_names}:
            async for read in self._read(list(samples.values())):
                self._group_names |= {each.group: content.group for each, content in read}
            messages = [each for each in messages if samples.get(each.group, each) is not each]

    async def _read(self, messages: list[ScannedMessage]) -> AsyncIterator[list[tuple[ScannedMessage, MessageContent]]]:
        """Yield messages with their contents, in the order of the log. Those that have left may be missing."""
        by_id = {each.id: each for each in messages}
        for number, deliveries in enumerate(plan_reads(messages)):
            if number:
                await self._scanner.wait_for_turn()
            async for read in self._scanner.bodies.read(self.key, deliveries, within_s=self._call.remaining_s()):
                yield [(by_id[id_], content) for row in read.rows for id_, content in _contents(row)]

    async def _scan_stream(
        self, wanted: MessageFilter, fields: Sequence[CountedField], selection: Selection
    ) -> list[Match]:
        streams, bounds = self._scanner.streams, self._bounds
        stream = streams.find(self._call.caller, self._name, Action.PEEK_QUEUE, bounds.number)
        first = max(self.place, stream.first_offset)
        if first >= bounds.end or selection.holder or (selection.states and RETAINED not in selection.states):
            self.place = bounds.end
            return []
        found = stream.read(first, min(SLICE_MESSAGES, bounds.end - first), _READ_BYTES)
        self.place = first + sum(each.count for each in found)
        self.scanned += self.place - first
        matches: list[Match] = []
        to_wall = self.machine().log_time_converter.timer_to_wall
        found = [each for each in found if wanted.covers(to_wall(each.entered_ms))]
        async for read in streams.bodies.read(self.key, found, within_s=self._call.remaining_s()):
            for row in read.rows:
                assert isinstance(row.delivery, RetainedRange)
                info, contents = row.delivery.dead_letter_info, dict(_contents(row))
                listed = [ScannedMessage(offset, offset, RETAINED, row.size, 0, info) for offset in contents]
                listed = wanted.preselect(listed, by_group=False)
                matches += _match([(each, contents[each.id]) for each in listed], wanted, fields)
        return matches

    async def largest_groups(self, count: int) -> tuple[list[tuple[str, int]], int]:
        """Return the names and sizes of the largest groups, and the number of all. It reads one message for each."""
        hashes = self.machine().group_hashes(self.key)
        largest: list[tuple[int, int]] = []
        for start in range(0, len(hashes), GROUPS_PER_TURN):
            await self._scanner.wait_for_turn()
            largest += self.machine().measure_groups(self.key, hashes[start : start + GROUPS_PER_TURN])
            largest = heapq.nlargest(count, largest)
        names = await self.name_groups([each for _, each in largest])
        named = [(names[each], size) for size, each in largest if each in names]
        return sorted(named, key=lambda each: (-each[1], each[0])), len(hashes)

    async def name_groups(self, hashes: Sequence[int]) -> dict[int, str]:
        """Return the names of those groups that still have messages, by hash."""
        machine = self.machine()
        await self._learn_group_names([*filter(None, (machine.last_of_group(self.key, each) for each in hashes))])
        return {each: self._group_names[each] for each in hashes if each in self._group_names}


def _match(
    read: Sequence[tuple[ScannedMessage, MessageContent]], wanted: MessageFilter, fields: Sequence[CountedField]
) -> list[Match]:
    return [
        Match(each.place, each.id, [field.read(each, content) for field in fields])
        for each, content in read
        if wanted.accepts(each, content)
    ]


def _contents(row: Row) -> list[tuple[int, MessageContent]]:
    """Return the id and the content of each message of a row."""
    if row.count == 1:
        return [(row.position, MessageContent(row.bodies, row.headers, row.routing.group))]
    size, group = row.size, row.routing.group
    return [
        (row.position + number, MessageContent(row.bodies[number * size : (number + 1) * size], row.headers, group))
        for number in range(row.count)
    ]


def plan_reads(messages: Sequence[ScannedMessage]) -> Iterator[list[Delivery]]:
    """Join messages into ranges in the order of the log, and split those into reads of bounded memory.

    A read keeps the log entries of its messages in memory. The number of a message in its entry shows how large that is
    at least.
    """
    ranges: list[list[int]] = []  # The first id, the count and the size field of each.
    held_bytes, last = 0, -1
    for each in sorted(messages, key=attrgetter("id")):
        size, number = average_size(each.size_bytes), each.id % limits.BATCH_MESSAGES_MAX
        is_same_entry = each.id - last <= number
        if held_bytes > _READ_BYTES and not (is_same_entry and size <= _HEADER_BYTES):
            yield [Delivery(first, count, size, 0, 0) for first, count, size in ranges]
            ranges, held_bytes = [], 0
        held_bytes += (each.id - last if is_same_entry else number + 1) * (size + _HEADER_BYTES)
        if ranges and is_same_entry and each.id == last + 1 and size and ranges[-1][2]:  # Empty bodies cannot mix.
            ranges[-1][1] += 1
        else:
            ranges.append([each.id, 1, size and size | OWN_SIZES])
        last = each.id
    if ranges:
        yield [Delivery(first, count, size, 0, 0) for first, count, size in ranges]
