"""Finds and discards the messages whose bodies are missing or damaged on every member (ADR-0034).

A queue removes such messages. A stream keeps their offsets, and its readers count them as missed.
"""

from collections.abc import Iterator
from functools import partial
from itertools import islice
from typing import Final

from msgspec import structs

from sybline import limits
from sybline.state_machine.cancelling import orphans
from sybline.state_machine.commands import DiscardLost
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.permissions.access import authorise
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.queues import removal
from sybline.state_machine.queues.dead_lettering import dead_letters
from sybline.state_machine.queues.dead_lettering.wait_lists import ROUTES
from sybline.state_machine.queues.losses import Loss
from sybline.state_machine.queues.queue import Queue, add_count
from sybline.state_machine.replies import AnyReply, Moved
from sybline.state_machine.results import rules as results
from sybline.state_machine.state import State
from sybline.state_machine.streams.history import StreamHistory
from sybline.state_machine.streams.segments import IndexPage
from sybline.util.ranges import Range, join_ranges, subranges_not_in_set

RESULTS_NUMBER: Final = 0  # In place of a queue's number, it stands for all results and cancelled orphans.


def message_ids_in_log_range(queue: Queue, bodies: Range) -> list[Range]:
    """Return the id ranges of the queued messages whose bodies are at the log positions `bodies`.

    For a stream's history, use `stream_offsets_in_log_range`.
    """
    return [
        (first := queue.moves.message_id_of(key), first + end - key)
        for key, end in _queue_keys_in_log_range(queue, *bodies)
    ]


def stream_offsets_in_log_range(history: StreamHistory, bodies: Range) -> list[Range]:
    """Return the offset ranges of the stream messages whose log positions are in `bodies`. This may read the disk."""
    found = []
    for start, end in subranges_not_in_set(history.discarded, *bodies):
        for run in (run for each in history.overlapping(start, end) for run in each.read(each.summary.offset)):
            first, stop = max(run.position, start - run.shift), min(run.position + run.count, end - run.shift)
            if first < stop and run.position + run.shift:
                found.append((first, stop))
    return found


def _queue_keys_in_log_range(queue: Queue, start: int, end: int) -> Iterator[Range]:
    for span in queue.ranges(start, end):
        if not queue.moves.is_moved(span.key):
            yield max(span.key, start), min(span.end, end)
    yield from ((key, key + 1) for key in queue.moves.keys_with_bodies(start, end))


def decide_discard_lost(state: State, _meta: Meta, command: DiscardLost) -> Decision:
    """Handle one batch of `sybline lost-messages --discard`."""
    if (rejected := authorise(state, command.caller, Action.MANAGE_CLUSTER, ())) is not None:
        return rejected
    if command.number == RESULTS_NUMBER:
        return lambda: Moved(orphans.discard_lost(state, command.bodies) + results.discard_lost(state, command.bodies))
    if (queue := state.numbers.get(command.number)) is None:
        return Moved(0)
    return partial(_discard, state, queue, command)


def _discard(state: State, queue: Queue, command: DiscardLost) -> AnyReply:
    keys = (
        key
        for bodies in join_ranges(command.bodies)
        for found in _queue_keys_in_log_range(queue, *bodies)
        for key in range(*found)
    )
    # One at a time, because a message that leaves its group changes the state of the next one.
    batch = list(islice(keys, limits.MOVES_PER_COMMAND_MAX))
    for key in batch:
        span = structs.replace(next(queue.ranges(key, key + 1)), key=key, count=1)
        removal.detach_in_any_state(state, queue, span)
        removal.remove(state, queue, span, removal.LOST)
    if batch:
        queue.parked.wake(ROUTES)
        dead_letters.register_dead_letter_waits(state, queue)
        dead_letters.on_space_freed(state, queue)
    return Moved(
        len(batch)
        + (0 if queue.history is None else _discard_lost_stream_messages(state, queue, queue.history, command))
    )


def _discard_lost_stream_messages(state: State, stream: Queue, history: StreamHistory, command: DiscardLost) -> int:
    stream.mark_dirty()
    messages = 0
    if command.retained and (joined := join_ranges((*history.discarded, *command.bodies))) != history.discarded:
        history.discarded, messages = joined, command.retained
    for offset, size in command.segments:
        segment = history.segment_of(IndexPage(stream.number, offset, size))
        if segment is not None and segment.is_closed and segment.summary.runs:
            segment.replace_runs(b"")
            segment.summary.runs, messages = 0, messages + size
    if messages:
        add_count(stream.counters.removed, removal.LOST, messages)
        state.losses.add(Loss(stream.name, removal.LOST, vhost=stream.vhost), messages)
    return messages
