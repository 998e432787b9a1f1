"""Parked messages: dead letters that stay in their source queue until they can be moved (D-4, D-5).

They wait for a route, for room in a target queue, or for earlier dead letters to move.
"""

from collections.abc import Iterator
from typing import Final

from msgspec import Struct, msgpack

from sybline.state_machine.checkpoints.pages import Capture, Paged, PageReader, Table
from sybline.state_machine.checkpoints.rows import Window
from sybline.state_machine.queues.dead_lettering.wait_lists import Causes
from sybline.state_machine.queues.structures.lanes import Lane, LanesPages, RouteFifos, SplitRoute
from sybline.state_machine.queues.structures.ranges import MessageRange, RangeSet
from sybline.state_machine.versions import Stored

_PARKED_PER_PAGE: Final = 1024
_order_decoder = msgpack.Decoder(list[tuple[int, str]])


def _encode_order(rows: dict[int, str]) -> bytes:
    return msgpack.encode(list(rows.items()))


class ParkedRange(Struct, array_like=True, forbid_unknown_fields=True):
    """Consecutive messages that were parked for the same reason."""

    span: MessageRange
    reason: str


class ParkingPages(Stored, frozen=True):
    """The pages of the parked messages."""

    order: bytes
    spans: bytes


class ParkedMessages:
    """A queue's dead letters that are waiting to be moved.

    They enter one main FIFO. From its head they move to their targets or, if blocked, to a per-route FIFO called a lane
    (D-5, D-11).
    """

    __slots__ = ("_order", "lanes", "owner", "spans")

    def __init__(self, owner: Paged) -> None:
        """Start empty. `owner` is the parent object, whose checkpoint page references this object's pages."""
        # The reason of each range, by its end key, which stays the same while its first messages leave.
        self._order: Table[int, str] = Table(_PARKED_PER_PAGE, _encode_order)
        self.spans = RangeSet(owner)
        self.owner = owner
        self.lanes: RouteFifos | None = None  # They are never empty.

    @property
    def messages(self) -> int:
        return self.spans.messages

    @property
    def has_main_fifo_messages(self) -> bool:
        """Return whether the main FIFO has messages."""
        return len(self._order) > 0

    def __iter__(self) -> Iterator[ParkedRange]:
        yield from (ParkedRange(self._span(end), reason) for end, reason in self.lanes or ())
        yield from self.main_fifo()

    def main_fifo(self) -> Iterator[ParkedRange]:
        """Yield the ranges of the main FIFO, in order."""
        return (ParkedRange(self._span(end), reason) for end, reason in self._order.items())

    def _span(self, end: int) -> MessageRange:
        span = self.spans.at(end - 1)
        assert span is not None
        return span

    def first(self, route: Lane | None = None) -> ParkedRange | None:
        """Return the oldest parked range for `route`, or without a route the oldest one in the main FIFO."""
        found = self._order.first() if route is None else None if self.lanes is None else self.lanes.first(route)
        return None if found is None else ParkedRange(self._span(found[0]), found[1])

    def route_of(self, key: int) -> Lane | None:
        """Return the route of the per-route FIFO that holds a message, or None if no such FIFO holds it."""
        if self.lanes is None or (span := self.spans.at(key)) is None:
            return None
        return self.lanes.route_of(span.end)

    def add(self, parked: ParkedRange) -> None:
        """Append a range to the main FIFO."""
        self.spans.add(parked.span)
        self._order.put(parked.span.end, parked.reason)

    def move_to_route_fifo(self, first: ParkedRange, messages: int, route: Lane, causes: Causes) -> None:
        """Move leading messages of the main FIFO's first range to the lane of their route."""
        span = self.take(first.span.key, messages)
        self.spans.add(span)
        self.lanes = self.lanes or RouteFifos(self.owner)
        self.lanes.add(route, span.end, first.reason, causes)

    def change_lane(self, key: int, reason: str, route: Lane, causes: Causes) -> None:
        """Move the first message of the main FIFO or of a lane to another lane."""
        span = self._span(key + 1)
        if self.lanes is None or span.end in self._order:
            self.move_to_route_fifo(ParkedRange(span, reason), 1, route, causes)
            return
        if span.count > 1:
            self.split(key + 1)
        self.lanes.add(route, key + 1, reason, causes)

    def owed_to(self, key: int) -> tuple[int, ...]:
        """Return the queues that are still to get a message, or () if no queue has got it yet (D-12)."""
        route = self.route_of(key)
        return route.owed if isinstance(route, SplitRoute) else ()

    def is_behind_others(self, key: int, target: int) -> bool:
        """Return whether older messages wait for room in a queue."""
        if self.lanes is None:
            return False
        span = self.spans.at(key)
        return self.lanes.awaits_before(target, 0 if span is None else span.end)

    def split(self, key: int) -> None:
        """Split a parked range so that a new range begins at `key`. The earlier messages keep their position."""
        whole = self._span(key + 1)
        if whole.key == key:
            return
        self.spans.add(self.take(whole.key, key - whole.key))
        if self.lanes is None or whole.end in self._order:
            self._order.copy_before(whole.end, key)
        else:
            self.lanes.split(whole.end, key)

    def take(self, key: int, messages: int) -> MessageRange:
        """Remove and return leading messages of the range that begins at `key`."""
        self.owner.mark_dirty()
        span = self._span(key + 1)
        if messages == span.count:
            self._remove(span.end)
        span.count = messages
        self.spans.remove(span)
        return span

    def _remove(self, end: int) -> None:
        if self.lanes is None or end in self._order:
            self._order.remove(end)
            return
        self.lanes.remove(end)
        if self.lanes.is_empty:
            self.lanes = None

    def wake(self, cause: int) -> None:
        """Schedule a retry of the lanes that wait for this event."""
        if self.lanes is not None:
            self.lanes.wake(cause)

    def clear(self) -> None:
        """Remove everything."""
        self.spans.clear()
        self._order.clear()
        self.lanes = None

    def dump(self) -> list[ParkedRange]:
        """Return all rows in a canonical form, for comparing states."""
        return list(self)

    def digest_rows(self, turn: int) -> Window:
        """Return the subset of rows to hash in round `turn` of the consistency check between replicas."""
        spans, order = self.spans.digest_rows(turn), self._order.digest_rows(turn)
        return Window(spans.parts + order.parts, max(spans.turns, order.turns))

    def add_to_checkpoint(self, capture: Capture) -> ParkingPages:
        """Add all parked messages to a checkpoint, and return their page references."""
        return ParkingPages(self._order.add_to_checkpoint(capture), self.spans.add_to_checkpoint(capture))

    def load_pages(self, saved: ParkingPages, lanes: LanesPages | None, reader: PageReader) -> None:
        """Fill this empty object from checkpoint pages."""
        self._order.load(saved.order, reader, _order_decoder.decode)
        self.spans.load_pages(saved.spans, reader)
        if lanes is not None:
            self.lanes = RouteFifos(self.owner)
            self.lanes.load_pages(lanes, reader)
