"""Encodes deliveries as ConsumeResponse columns. A row holds messages with the same size, headers and history."""

from collections.abc import Mapping
from typing import Final

from sybline import limits
from sybline.state_machine.queues.deaths import DeadLetterInfo
from sybline.state_machine.replies import Delivery
from sybline.v1 import streams_pb2 as pb

# The limit for the bodies and headers of one response. A single row may exceed it; its lease bounds its size.
COLUMNS_BYTES: Final = 1 * limits.MIB


class Columns:
    """The rows of one response."""

    __slots__ = (
        "bodies",
        "bytes",
        "counts",
        "deliveries",
        "header_numbers",
        "headers",
        "positions",
        "published_ms",
        "sizes",
    )

    def __init__(self) -> None:
        self.positions: list[int] = []
        self.counts: list[int] = []
        self.sizes: list[int] = []
        self.deliveries: list[Delivery] = []  # The delivery that each row belongs to.
        self.published_ms: list[int] = []  # In log time.
        self.headers: dict[bytes, int] = {}  # The index of each distinct header set.
        self.header_numbers: list[int] = []
        self.bodies: list[memoryview] = []
        self.bytes = 0  # The size of all bodies and headers.

    def has_room_for(self, body_bytes: int, headers: bytes) -> bool:
        """Return whether a row with this body size and these headers still fits."""
        more = body_bytes if headers in self.headers else body_bytes + len(headers)
        return not self.positions or self.bytes + more <= COLUMNS_BYTES

    def add(
        self, delivery: Delivery, position: int, count: int, bodies: memoryview, headers: bytes, published_ms: int
    ) -> None:
        """Add messages of a delivery as a row."""
        number = self.headers.get(headers)
        if number is None:
            number = self.headers[headers] = len(self.headers)
            self.bytes += len(headers)
        self.bytes += len(bodies)
        self.positions.append(position)
        self.counts.append(count)
        self.sizes.append(len(bodies) // count)
        self.deliveries.append(delivery)
        self.published_ms.append(published_ms)
        self.header_numbers.append(number)
        self.bodies.append(bodies)

    def fill(self, response: pb.ConsumeResponse, facts: Mapping[int, DeadLetterInfo], wall_minus_log_ms: int) -> None:
        """Write all columns except the bodies into a response.

        `facts` has the dead-letter metadata by delivery position. `wall_minus_log_ms` converts log time to wall time.
        """
        response.ids.extend(self.positions)
        response.counts.extend(self.counts)
        response.sizes.extend(self.sizes)
        response.published_ms.extend([at_ms + wall_minus_log_ms for at_ms in self.published_ms])
        failures = [delivery.delivery_count for delivery in self.deliveries]
        if any(failures):
            response.failures.extend(failures)
        deliveries = [delivery.acquired_count for delivery in self.deliveries]
        if max(deliveries, default=1) > 1:
            response.deliveries.extend(deliveries)
        if any(self.headers):
            response.headers.extend(map(pb.Headers.FromString, self.headers))
            if len(self.headers) > 1:
                response.header_numbers.extend(self.header_numbers)
        if facts:
            self._add_dead_letters(response, facts, wall_minus_log_ms)

    def _add_dead_letters(
        self, response: pb.ConsumeResponse, facts: Mapping[int, DeadLetterInfo], wall_minus_log_ms: int
    ) -> None:
        places: dict[DeadLetterInfo | None, int] = {}
        numbers = [places.setdefault(facts.get(each.position), len(places)) for each in self.deliveries]
        response.dead_letters.extend(show_dead_letter(each, wall_minus_log_ms) for each in places)
        if len(places) > 1:
            response.dead_letter_numbers.extend(numbers)


def show_dead_letter(facts: DeadLetterInfo | None, wall_minus_log_ms: int) -> pb.DeadLetter:
    """Convert dead-letter metadata to protobuf. The result is empty for a message that is not a dead letter."""
    if facts is None:
        return pb.DeadLetter()
    return pb.DeadLetter(
        queue=facts.queue,
        reason=facts.reason,
        failures=facts.delivery_count,
        first_failed_ms=facts.first_failed_ms and facts.first_failed_ms + wall_minus_log_ms,
        last_failed_ms=facts.last_failed_ms and facts.last_failed_ms + wall_minus_log_ms,
    )
