"""Leased messages with their bodies, in the protocol-independent form that adapters encode."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

from msgspec import Struct, structs

from sybline import limits
from sybline.state_machine.metadata.header_values import is_amqp_header_set
from sybline.state_machine.metadata.routing import RoutingMetadata
from sybline.state_machine.queues.dead_lettering.deaths import DeadLetterInfo
from sybline.state_machine.replies import Delivery

# The limit for the bodies and metadata of one response. A single row may exceed it; its lease bounds its size.
RESPONSE_BYTES: Final = 1 * limits.MIB
_DEATH_BYTES: Final = 48  # An encoded death without the name of its queue.
_GROWTH_MAX: Final = 6  # In JSON, one byte of those may become `null, ` or `\u0001`.


class Row(Struct, gc=False):
    """Consecutive messages of a delivery with the same body size, headers and routing metadata."""

    position: int  # The id of the first message.
    count: int
    size: int  # Of each body.
    bodies: memoryview
    headers: bytes
    routing: RoutingMetadata
    delivery: Delivery
    published_ms: int  # In log time.


def split_rows(rows: Iterable[Row]) -> Iterator[Row]:
    """Yield a row for each message. Jobs have ids in their headers, so most rows have only one."""
    for row in rows:
        for at in range(row.count):
            bodies = row.bodies[at * row.size : (at + 1) * row.size]
            yield structs.replace(row, position=row.position + at, count=1, bodies=bodies)


class Rows:
    """The messages of one response to a consumer, grouped into `Row`s."""

    __slots__ = (
        "_bytes",
        "_last_info",
        "_last_routing",
        "body_bytes",
        "dead_letter_info",
        "encoded",
        "has_routing",
        "headers",
        "messages",
        "queue",
        "rows",
    )

    def __init__(self, queue: str, dead_letter_info: Mapping[int, DeadLetterInfo | None]) -> None:
        """`dead_letter_info` has the dead-letter metadata by delivery position, and None for redriven jobs."""
        self.queue = queue
        self.dead_letter_info = dead_letter_info
        self.rows: list[Row] = []
        self.headers: dict[bytes, int] = {}  # The index of each distinct header set.
        self.has_routing = False  # Whether any row has routing metadata other than the queue's name.
        self.messages = self.body_bytes = 0
        # Readers of a stream may share rows. An adapter keeps its last encoding here, with what that depends on.
        self.encoded: tuple[object, Any] = (None, None)
        self._bytes = 0  # The size of all bodies and metadata.
        self._last_info: DeadLetterInfo | None = None
        self._last_routing = RoutingMetadata(queue)

    def add(self, row: Row) -> bool:
        """Add a row, or return False if the response is full. The first row always fits."""
        headers, routing = row.headers, row.routing
        size = body_bytes = row.count * row.size
        is_new = headers not in self.headers
        if is_new and headers:
            size += len(headers) * (_GROWTH_MAX if is_amqp_header_set(headers) else 1)
        if self._bytes + size > RESPONSE_BYTES and self.rows:
            return False
        if is_new:
            self.headers[headers] = len(self.headers)
        if routing != self._last_routing or routing.group:
            self._last_routing, self.has_routing = routing, True
            size += len((routing.routing_key + routing.exchange + routing.group).encode())
        if (
            self.dead_letter_info
            and (dead_letter_info := self.dead_letter_info.get(row.delivery.position)) is not None
            and dead_letter_info != self._last_info
        ):
            self._last_info = dead_letter_info
            size += _DEATH_BYTES + len(dead_letter_info.queue.encode())
            size += sum([_DEATH_BYTES + len(each.queue.encode()) for each in dead_letter_info.history()])
        self._bytes += size
        self.body_bytes += body_bytes
        self.messages += row.count
        self.rows.append(row)
        return True
