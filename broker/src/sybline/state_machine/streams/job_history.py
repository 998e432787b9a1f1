"""Keeps the stream with a queue's job history, and the list of what it may lack (Q-20, ADR-0061).

The stream is not among the queues of its virtual host. So no client can name it, and it uses no quota that jobs need.
"""

from typing import Final

from msgspec import structs

from sybline import limits
from sybline.state_machine.commands import HistoryGap, MergeJobRuns, RecordJobRuns
from sybline.state_machine.declared.arguments import STREAM
from sybline.state_machine.declared.declared_queue import Declared
from sybline.state_machine.declared.queue_definition import QueueDefinition
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.queues.queue import HistoryCoverage, Queue
from sybline.state_machine.queues.queue_page import PagedQueue
from sybline.state_machine.queues.structures.ranges import MessageRange
from sybline.state_machine.replies import AnyReply, Done
from sybline.state_machine.state import State
from sybline.state_machine.streams import retention
from sybline.state_machine.streams.segments import IndexPage, Run

_GAPS_MAX: Final = 64
_JOINED_WITHIN_MS: Final = 60_000


def follow_option(state: State, queue: Queue) -> None:
    """Create, change or delete a queue's history, according to its effective `job_history_ms`."""
    stream, retention_ms = state.job_history_of(queue), queue.options.job_history_ms
    if not retention_ms:
        state.remove_job_history(queue)
    elif stream is None:
        stream = PagedQueue(state.next_number, queue.name, _declare(retention_ms), "", queue.vhost)
        stream.coverage = HistoryCoverage(state.calendar.wall_ms_at(state.now_ms), ())
        state.next_number += 1
        state.index_queue(stream)
    elif stream.options.retention_ms != retention_ms:
        stream.mark_dirty()
        stream.declared = _declare(retention_ms)
        stream.set_options(stream.declared.own.features)
        state.timers.trims.arm(stream)


def _declare(retention_ms: int) -> Declared:
    size = limits.JOB_HISTORY_BYTES  # The limit above it applies while a restore has suspended retention.
    options = {"retention_ms": retention_ms, "retention_bytes": size, "max_bytes": 2 * size}
    return Declared.of(QueueDefinition(type=STREAM).with_options(options))


def decide_record_job_runs(state: State, meta: Meta, command: RecordJobRuns) -> Decision:
    """Handle RecordJobRuns. Records for a history that has been turned off meanwhile are dropped."""
    sizes = [run.size_bytes for run in command.runs if run.count == 1 and run.size_bytes > 0]
    if not len(command.streams) == len(sizes) == len(command.runs) or sum(sizes) != len(command.bodies):
        raise ValueError("each batch of a job history must be one message")
    numbers = (*command.streams, *command.flushed, *(number for number, _ in command.gaps))
    streams = {each.number: each for each in map(state.streams.get, numbers) if each is not None and each.coverage}

    def change() -> AnyReply:
        for key, (number, size) in enumerate(zip(command.streams, sizes, strict=True), state.first_free_key):
            if number in streams:
                _append(state, streams[number], MessageRange(key, 1, size, 0), command.process)
        for stream in (streams[number] for number in command.flushed if number in streams):
            _set_gaps(stream, [each for each in _gaps(stream) if not _is_unflushed(each, command.process)])
        for number, gap in command.gaps:
            if number in streams:
                _add_gap(streams[number], gap)
        return Done()

    return change


def _append(state: State, stream: Queue, batch: MessageRange, process: int) -> None:
    if stream.has_room(batch.size_bytes):
        stream.counters.published += 1
        retention.append_to_stream(state, stream, batch, None, 0)
        return
    now_ms = state.calendar.wall_ms_at(state.now_ms)
    since_ms = min([each.since_ms for each in _gaps(stream) if _is_unflushed(each, process)], default=now_ms)
    _add_gap(stream, HistoryGap("alarm" if stream.is_capped_by_low_disk else "not_stored", 0, 0, since_ms, now_ms))


def decide_merge_job_runs(state: State, meta: Meta, command: MergeJobRuns) -> Decision:
    """Handle MergeJobRuns. It does nothing if the segment has been merged or deleted meanwhile."""
    size = len(command.bodies)
    # With fewer messages, the new page has another identity, so a repair cannot take a lagging peer's page for it.
    if [(run.count, run.size_bytes) for run in command.runs] != [(1, size)] or command.batches <= 1:
        raise ValueError("one message must replace several batches of a job history")
    stream = state.streams.get(command.stream)
    if stream is None or stream.coverage is None or (history := stream.history) is None:
        return Done()
    segment = history.segment_of(IndexPage(command.stream, command.offset, command.batches))
    if segment is None or not segment.is_closed:
        return Done()

    def change() -> AnyReply:
        stream.mark_dirty()
        history.replace_segment(segment, Run(state.first_free_key, 1, size, size, 0, None))
        stream.account_for_retained(1 - command.batches, size - segment.summary.body_bytes, 0)
        stream.last_key = state.first_free_key
        state.timers.trims.arm(stream)
        return Done()

    return change


def _gaps(stream: Queue) -> list[HistoryGap]:
    assert stream.coverage is not None
    return list(stream.coverage.gaps)


def _is_unflushed(gap: HistoryGap, process: int) -> bool:
    return gap.kind == "unflushed" and gap.process == process


def _add_gap(stream: Queue, gap: HistoryGap) -> None:
    gaps = []
    for each in _gaps(stream):
        if (each.kind, each.process) == (gap.kind, gap.process) and gap.since_ms - each.until_ms <= _JOINED_WITHIN_MS:
            gap = _join(each, gap)
        else:
            gaps.append(each)
    if len(gaps) >= _GAPS_MAX:  # The oldest become less exact, but none is forgotten.
        gaps[:2] = [structs.replace(_join(*gaps[:2]), kind="several", member=0, process=0)]
    _set_gaps(stream, [*gaps, gap])


def _join(one: HistoryGap, other: HistoryGap) -> HistoryGap:
    return structs.replace(one, since_ms=min(one.since_ms, other.since_ms), until_ms=max(one.until_ms, other.until_ms))


def _set_gaps(stream: Queue, gaps: list[HistoryGap]) -> None:
    assert stream.coverage is not None
    stream.mark_dirty()
    stream.coverage = structs.replace(stream.coverage, gaps=tuple(gaps))
