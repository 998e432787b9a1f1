"""Lists a queue's messages slice by slice for a scan, while the queue changes in between (ADR-0048).

A scan visits sort keys in ascending order, up to the queue's tail at its start. A message keeps its key while it is in
the queue, with one exception: at the end of a publish delay it moves to the tail. The scan then visits it at its former
key, which is its id.
"""

from collections.abc import Collection, Iterator
from heapq import merge
from operator import itemgetter
from typing import NamedTuple

from msgspec import Struct

from sybline.state_machine.queues.dead_lettering.deaths import DeadLetterInfo
from sybline.state_machine.queues.peeking import ranges_by_state
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures import group_slots
from sybline.state_machine.queues.structures.ranges import MessageRange
from sybline.state_machine.queues.structures.states import BLOCKED, LEASED, READY
from sybline.state_machine.state import State
from sybline.state_machine.vhosts.names import QueueKey

_Visit = tuple[int, MessageRange | None, str]  # A place, the messages from there on if there are any, and their state.


class ScanBounds(NamedTuple):
    """What a scan remembers of its queue from its start. Every member has the same values."""

    number: int  # Of the queue.
    end: int  # The key, or in a stream the offset, behind the last message.
    scheduled: int  # How many messages were scheduled.
    moved_in: int  # The queue's counter of dead letters, and of redriven and replayed messages.


class Selection(NamedTuple):
    """Which messages a slice lists, and which of their costly details."""

    states: Collection[str] = ()  # Empty for all.
    holder: bytes = b""  # If it is set, only the messages that this consumer leases are listed.
    with_groups: bool = False
    with_exact_states: bool = False  # Without it, a ready message of a queue with `group_max_unacked` may show blocked.
    spares_arrivals: bool = False  # When in doubt whether a message has arrived after the start, leave it out.


class ScannedMessage(Struct, gc=False):
    """What the state knows of one message."""

    place: int  # Where the scan visits it.
    id: int
    state: str
    size_bytes: int  # See `sizes.py`.
    group: int = 0  # The hash of its name.
    dead_letter_info: DeadLetterInfo | None = None
    error: str = ""
    failures: int = 0
    entered_ms: int = 0  # In log time, to the second.
    leased_ms: int = 0  # When it was delivered, in log time. It has no meaning unless the message is leased.


class ScanReads:
    """The queries of scans, mixed into `StateMachine`. The queue must exist."""

    _state: State

    def scan_bounds(self, queue: QueueKey) -> ScanBounds:
        """Return the bounds of a scan that starts now."""
        found = self._state.queues[queue]
        end = found.last_key + 1 if found.history is None else found.history.next_offset
        return ScanBounds(found.number, end, found.scheduled, found.read_only_counters.moved_in)

    def count_messages(self, queue: QueueKey) -> int:
        """Return the number of messages in all states."""
        return self._state.queues[queue].total

    def is_own_dead_letter_queue(self, queue: QueueKey) -> bool:
        """Return whether a queue was created for the dead letters of another."""
        return bool(self._state.queues[queue].dead_letter_of)

    def scan(
        self, queue: QueueKey, bounds: ScanBounds, start: int, selection: Selection, most: int
    ) -> tuple[list[ScannedMessage], int]:
        """Return up to `most` messages from the place `start` on, and the place at which the scan continues."""
        found = self._state.queues[queue]
        listed: list[ScannedMessage] = []
        keys: list[int] = []
        done = start  # All places before this one have been visited.
        for place, span, state in _visits(found, bounds, start, selection):
            first = place if place > start else start
            if most <= 0 and first >= done:
                done = first
                break
            if span is None or (selection.holder and (span.holder != selection.holder or state != LEASED)):
                done, most = max(done, first + 1), most - 1
                continue
            done = min(place + span.count, first + max(most, 1), bounds.end)
            details = (state, span.size_bytes, 0, None, "", span.failures, span.entered_s * 1000, span.since_ms)
            for each in range(first, done):
                keys.append(each + span.key - place)
                listed.append(ScannedMessage(each, each, *details))
            most -= done - first
            if done < place + span.count:
                break
        else:
            done = bounds.end
        _add_details(found, keys, listed, selection)
        return [each for each in listed if each.state in selection.states] if selection.states else listed, done

    def group_hashes(self, queue: QueueKey) -> list[int]:
        """Return the hashes of the groups that have messages."""
        marked = self._state.queues[queue].marked
        return [] if marked is None else list(marked.groups)

    def measure_groups(self, queue: QueueKey, hashes: Collection[int]) -> list[tuple[int, int]]:
        """Return the number of messages and the hash of each of these groups that still has messages."""
        marked = self._state.queues[queue].marked
        if marked is None:
            return []
        groups = marked.groups
        return [(group.slots + group.blocked, each) for each in hashes if (group := groups.get(each)) is not None]

    def last_of_group(self, queue: QueueKey, group_hash: int) -> ScannedMessage | None:
        """Return the newest message of a group, which consumers take last, or None if the group has no message."""
        found = self._state.queues[queue]
        if found.marked is None or (group := found.marked.groups.get(group_hash)) is None:
            return None
        key = group.key_at(group.slots + group.blocked - 1)
        return self.scan(queue, self.scan_bounds(queue), key, Selection(with_groups=True), 1)[0][0]


def _visits(queue: Queue, bounds: ScanBounds, start: int, selection: Selection) -> Iterator[_Visit]:
    # With `group_max_unacked`, the list of blocked messages has ready ones too.
    states = {*selection.states, BLOCKED} if READY in selection.states and queue.turns is not None else selection.states
    lists = [
        _visit_list(spans, state)
        for spans, state in ranges_by_state(queue, start, bounds.end)
        if not states or state in states
    ]
    # A redriven message has the same record as one whose delay has ended. Only the counter shows that none has come.
    is_certain = queue.read_only_counters.moved_in == bounds.moved_in
    if bounds.scheduled and queue.last_key >= bounds.end and (is_certain or not selection.spares_arrivals):
        lists.append(_visit_released(queue, start, bounds.end))
    return merge(*lists, key=itemgetter(0))


def _visit_list(spans: Iterator[MessageRange], state: str) -> Iterator[_Visit]:
    return ((span.key, span, state) for span in spans)


def _visit_released(queue: Queue, start: int, end: int) -> Iterator[_Visit]:
    """Visit the messages whose delay has ended since the scan began. The other moved ones only count as work."""
    for position in queue.moves.positions_between(start, end):
        key = queue.moves.key_of(position)
        if key < end or queue.moves.dead_letter_info_of(position) is not None:
            yield position, None, ""
            continue
        span, state = next((span, state) for spans, state in ranges_by_state(queue, key, key + 1) for span in spans)
        span.key, span.count = key, 1
        yield position, span, state


def _add_details(queue: Queue, keys: list[int], listed: list[ScannedMessage], selection: Selection) -> None:
    """Fill in what the tables beside the lists know of the messages with these keys."""
    pairs = list(zip(keys, listed, strict=True))
    for key, each in pairs if len(queue.moves) else ():
        if (record := queue.moves.get(key)) is not None:
            each.id, each.dead_letter_info = record.position, record.dead_letter_info
    if queue.errors is not None:
        for key, each in pairs:
            each.error = queue.errors.of(key)
    if selection.with_groups and queue.marked is not None:
        for key, each in pairs:
            each.group = queue.marked.group_of(key)
    for key, each in pairs if queue.turns is not None and (selection.states or selection.with_exact_states) else ():
        if each.state == BLOCKED and group_slots.is_within_group_unacked_limit(queue, key):
            each.state = READY
