"""Encodes deliveries in the columns (parallel repeated fields) of a ConsumeResponse."""

from collections.abc import Sequence
from typing import Literal

from sybline.delivery.rows import Row, Rows
from sybline.service.header_sets import read_header_set
from sybline.service.wall_time import ToWall
from sybline.state_machine.metadata.header_values import is_amqp_header_set
from sybline.state_machine.queues.dead_lettering.deaths import DeadLetterInfo
from sybline.v1 import streams_pb2 as pb


def fill_response(read: Rows, response: pb.ConsumeResponse, to_wall: ToWall) -> None:
    """Write all columns except the bodies into a response."""
    rows = read.rows
    if len(rows) == 1:  # Most responses of a fleet have one row, and `append` takes half the time.
        row = rows[0]
        response.ids.append(row.position)
        response.counts.append(row.count)
        response.sizes.append(row.size)
        response.published_ms.append(to_wall(row.published_ms))
    else:
        response.ids.extend([row.position for row in rows])
        response.counts.extend([row.count for row in rows])
        response.sizes.extend([row.size for row in rows])
        times_ms = [row.published_ms for row in rows]
        wall_ms = {each: to_wall(each) for each in set(times_ms)}  # The rows of one entry share a time.
        response.published_ms.extend([wall_ms[each] for each in times_ms])
    for row in rows:
        if row.delivery.failures or row.delivery.acquired_count > 1:
            _add_failure_and_delivery_counts(rows, response)
            break
    if any(read.headers):
        sets = response.headers
        for stored in read.headers:
            if is_amqp_header_set(stored):
                sets.append(read_header_set(stored))
            else:  # Parsing in place saves a copy, and most messages have a set of their own.
                sets.add().MergeFromString(stored)
        if len(read.headers) > 1:
            response.header_numbers.extend([read.headers[row.headers] for row in rows])
    if read.has_routing:
        _add_destinations_priorities_and_groups(read, response)
    if read.dead_letter_info:
        _add_dead_letters(read, response, to_wall)


def _add_failure_and_delivery_counts(rows: Sequence[Row], response: pb.ConsumeResponse) -> None:
    failures = [row.delivery.failures for row in rows]
    if any(failures):
        response.failures.extend(failures)
    deliveries = [row.delivery.acquired_count for row in rows]
    if max(deliveries) > 1:
        response.deliveries.extend(deliveries)


def _add_destinations_priorities_and_groups(read: Rows, response: pb.ConsumeResponse) -> None:
    routings = [row.routing for row in read.rows]
    distinct = dict.fromkeys(routings)
    places: dict[tuple[str, str], int] = {}
    numbers = {each: places.setdefault((each.routing_key, each.exchange), len(places)) for each in distinct}
    if len(places) > 1 or (read.queue, "") not in places:
        for routing_key, exchange in places:
            response.destinations.add(routing_key=routing_key, exchange=exchange)
    if len(places) > 1:
        response.destination_numbers.extend([numbers[each] for each in routings])
    if any(each.priority for each in distinct):
        response.priorities.extend([each.priority for each in routings])
    if any(each.group for each in distinct):
        response.groups.extend([each.group for each in routings])


def _add_dead_letters(read: Rows, response: pb.ConsumeResponse, to_wall: ToWall) -> None:
    places: dict[DeadLetterInfo | Literal[False] | None, int] = {}  # False stands for a message without an entry.
    origins = read.dead_letter_info
    numbers = [places.setdefault(origins.get(row.delivery.position, False), len(places)) for row in read.rows]
    response.dead_letters.extend(
        pb.DeadLetter(redriven=True) if each is None else dead_letter_to_proto(each or None, to_wall) for each in places
    )
    if len(places) > 1:
        response.dead_letter_numbers.extend(numbers)


def dead_letter_to_proto(dead_letter_info: DeadLetterInfo | None, to_wall: ToWall) -> pb.DeadLetter:
    """Convert dead-letter metadata to protobuf. The result is empty for a message that is not a dead letter."""
    if dead_letter_info is None:
        return pb.DeadLetter()
    return pb.DeadLetter(
        queue=dead_letter_info.queue,
        reason=dead_letter_info.reason,
        failures=dead_letter_info.failures,
        first_failed_ms=dead_letter_info.first_failed_ms and to_wall(dead_letter_info.first_failed_ms),
        last_failed_ms=dead_letter_info.last_failed_ms and to_wall(dead_letter_info.last_failed_ms),
        deaths=(
            pb.Death(queue=each.queue, reason=each.reason, count=each.count, at_ms=each.at_ms and to_wall(each.at_ms))
            for each in dead_letter_info.history()
        ),
    )
