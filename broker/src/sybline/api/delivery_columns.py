"""Encodes deliveries as ConsumeResponse columns. The messages of a row share size, headers, label and history."""

from collections.abc import Mapping, Sequence
from typing import Final, TypeAlias

from sybline import limits
from sybline.api.header_sets import delivered_bytes_max, read_header_set
from sybline.api.wall_time import ToWall
from sybline.state_machine.labels import Label
from sybline.state_machine.queues.deaths import DeadLetterInfo
from sybline.state_machine.replies import Delivery
from sybline.v1 import streams_pb2 as pb

# The limit for the bodies and metadata of one response. A single row may exceed it; its lease bounds its size.
COLUMNS_BYTES: Final = 1 * limits.MIB
_DEATH_BYTES: Final = 48  # An encoded death without the name of its queue.
Row: TypeAlias = tuple[int, int, memoryview, bytes, Label]  # The first id, count, bodies, headers and label.


class Columns:
    """The rows of one response."""

    __slots__ = (
        "_has_labels",
        "_last_facts",
        "_last_label",
        "_plain",
        "bodies",
        "body_bytes",
        "bytes",
        "counts",
        "deliveries",
        "facts",
        "header_numbers",
        "headers",
        "labels",
        "positions",
        "published_ms",
        "sizes",
    )

    def __init__(self, queue: str, facts: Mapping[int, DeadLetterInfo]) -> None:
        """`facts` has the dead-letter metadata by delivery position."""
        self.facts = facts
        self._last_facts: DeadLetterInfo | None = None
        self._plain = self._last_label = Label(queue)  # The label that a response need not name.
        self._has_labels = False  # Whether any row has another one.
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
        more = body_bytes if headers in self.headers else body_bytes + delivered_bytes_max(headers)
        return not self.positions or self.bytes + more <= COLUMNS_BYTES

    def add(self, delivery: Delivery, published_ms: int, row: Row) -> None:
        """Add messages of a delivery."""
        position, count, bodies, headers, label = row
        number = self.headers.get(headers)
        if number is None:
            number = self.headers[headers] = len(self.headers)
            self.bytes += delivered_bytes_max(headers) if headers else 0
        if label != self._last_label or label.group:
            self._last_label, self._has_labels = label, True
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

    def fill(self, response: pb.ConsumeResponse, to_wall: ToWall) -> None:
        """Write all columns except the bodies into a response."""
        if len(self.positions) == 1:  # Most responses of a fleet have one row, and `append` takes half the time.
            response.ids.append(self.positions[0])
            response.counts.append(self.counts[0])
            response.sizes.append(self.sizes[0])
            response.published_ms.append(to_wall(self.published_ms[0]))
        else:
            response.ids.extend(self.positions)
            response.counts.extend(self.counts)
            response.sizes.extend(self.sizes)
            response.published_ms.extend(_convert(self.published_ms, to_wall))
        for each in self.deliveries:
            if each.delivery_count or each.acquired_count > 1:
                self._add_attempts(response)
                break
        if any(self.headers):
            response.headers.extend(map(read_header_set, self.headers))
            if len(self.headers) > 1:
                response.header_numbers.extend(self.header_numbers)
        if self._has_labels:
            self._add_labels(response)
        if self.facts:
            self._add_dead_letters(response, to_wall)

    def _add_attempts(self, response: pb.ConsumeResponse) -> None:
        failures = [delivery.delivery_count for delivery in self.deliveries]
        if any(failures):
            response.failures.extend(failures)
        deliveries = [delivery.acquired_count for delivery in self.deliveries]
        if max(deliveries) > 1:
            response.deliveries.extend(deliveries)

    def _add_labels(self, response: pb.ConsumeResponse) -> None:
        labels, distinct = self.labels, dict.fromkeys(self.labels)
        places: dict[tuple[str, str], int] = {}
        numbers = {each: places.setdefault((each.routing_key, each.exchange), len(places)) for each in distinct}
        if len(places) > 1 or (self._plain.routing_key, "") not in places:
            for routing_key, exchange in places:
                response.destinations.add(routing_key=routing_key, exchange=exchange)
        if len(places) > 1:
            response.destination_numbers.extend([numbers[each] for each in labels])
        if any(each.priority for each in distinct):
            response.priorities.extend([each.priority for each in labels])
        if any(each.group for each in distinct):
            response.groups.extend([each.group for each in labels])

    def _add_dead_letters(self, response: pb.ConsumeResponse, to_wall: ToWall) -> None:
        places: dict[DeadLetterInfo | None, int] = {}
        numbers = [places.setdefault(self.facts.get(each.position), len(places)) for each in self.deliveries]
        response.dead_letters.extend(show_dead_letter(each, to_wall) for each in places)
        if len(places) > 1:
            response.dead_letter_numbers.extend(numbers)


def _convert(times_ms: Sequence[int], to_wall: ToWall) -> list[int]:
    """Convert a column of log times. The rows of one entry share a time, which is converted once."""
    converted: list[int] = []
    last_ms, wall_ms = -1, 0
    for at_ms in times_ms:
        if at_ms != last_ms:
            last_ms, wall_ms = at_ms, to_wall(at_ms)
        converted.append(wall_ms)
    return converted


def show_dead_letter(facts: DeadLetterInfo | None, to_wall: ToWall) -> pb.DeadLetter:
    """Convert dead-letter metadata to protobuf. The result is empty for a message that is not a dead letter."""
    if facts is None:
        return pb.DeadLetter()
    return pb.DeadLetter(
        queue=facts.queue,
        reason=facts.reason,
        failures=facts.delivery_count,
        first_failed_ms=facts.first_failed_ms and to_wall(facts.first_failed_ms),
        last_failed_ms=facts.last_failed_ms and to_wall(facts.last_failed_ms),
        deaths=(
            pb.Death(queue=each.queue, reason=each.reason, count=each.count, at_ms=each.at_ms and to_wall(each.at_ms))
            for each in facts.history()
        ),
    )
