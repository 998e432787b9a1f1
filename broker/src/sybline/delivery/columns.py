"""Leased messages with their bodies, in columns. The messages of a row share size, headers, label and history."""

from collections.abc import Mapping
from typing import Final, TypeAlias

from sybline import limits
from sybline.state_machine.labels import Label
from sybline.state_machine.queues.deaths import DeadLetterInfo
from sybline.state_machine.replies import Delivery

# The limit for the bodies and metadata of one response. A single row may exceed it; its lease bounds its size.
COLUMNS_BYTES: Final = 1 * limits.MIB
_DEATH_BYTES: Final = 48  # An encoded death without the name of its queue.
AMQP_MARK: Final = b"\0"  # It begins a stored header set that holds AMQP properties.
_GROWTH_MAX: Final = 6  # In JSON, one byte of those may become `null, ` or `\u0001`.
Row: TypeAlias = tuple[int, int, memoryview, bytes, Label]  # The first id, count, bodies, headers and label.


class Columns:
    """The rows of one response."""

    __slots__ = (
        "_last_facts",
        "_last_label",
        "bodies",
        "body_bytes",
        "bytes",
        "counts",
        "deliveries",
        "facts",
        "has_labels",
        "header_numbers",
        "headers",
        "labels",
        "positions",
        "published_ms",
        "queue",
        "sizes",
    )

    def __init__(self, queue: str, facts: Mapping[int, DeadLetterInfo]) -> None:
        """`facts` has the dead-letter metadata by delivery position."""
        self.facts = facts
        self._last_facts: DeadLetterInfo | None = None
        self.queue = queue
        self._last_label = Label(queue)  # At first, the label that a response need not name.
        self.has_labels = False  # Whether any row has another one.
        self.labels: list[Label] = []
        self.positions: list[int] = []
        self.counts: list[int] = []
        self.sizes: list[int] = []
        self.deliveries: list[Delivery] = []  # The delivery that each row belongs to.
        self.published_ms: list[int] = []  # In log time.
        self.headers: dict[bytes, int] = {}  # The index of each distinct header set.
        self.header_numbers: list[int] = []
        self.bodies: list[memoryview] = []
        self.body_bytes = 0
        self.bytes = 0  # The size of all bodies and metadata.

    def has_room_for(self, body_bytes: int, headers: bytes) -> bool:
        """Return whether a row with this body size and these headers still fits."""
        more = body_bytes if headers in self.headers else body_bytes + _delivered_bytes_max(headers)
        return not self.positions or self.bytes + more <= COLUMNS_BYTES

    def add(self, delivery: Delivery, published_ms: int, row: Row) -> None:
        """Add messages of a delivery."""
        position, count, bodies, headers, label = row
        number = self.headers.get(headers)
        if number is None:
            number = self.headers[headers] = len(self.headers)
            self.bytes += _delivered_bytes_max(headers) if headers else 0
        if label != self._last_label or label.group:
            self._last_label, self.has_labels = label, True
            self.bytes += len((label.routing_key + label.exchange + label.group).encode())
        if self.facts and (facts := self.facts.get(delivery.position)) is not None and facts != self._last_facts:
            self._last_facts = facts
            self.bytes += _DEATH_BYTES + len(facts.queue.encode())
            self.bytes += sum([_DEATH_BYTES + len(each.queue.encode()) for each in facts.history()])
        size = len(bodies)
        self.bytes += size
        self.body_bytes += size
        self.positions.append(position)
        self.counts.append(count)
        self.sizes.append(size // count)
        self.deliveries.append(delivery)
        self.published_ms.append(published_ms)
        self.header_numbers.append(number)
        self.labels.append(label)
        self.bodies.append(bodies)


def is_amqp_set(stored: bytes) -> bool:
    """Return whether a header set was published over AMQP."""
    return stored[:1] == AMQP_MARK


def _delivered_bytes_max(stored: bytes) -> int:
    """Return an upper bound for the size of a set once it is translated."""
    return len(stored) * _GROWTH_MAX if is_amqp_set(stored) else len(stored)
