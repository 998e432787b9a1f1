"""Lanes: per-route FIFOs of dead letters that cannot be delivered yet, to avoid head-of-line blocking (D-11).

A lane's head is retried when routing changes or a target queue frees space. Each message range gets a sequence number,
its ticket, so that ranges are retried in arrival order across lanes.
"""

from bisect import bisect_left, insort
from collections import deque
from collections.abc import Iterator
from typing import Any, Final, NamedTuple, TypeAlias

from msgspec import msgpack

from sybline import limits
from sybline.state_machine.checkpoints.pages import Capture, Paged, PageReader, Table
from sybline.state_machine.checkpoints.rows import Expand, expand_rows
from sybline.state_machine.queues.dead_lettering.wait_lists import ROUTES, Causes
from sybline.state_machine.versions import Stored

_ROWS_PER_PAGE: Final = 256
_BYTES_PER_TARGET: Final = 64  # With its entry in the index of events.


class LaneRoute(NamedTuple):
    """The inputs that determine a dead letter's route. The field order is part of the checkpoint format."""

    routing_key: str | None = None  # None if its queue replaces the key.
    headers: bytes | None = None  # None if no exchange reads them, and they have no further keys.


class SplitRoute(NamedTuple):
    """The lane of messages that some queues of their route have taken already (D-12). They are not routed again."""

    routing_key: str | None
    headers: bytes | None
    owed: tuple[int, ...]  # The numbers of the queues that are still to get them.


Lane: TypeAlias = LaneRoute | SplitRoute


class _RouteFifo(NamedTuple):
    route: Lane
    causes: Causes  # The queues that lack room, and ROUTES for a `LaneRoute`.


class _Row(NamedTuple):
    ticket: int
    lane: int
    reason: str


class LanesPages(Stored, frozen=True):
    """The checkpoint page references of the lanes, and their retry progress."""

    lanes: bytes
    rows: bytes
    last_ticket: int
    sweep_from: int
    due: list[int]


_lanes_decoder = msgpack.Decoder(dict[int, tuple[list[Any], Causes]])
_rows_decoder = msgpack.Decoder(dict[int, _Row])


def _decode_lanes(page: bytes) -> Iterator[tuple[int, _RouteFifo]]:
    for number, ((key, headers, *owed), causes) in _lanes_decoder.decode(page).items():
        yield number, _RouteFifo(SplitRoute(key, headers, tuple(owed[0])) if owed else LaneRoute(key, headers), causes)


def _count_bytes(route: Lane) -> int:
    return len(route.headers or b"") + (_BYTES_PER_TARGET * len(route.owed) if isinstance(route, SplitRoute) else 0)


