"""Encodes deliveries as ConsumeResponse columns."""

from collections.abc import Sequence

from sybline.delivery.columns import Columns
from sybline.service.header_sets import read_header_set
from sybline.service.wall_time import ToWall
from sybline.state_machine.queues.deaths import DeadLetterInfo
from sybline.v1 import streams_pb2 as pb


def fill_response(columns: Columns, response: pb.ConsumeResponse, to_wall: ToWall) -> None:
    """Write all columns except the bodies into a response."""
    if len(columns.positions) == 1:  # Most responses of a fleet have one row, and `append` takes half the time.
        response.ids.append(columns.positions[0])
        response.counts.append(columns.counts[0])
        response.sizes.append(columns.sizes[0])
        response.published_ms.append(to_wall(columns.published_ms[0]))
    else:
        response.ids.extend(columns.positions)
        response.counts.extend(columns.counts)
        response.sizes.extend(columns.sizes)
        response.published_ms.extend(_convert(columns.published_ms, to_wall))
    for each in columns.deliveries:
        if each.delivery_count or each.acquired_count > 1:
            _add_attempts(columns, response)
            break
    if any(columns.headers):
        response.headers.extend(map(read_header_set, columns.headers))
        if len(columns.headers) > 1:
            response.header_numbers.extend(columns.header_numbers)
    if columns.has_labels:
        _add_labels(columns, response)
    if columns.facts:
        _add_dead_letters(columns, response, to_wall)


def _add_attempts(columns: Columns, response: pb.ConsumeResponse) -> None:
    failures = [delivery.delivery_count for delivery in columns.deliveries]
    if any(failures):
        response.failures.extend(failures)
    deliveries = [delivery.acquired_count for delivery in columns.deliveries]
    if max(deliveries) > 1:
        response.deliveries.extend(deliveries)


def _add_labels(columns: Columns, response: pb.ConsumeResponse) -> None:
    labels, distinct = columns.labels, dict.fromkeys(columns.labels)
    places: dict[tuple[str, str], int] = {}
    numbers = {each: places.setdefault((each.routing_key, each.exchange), len(places)) for each in distinct}
    if len(places) > 1 or (columns.queue, "") not in places:
        for routing_key, exchange in places:
            response.destinations.add(routing_key=routing_key, exchange=exchange)
    if len(places) > 1:
        response.destination_numbers.extend([numbers[each] for each in labels])
    if any(each.priority for each in distinct):
        response.priorities.extend([each.priority for each in labels])
    if any(each.group for each in distinct):
        response.groups.extend([each.group for each in labels])


def _add_dead_letters(columns: Columns, response: pb.ConsumeResponse, to_wall: ToWall) -> None:
    places: dict[DeadLetterInfo | None, int] = {}
    numbers = [places.setdefault(columns.facts.get(each.position), len(places)) for each in columns.deliveries]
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
