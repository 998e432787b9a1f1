"""Random access to the messages of a queue: peeking in queue order, and taking out selected ready messages."""

from collections.abc import Iterator
from heapq import merge

from msgspec import Struct

from sybline.state_machine.queues.moves import Facts
from sybline.state_machine.queues.pieces import Piece
from sybline.state_machine.queues.queue import Queue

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
    facts: Facts | None  # The dead-letter metadata, if any.
    holder: bytes  # The consumer that leases it, or b"".


def peek(queue: Queue, after: int, holder: bytes = b"") -> Iterator[Peeked]:
    """Yield the messages with a key above `after`. The queue must not change meanwhile.

    With `holder`, only the messages that this consumer leases are yielded.
    """
    leased = ((piece, LEASED) for piece in queue.leased.overlapping(after + 1, _END))
    found = (each for each in leased if each[0].holder == holder) if holder else _merge_all(queue, after, leased)
    for piece, state in found:
        for key in range(max(piece.key, after + 1), piece.end):
            moved = queue.moves.get(key)
            yield Peeked(
                key,
                key if moved is None else moved.position,
                state,
                queue.body_bytes(key, 1, piece.size_bytes),
                piece.delivery_count,
                piece.acquired_count,
                piece.entered_s * 1000,
                None if moved is None else moved.facts,
                piece.holder if state == LEASED else b"",
            )


def _merge_all(queue: Queue, after: int, leased: Iterator[tuple[Piece, str]]) -> Iterator[tuple[Piece, str]]:
    return merge(
        ((Piece(*run), READY) for run in queue.fresh.iterate(after + 1)),
        ((piece, READY) for piece in queue.returned.overlapping(after + 1, _END)),
        leased,
        ((piece, DELAYED) for piece in queue.delayed.overlapping(after + 1, _END)),
        ((piece, PARKED) for piece in queue.parked.pieces.overlapping(after + 1, _END)),
        key=lambda each: each[0].key,
    )
