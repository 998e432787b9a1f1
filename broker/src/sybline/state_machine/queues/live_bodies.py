"""Finds the message bodies that the queues still need. Storage may delete all others.

A body is live while any queue references it, or while it is a job's result or a cancelled orphan. All queues are
scanned at one moment, because separate scans could miss a message that moves between queues. A dead body never becomes
live again, so a stale result is safe. `runs_max` limits the number of runs (ranges of consecutive messages) in the
result. This bounds the work, apart from a small cost per non-empty queue.
"""

from array import array
from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from heapq import merge
from itertools import chain, islice
from operator import itemgetter
from typing import Final, NamedTuple

from sybline.state_machine.cancelling import orphans
from sybline.state_machine.metadata.sizes import average_size
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures.key_table import DueTimeTable
from sybline.state_machine.queues.structures.ranges import MessageRange
from sybline.state_machine.queues.structures.runs import Runs
from sybline.state_machine.state import State
from sybline.state_machine.streams.history import StreamHistory
from sybline.state_machine.streams.segments import BodyPart, IndexSegment
from sybline.util.binary import KEYS, NUMBERS
from sybline.util.ranges import subranges_not_in_set

_RUNS_EACH_MIN: Final = 16  # The minimum for each list of a queue, even if earlier lists used up `runs_max`.
_STREAM_RUNS_MIN: Final = 32  # With fewer, finding the place in each stream would cost more than its runs.
_ESTIMATED_MOVES_MIN: Final = 4_096  # Each moved message costs a search, so this many are worth an estimate.
_SAMPLE_SIZE: Final = 128
_SAMPLE_OUTLIERS: Final = 8
_Row = tuple[int, int, int]  # position, messages, bytes of each body
_IsMoved = Callable[[int], bool]  # by key


class LiveRuns(NamedTuple):
    """The messages whose bodies are still referenced, as disjoint ranges sorted by log position."""

    positions: "array[int]"
    counts: "array[int]"
    body_bytes: int  # A message in several queues counts once.
    end: int  # The result is complete up to this position.
    queues: int = 1  # how many queues were searched; each takes a few microseconds
    # About how many runs and body bytes a stream, or the moved messages of a queue, have in the whole range.
    retained: tuple[int, int] = (0, 0)


