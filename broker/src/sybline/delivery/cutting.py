"""Splits lease renewals, acks and nacks into small commands, because applying a command blocks the event loop."""

from collections.abc import Collection, Iterator, Sequence
from itertools import pairwise
from typing import TypeAlias

from msgspec import structs

from sybline.delivery.batcher import BATCH_WEIGHT_MAX
from sybline.state_machine.commands import Ack, MarkEnding, Nack, PositionRange, Reject

Settling: TypeAlias = Ack | Nack | Reject | MarkEnding


def split_by_consumers(held: Sequence[tuple[bytes, int]]) -> Iterator[list[bytes]]:
    """Group consumers into lease renewal batches, and yield the consumer ids of each batch.

    `held` has sorted (consumer id, number of leased message ranges) pairs. A count of 0 marks a consumer that no batch
    may span, because it is suspended or is renewed separately.
    """
    part: list[bytes] = []
    total = 0
    for consumer, ranges in held:
        if part and (not ranges or total + ranges > BATCH_WEIGHT_MAX):
            yield part
            part, total = [], 0
        if ranges:
            part.append(consumer)
            total += ranges
    if part:
        yield part


def split_by_keys(keys: Collection[int]) -> Iterator[tuple[int, int]]:
    """Split one consumer's leases into renewal batches, and yield each batch's [first, end) interval of sort keys.

    Batches have equal sizes, to avoid a final batch of one message. Its lease could expire alone, and a message that
    expires alone is suspected of crashing its consumer and is charged a failed delivery attempt (N-5).
    """
    ordered, parts = sorted(keys), -(-len(keys) // BATCH_WEIGHT_MAX)
    # An ack of the beginning of the last range moves its key, so the last interval is open.
    return pairwise([*(ordered[len(keys) * number // parts] for number in range(parts)), (1 << 64) - 1])


def split_by_messages(command: Settling) -> Iterator[Settling]:
    """Split an ack, nack or reject into commands of at most BATCH_WEIGHT_MAX messages.

    Messages are counted rather than ranges, because one requested range may cover many stored ranges.
    """
    delays = command.delays_ms if isinstance(command, Nack) else ()
    parts: list[list[tuple[PositionRange, int]]] = []  # With the number of the range that each comes from.
    room = 0
    for number, each in enumerate(command.ranges):
        position, left = each.position, each.count
        while left:
            if not room:
                parts.append([])
                room = BATCH_WEIGHT_MAX
            count = min(left, room)
            parts[-1].append((each if count == each.count else PositionRange(position, count), number))
            position, left, room = position + count, left - count, room - count
    for part in parts:
        cut = structs.replace(command, ranges=tuple([each for each, _ in part]))
        yield structs.replace(cut, delays_ms=tuple([delays[number] for _, number in part])) if delays else cut