class RouteFifos:
    """One queue's lanes. Message ranges are identified by their end key, which removals at the front do not change."""

    def __init__(self, owner: Paged) -> None:
        """Start empty. `owner` is the parent object, whose checkpoint page references this object's pages."""
        self._owner = owner
        self._lanes: Table[int, _RouteFifo] = Table(_ROWS_PER_PAGE, msgpack.encode)  # By the ticket that opened each.
        self._rows: Table[int, _Row] = Table(_ROWS_PER_PAGE, msgpack.encode)
        self._last_ticket = 0
        # After a change of routes, a sweep tries every lane once. This is its next ticket, or 0 between sweeps.
        self._sweep_from = 0
        self._due: dict[int, None] = {}  # The events whose lanes are still to be tried.
        # The rest is derived.
        self._numbers: dict[Lane, int] = {}
        self._ends: dict[int, deque[int]] = {}  # By lane.
        self._firsts: dict[int, list[tuple[int, int]]] = {}  # By event: each lane's first ticket and range, sorted.
        self._header_bytes = 0

    # --- queries ---
    def __iter__(self) -> Iterator[tuple[int, str]]:
        """Yield (end key, reason) for each range of waiting dead letters, oldest first."""
        return ((end, row.reason) for end, row in self._rows.items())

    @property
    def is_empty(self) -> bool:
        return not self._numbers

    @property
    def is_due(self) -> bool:
        """Return whether any lane must be retried, because an event that it waits for has occurred."""
        return bool(self._sweep_from or self._due)

    @property
    def is_retrying_all(self) -> bool:
        return bool(self._sweep_from) or ROUTES in self._due

    def awaited_events(self) -> Causes:
        """Return all events that lanes wait for."""
        return tuple(sorted(self._firsts))

    def awaits(self, cause: int) -> bool:
        """Return whether a lane waits for this event."""
        return cause in self._firsts

    def awaits_before(self, cause: int, end: int) -> bool:
        """Return whether a lane waits for this event with older messages than a range, which may be in no lane."""
        row = self._rows.get(end)
        return cause in self._firsts and (row is None or self._firsts[cause][0] < (row.ticket, end))

    def has_room(self, route: Lane) -> bool:
        """Return whether a route already has a lane, or the limits allow another lane."""
        is_full = len(self._numbers) >= limits.PARKED_ROUTES_MAX or self._header_bytes >= limits.PARKED_HEADER_BYTES_MAX
        return not is_full or route in self._numbers

    def first(self, route: Lane) -> tuple[int, str] | None:
        """Return (end key, reason) of the oldest dead letters waiting on `route`, or None."""
        if route not in self._numbers:
            return None
        end = self._ends[self._numbers[route]][0]
        return end, self._rows[end].reason

    def route_of(self, end: int) -> Lane | None:
        """Return the route of a range, or None if it is in no lane."""
        row = self._rows.get(end)
        return None if row is None else self._lanes[row.lane].route

    def fifos_not_waiting_behind_others(self) -> Iterator[tuple[Lane, Causes]]:
        """Yield each lane that is the oldest waiter for every target queue in which it needs room."""
        for number, lane in self._lanes.items():
            head = self._head_sequence_and_end_key(number)
            if all(cause == ROUTES or self._firsts[cause][0] == head for cause in lane.causes):
                yield lane

    # --- ranges; `ParkedMessages.take` or `next_due` has marked the owner as dirty ---
    def add(self, route: Lane, end: int, reason: str, causes: Causes) -> None:
        """Append a range to the lane of its route. `causes` is used only if the lane is new.

        A range that comes from another lane keeps its ticket, and so its place in the line for each full queue.
        """
        if (earlier := self._rows.get(end)) is not None:
            self.remove(end)
        self._last_ticket += 1
        number = self._numbers.get(route, self._last_ticket)
        if number not in self._lanes:
            self._lanes.put(number, _RouteFifo(route, causes))
        self._rows.put(end, _Row(self._last_ticket if earlier is None else earlier.ticket, number, reason))
        self._index(number, end)

    def _index(self, number: int, end: int) -> None:
        if number in self._ends:
            self._ends[number].append(end)
            return
        route = self._lanes[number].route
        self._numbers[route], self._ends[number] = number, deque((end,))
        self._header_bytes += _count_bytes(route)
        self._index_awaited_events(number)

    def split(self, end: int, key: int) -> None:
        """Split the range that ends at `end` at `key`. Both parts keep its sequence number, and so its retry order."""
        number = self._rows[end].lane
        self._unindex_awaited_events(number)
        self._rows.copy_before(end, key)
        self._ends[number].insert(self._ends[number].index(end), key)
        self._index_awaited_events(number)

    def remove(self, end: int) -> None:
        """Remove a range from its lane."""
        number = self._rows[end].lane
        self._unindex_awaited_events(number)
        self._ends[number].remove(end)
        self._rows.remove(end)
        if self._ends[number]:
            self._index_awaited_events(number)
            return
        route = self._lanes.remove(number).route
        del self._numbers[route], self._ends[number]
        self._header_bytes -= _count_bytes(route)

    def _head_sequence_and_end_key(self, number: int) -> tuple[int, int]:
        end = self._ends[number][0]
        return self._rows[end].ticket, end

    def _index_awaited_events(self, number: int) -> None:
        for cause in self._lanes[number].causes:
            insort(self._firsts.setdefault(cause, []), self._head_sequence_and_end_key(number))

    def _unindex_awaited_events(self, number: int) -> None:
        for cause in self._lanes[number].causes:
            firsts = self._firsts[cause]
            del firsts[bisect_left(firsts, self._head_sequence_and_end_key(number))]
            if not firsts:
                del self._firsts[cause]
            if cause != ROUTES:  # The next in line for that queue may fit.
                self._due[cause] = None

    # --- retries ---
    def wake(self, cause: int) -> None:
        """Schedule a retry of the lanes that wait for the event `cause`.

        If a routing change has started a pass over all lanes, that pass finishes first, so that no lane starves.
        """
        if cause in self._firsts:
            self._owner.mark_dirty()
            self._due[cause] = None

    def next_due(self) -> Lane | None:
        """Return the lane to retry now, if any. It stays due until its head is removed or `mark_still_blocked` runs."""
        while self.is_due:
            self._owner.mark_dirty()
            if not self._sweep_from and ROUTES in self._due:
                del self._due[ROUTES]
                self._sweep_from = 1
            cause = ROUTES if self._sweep_from else next(iter(self._due))
            firsts = self._firsts.get(cause, [])
            if (at := bisect_left(firsts, (self._sweep_from, 0))) < len(firsts):
                return self.route_of(firsts[at][1])
            if not self._sweep_from:
                del self._due[cause]
            self._sweep_from = 0
        return None

    def mark_still_blocked(self, route: Lane, causes: Causes) -> None:
        """Record that the lane from `next_due` cannot move, and why."""
        number = self._numbers[route]
        if causes != self._lanes[number].causes:
            self._unindex_awaited_events(number)
            self._lanes.put(number, _RouteFifo(route, causes))
            self._index_awaited_events(number)
        elif not self._sweep_from:
            del self._due[next(iter(self._due))]  # The other lanes wait behind it for the same room.
        if self._sweep_from:
            self._sweep_from = self._head_sequence_and_end_key(number)[0] + 1

    # --- checkpoints ---
    def _build_pages(self, lanes: bytes, rows: bytes) -> LanesPages:
        return LanesPages(lanes, rows, self._last_ticket, self._sweep_from, list(self._due))

    def dump(self, expand: Expand = expand_rows) -> LanesPages:
        """Return the contents in a canonical form, for comparing states."""
        return self._build_pages(expand(self._lanes), expand(self._rows))

    def add_to_checkpoint(self, capture: Capture) -> LanesPages:
        """Add all lanes to a checkpoint, and return their page references."""
        return self._build_pages(self._lanes.add_to_checkpoint(capture), self._rows.add_to_checkpoint(capture))

    def load_pages(self, saved: LanesPages, reader: PageReader) -> None:
        """Fill this empty object from checkpoint pages."""
        self._lanes.load(saved.lanes, reader, _decode_lanes)
        self._rows.load(saved.rows, reader, lambda page: _rows_decoder.decode(page).items())
        self._last_ticket, self._sweep_from, self._due = saved.last_ticket, saved.sweep_from, dict.fromkeys(saved.due)
        for end, row in self._rows.items():
            self._index(row.lane, end)