class _LiveRunCollector:
    """Collects the ranges of referenced bodies below the log position `end`. With too many ranges, `end` is lowered."""

    __slots__ = ("budget", "end", "left", "parts")

    def __init__(self, end: int, runs_max: int) -> None:
        self.end = end
        self.budget = self.left = runs_max
        self.parts: list[Iterable[_Row]] = []

    @property
    def runs_max(self) -> int:
        """Return how many ranges the next scanned message list may add.

        Each list gets a minimum even if the budget is used up, because truncating one list lowers `end` for all lists.
        """
        return max(self.left, self.budget // (len(self.parts) + 1), _RUNS_EACH_MIN)

    def add(self, rows: list[_Row]) -> None:
        """Add the referenced ranges of one message list.

        If there are more than `runs_max`, drop the last one and lower `end` to its start.
        """
        if len(rows) > self.runs_max:
            self.end = min(self.end, rows.pop()[0])
        if rows:
            self.parts.append(rows)
            self.left -= len(rows)


def live_bodies(state: State, start: int, end: int, runs_max: int) -> LiveRuns:
    """Return the live messages with a log position in [start, end).

    If they need more than about `runs_max` runs, the result covers only a non-empty prefix of the range.
    """
    found = _LiveRunCollector(end, runs_max)
    queues = [queue for queue in state.queues.values() if queue.total and queue.last_key >= start]
    for queue in queues:
        if queue.history is None or queue.marked is not None:  # A stream has no other list than its schedule.
            _scan_queue(queue, start, found)
    values = islice(state.results.values_between(start, found.end), found.runs_max + 1)
    found.add([(each.position, 1, each.size_bytes) for each in values])
    for bodies in orphans.list_bodies(state, start, found.end):  # Many queues may have the same one.
        found.add(list(islice(bodies, found.runs_max + 1)))
    streams = [
        (each.history, list(each.history.overlapping(start, end))) for each in queues if each.history is not None
    ]
    _merge_streams(streams, start, found)
    rows = found.parts[0] if len(found.parts) == 1 else sorted(chain.from_iterable(found.parts))
    retained = [_estimate_retained(segments, start, end) for _, segments in streams]
    retained += [_estimate_moved(each, start, end) for each in queues if len(each.moves) >= _ESTIMATED_MOVES_MIN]
    most = max(retained, key=itemgetter(1), default=(0, 0))
    return _union(rows, start, found.end)._replace(queues=len(queues), retained=most)


def needs_body(state: State, start: int, end: int) -> bool:
    """Return whether any queue, stream or result still references a body with a log position in [start, end)."""
    for queue in state.queues.values():
        if queue.total and queue.last_key >= start:
            segments = [] if queue.history is None else list(queue.history.overlapping(start, end))
            if any(each.summary.lowest >= start for each in segments):  # This needs no disk.
                return True
            found = _LiveRunCollector(end, 1)
            _scan_queue(queue, start, found)
            if queue.history is not None:
                _merge_streams([(queue.history, segments)], start, found)
            if found.parts:
                return True
    return any(state.results.values_between(start, end)) or any(map(any, orphans.list_bodies(state, start, end)))


def _scan_queue(queue: Queue, start: int, found: _LiveRunCollector) -> None:
    """Add the bodies that a queue references to `found`. For moved messages, `queue.moves` has the log positions."""
    is_moved = queue.moves.is_moved if len(queue.moves) else None
    if len(queue.moves) < queue.total:  # else all were moved in, as to most dead-letter queues
        for fresh, _ in queue.levels:
            if (first := fresh.first_key()) is not None and first < found.end:
                found.add(_undelivered_rows(fresh, start, found, is_moved))
        for spans in queue.range_sets:
            if spans.messages:
                found.add(_span_rows(spans.overlapping(start, found.end), found, is_moved))
        if queue.marked is not None:
            found.add(_scheduled_rows(queue.marked.schedule, start, found))
    if is_moved is not None:
        moves = queue.moves
        moved = islice(moves.positions_with_keys(start, found.end), found.runs_max + 1)
        found.add([(position, 1, _size_at(queue, key)) for position, key in moved])
        # The size of a copy is not at hand. It only serves an estimate, so the queue's average will do.
        positions = islice(moves.duplicate_body_positions_between(start, found.end), found.runs_max + 1)
        found.add([(position, 1, queue.bytes // queue.total) for position in positions])


def _merge_streams(
    streams: list[tuple[StreamHistory, list[IndexSegment]]], start: int, found: _LiveRunCollector
) -> None:
    """Add the retained messages of all streams as one list.

    Merging run by run is slow with many streams, so a heap selects batches of runs, which are then sorted once. The
    runs are kept in arrays, because that many tuples would not fit in the CPU cache.
    """
    sources = [_retained_rows(history, each, start) for history, segments in streams for each in segments]
    most = max(found.runs_max, _STREAM_RUNS_MIN * len(streams))
    positions, counts, sizes = array(KEYS), array(NUMBERS), array(NUMBERS)
    for part in merge(*sources, key=itemgetter(0)):
        if part[0] >= found.end or (len(positions) >= most and part[0] > start):
            found.end = min(found.end, part[0])
            break
        positions.extend(part[1])
        counts.extend(part[2])
        sizes.extend(part[3])
    order = sorted(range(len(positions)), key=positions.__getitem__)
    if order and positions[order[0]] < found.end:
        found.parts.append((positions[at], counts[at], sizes[at]) for at in order)


def _retained_rows(history: StreamHistory, segment: IndexSegment, start: int) -> Iterator[BodyPart]:
    parts = segment.bodies_from(start, history.read_ahead)
    return (_without_discarded(history.discarded, part, start) for part in parts) if history.discarded else parts


def _without_discarded(discarded: Sequence[tuple[int, int]], part: BodyPart, start: int) -> BodyPart:
    rows = [
        (first, stop - first, size)
        for at, count, size in zip(*part[1:], strict=True)
        for first, stop in subranges_not_in_set(discarded, max(at, start), at + count)
    ]
    return part[0], [row[0] for row in rows], [row[1] for row in rows], [row[2] for row in rows]


def _estimate_retained(segments: list[IndexSegment], start: int, end: int) -> tuple[int, int]:
    """Estimate the retained runs and bytes in [start, end), prorating the segments that overlap it only partly."""
    runs = body_bytes = 0
    for each in (segment.summary for segment in segments):
        inside, width = min(end, each.ceiling) - max(start, each.lowest), each.ceiling - each.lowest
        if inside == width or (each.is_ordered and width < end - start):
            runs, body_bytes = runs + each.runs * inside // width, body_bytes + each.body_bytes * inside // width
    return runs, body_bytes


def _estimate_moved(queue: Queue, start: int, end: int) -> tuple[int, int]:
    """Estimate the runs and bytes of the moved messages in [start, end) from a sample, or return zeros for a few.

    The estimate is low on purpose: it leaves out the largest sizes, which may be rare.
    """
    count, keys = queue.moves.sample_keys(start, end, _SAMPLE_SIZE)
    if count < _ESTIMATED_MOVES_MIN:
        return 0, 0
    sizes = sorted(average_size(_size_at(queue, key)) for key in keys)[:-_SAMPLE_OUTLIERS]
    return count, count * sum(sizes) // _SAMPLE_SIZE


def _undelivered_rows(runs: Runs, start: int, found: _LiveRunCollector, is_moved: _IsMoved | None) -> list[_Row]:
    rows: list[_Row] = []
    for columns in runs.columns_between(start, found.end):
        rows += zip(*columns, strict=True)
        if is_moved is not None:
            rows = [row for row in rows if not is_moved(row[0])]
        if len(rows) > found.runs_max:
            return rows[: found.runs_max + 1]
    return rows


def _scheduled_rows(schedule: DueTimeTable, start: int, found: _LiveRunCollector) -> list[_Row]:
    rows: list[_Row] = []
    for keys, counts, _, sizes, _ in schedule.columns_between(start, found.end):
        rows += zip(keys, counts, sizes, strict=True)
        if len(rows) > found.runs_max:
            break
    return rows[: found.runs_max + 1]


def _span_rows(spans: Iterator[MessageRange], found: _LiveRunCollector, is_moved: _IsMoved | None) -> list[_Row]:
    rows = ((span.key, span.count, span.size_bytes) for span in spans if is_moved is None or not is_moved(span.key))
    return list(islice(rows, found.runs_max + 1))


def _size_at(queue: Queue, key: int) -> int:
    """Return the body size of a message of the queue."""
    # Most are undelivered, and one list is much faster to search than all. `level` would change the state.
    fresh, _ = queue.levels[bisect_right(queue.priorities, queue.priority_of(key)) - 1]
    size_bytes = fresh.size_of(key)
    return next(queue.ranges(key, key + 1)).size_bytes if size_bytes is None else size_bytes


def _union(rows: Iterable[_Row], start: int, end: int) -> LiveRuns:
    """Merge sorted (position, count, size) rows into disjoint runs within [start, end)."""
    positions: list[int] = []
    counts: list[int] = []
    total, done = 0, start  # all messages below `done` are counted
    for position, count, size in rows:
        first = position if position > done else done
        last = position + count
        if last > end:
            last = end
        if first < last:
            total += (last - first) * average_size(size)
            positions.append(first)
            counts.append(last - first)
            done = last
    return LiveRuns(array(KEYS, positions), array(NUMBERS, counts), total, end)
