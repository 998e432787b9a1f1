"""Appends messages to streams and enforces retention. These functions mutate the state while a command is applied."""

from array import array
from typing import Final

from msgspec import structs

from sybline.state_machine import versions
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.queues.dead_lettering.deaths import DeadLetterInfo
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures.ranges import MessageRange
from sybline.state_machine.state import State
from sybline.state_machine.streams.history import GracePeriod
from sybline.state_machine.streams.segments import Run

TRIMMED_PER_TICK_MAX: Final = 500  # Segments.


def counts_all_headers(queue: Queue) -> bool:
    """Return whether all header bytes count toward a queue's size, as in a stream with size-based retention."""
    return queue.history is not None and queue.history.counts_headers and queue.options.retention_bytes > 0


def append_to_stream(
    state: State,
    stream: Queue,
    span: MessageRange,
    own_sizes: "array[int] | None",
    header_bytes: int,
    dead_letter_info: DeadLetterInfo | None = None,
) -> None:
    """Append messages to a stream.

    `span.key` is the first body's log position, `own_sizes` has the body sizes if they differ, and `header_bytes` is
    per message.
    """
    assert stream.history is not None
    body_bytes = span.count * span.size_bytes if own_sizes is None else sum(own_sizes)
    run = Run(span.key, span.count, span.size_bytes, body_bytes, header_bytes * span.count, dead_letter_info)
    capacity = stream.config.size, stream.config.max_bytes, state.vhosts[stream.vhost].settings.max_bytes or 0
    stream.mark_dirty()
    stream.history.append(run, state.index, state.timer_ms, stream.options, capacity)
    stream.account_for_retained(span.count, body_bytes, run.header_bytes)
    state.stream_appends += 1
    state.grown_streams.append(stream.number)
    stream.last_key = max(stream.last_key, span.key + span.count - 1)
    state.timers.trims.arm(stream)


def enforce_retention(state: State) -> None:
    """Delete segments that exceed their stream's retention, most overdue first, up to the per-tick limit."""
    if state.is_expiry_suspended:
        return
    for _ in range(TRIMMED_PER_TICK_MAX):
        if (stream := state.timers.trims.first_due(state.timer_ms)) is None:
            return
        assert stream.history is not None
        stream.mark_dirty()
        first = stream.history.segments.pop(0).summary
        stream.account_for_retained(-first.messages, -first.body_bytes, -first.header_bytes)
        if stream.coverage is not None:
            stream.coverage = structs.replace(stream.coverage, since_ms=state.calendar.timer_to_wall(first.last_ms))
        if (grace := stream.history.grace) is not None and grace.end_offset <= stream.history.first_offset:
            end_grace_period(state, stream)
        state.waits.wake(stream.number)


def may_grow(state: State, stream: Queue) -> bool:
    """Return whether a stream can grow: it is neither capped for low disk space nor at its retention size."""
    assert stream.history is not None
    size = stream.retained_bytes + stream.history.header_bytes * stream.history.counts_headers
    return not stream.is_capped_by_low_disk and (
        state.is_expiry_suspended or not 0 < stream.options.retention_bytes <= size
    )


# --- grace periods ---
def update_grace_period(state: State, stream: Queue, options: QueueFeatures) -> None:
    """Start, restart or cancel a stream's grace period before `options` take effect.

    The grace period delays the deletions that a lowered retention causes.
    """
    history = stream.history
    if history is None or not history.segments or state.version < versions.RETENTION_GRACE:
        return
    old, new, grace = history.retention_of(stream.options), history.retention_of(options), history.grace
    widest = new.widen(old if grace is None else grace.retention)
    if new.widen(old) != new:
        history.grace = GracePeriod(widest, history.next_offset, state.now_ms)
    elif grace is not None:
        is_undone = (widest.age_ms, widest.size_bytes) == (new.age_ms, new.size_bytes)
        history.grace = (
            None if widest == new else GracePeriod(widest, grace.end_offset, None if is_undone else grace.since_ms)
        )


def begin_counting_headers(state: State) -> None:
    """Start counting headers toward size retention, with a grace period for messages that would be deleted at once."""
    for stream in state.streams.values():
        history = stream.history
        assert history is not None
        if history.header_bytes and 0 < stream.options.retention_bytes <= stream.retained_bytes + history.header_bytes:
            stream.mark_dirty()
            history.grace = GracePeriod(history.retention_of(stream.options), history.next_offset, None)
        history.counts_headers = True


def end_grace_period(state: State, stream: Queue) -> None:
    """End the grace period after a retention was lowered, so that the new limits apply to older messages too."""
    assert stream.history is not None
    stream.mark_dirty()
    stream.history.grace = None
    state.timers.trims.arm(stream)
