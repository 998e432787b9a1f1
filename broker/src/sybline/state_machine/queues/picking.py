"""Taking chosen messages out of the middle of a queue."""

from collections.abc import Iterable, Iterator

from sybline.state_machine.commands import PositionRange
from sybline.state_machine.queues.pieces import Piece
from sybline.state_machine.queues.queue import Queue


def ready_at(queue: Queue, positions: Iterable[PositionRange]) -> Iterator[Piece]:
    """Yield each of these messages that is ready, as its own range. It may be taken before the next is yielded."""
    for position in (each.position + number for each in positions for number in range(each.count)):
        key = queue.moves.key_of(position)
        piece = queue.returned.at(key) if key >= 0 else None
        if piece is not None:
            piece.key, piece.count = key, 1
            yield piece
        elif key >= 0 and queue.fresh.holds(key):
            run = next(queue.fresh.iterate(key))
            yield Piece(key, 1, run.size_bytes, run.entered_s)


def take(queue: Queue, piece: Piece) -> None:
    """Remove a ready message from its list. The caller must also call `Queue.leave`."""
    if queue.returned.at(piece.key) is not None:
        queue.returned.remove(piece)
    else:
        queue.fresh.remove(piece.key, piece.count)
