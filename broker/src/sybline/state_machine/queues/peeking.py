"""Random access to the messages of a queue: peeking in queue order, and taking out selected ready messages."""

from collections.abc import Iterable, Iterator
from heapq import merge

from msgspec import Struct

from sybline.state_machine.commands import PositionRange
from sybline.state_machine.queues.moves import DeadLetterInfo
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.ranges import MessageRange

READY = "ready"
LEASED = "leased"
DELAYED = "delayed"
PARKED = "parked"
_END = 1 << 64  # above every key


class Peeked(Struct, frozen=True):
    """One message as a listing shows it."""

    key: int  # The order key in the queue.
    position: int  # The message id that clients see.
    state: str
    size_bytes: int
    delivery_count: int  # failed attempts
    acquired_count: int  # leases granted
    entered_ms: int  # log time, to the second
    facts: DeadLetterInfo | None  # The dead-letter metadata, if any.
    holder: bytes  # The consumer that leases it, or b"".


def peek(queue: Queue, after: int, holder: bytes = b"") -> Iterator[Peeked]:
    """Yield the messages with a key above `after`. The queue must not change meanwhile.

    With `holder`, only the messages that this consumer leases are yielded.
    """
    leased = ((span, LEASED) for span in queue.leased.overlapping(after + 1, _END))
    found = (each for each in leased if each[0].holder == holder) if holder else _merge_all(queue, after, leased)
    for span, state in found:
        for key in range(max(span.key, after + 1), span.end):
            moved = queue.moves.get(key)
            yield Peeked(
                key,
                key if moved is None else moved.position,
                state,
                queue.body_bytes(key, 1, span.size_bytes),
                span.delivery_count,
                span.acquired_count,
                span.entered_s * 1000,
                None if moved is None else moved.facts,
                span.holder if state == LEASED else b"",
            )


def _merge_all(
    queue: Queue, after: int, leased: Iterator[tuple[MessageRange, str]]
) -> Iterator[tuple[MessageRange, str]]:
    return merge(
        ((MessageRange(*run), READY) for run in queue.fresh.iterate(after + 1)),
        ((span, READY) for span in queue.returned.overlapping(after + 1, _END)),
        leased,
        ((span, DELAYED) for span in queue.delayed.overlapping(after + 1, _END)),
        ((span, PARKED) for span in queue.parked.spans.overlapping(after + 1, _END)),
        key=lambda each: each[0].key,
    )


def ready_at(queue: Queue, positions: Iterable[PositionRange]) -> Iterator[MessageRange]:
    """Yield each of these messages that is ready, as its own range. It may be taken before the next is yielded."""
    for position in (each.position + number for each in positions for number in range(each.count)):
        key = queue.moves.key_of(position)
        span = queue.returned.at(key) if key >= 0 else None
        if span is not None:
            span.key, span.count = key, 1
            yield span
        elif key >= 0 and queue.fresh.holds(key):
            run = next(queue.fresh.iterate(key))
            yield MessageRange(key, 1, run.size_bytes, run.entered_s)


def take(queue: Queue, span: MessageRange) -> None:
    """Remove a ready message from its list. The caller must also call `Queue.leave`."""
    if queue.returned.at(span.key) is not None:
        queue.returned.remove(span)
    else:
        queue.fresh.remove(span.key, span.count)
