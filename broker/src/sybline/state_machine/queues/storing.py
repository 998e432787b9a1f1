"""How messages enter a queue: with their marks and their TTL, at once or after a delay (F-1 to F-3, F-6, F-8).

These functions are parts of an effect and cannot fail. Their callers have checked the room.
"""

from array import array
from typing import Final

from sybline import limits
from sybline.state_machine.queues.marks import UNMARKED, MessageMarks
from sybline.state_machine.queues.messages import SECOND_MAX
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.ranges import MessageRange
from sybline.state_machine.sizes import OWN_SIZES
from sybline.state_machine.state import State

RELEASED_PER_TICK_MAX: Final = 250  # Each message takes 50 to 150 us, and a tick cannot be interrupted.


def store(
    state: State,
    queue: Queue,
    span: MessageRange,
    own_sizes: "array[int] | None",
    marks: MessageMarks,
    due_ms: int = 0,
) -> None:
    """Append messages whose keys are above all others. With `due_ms`, in timer time, they are scheduled."""
    span.entered_s = min(state.now_ms // 1000, SECOND_MAX)
    policy = queue.policy
    keeps_key = policy.dead_letter_exchange and not policy.dead_letter_routing_key
    # A queue without levels keeps the priority if the message may move on to a queue that has them.
    keeps_priority = policy.max_priority or policy.routes_dead_letters or queue.dead_letter_of
    kept = MessageMarks(
        marks.ttl_ms if due_ms else 0,
        marks.priority if keeps_priority else 0,
        marks.group,
        marks.routing_key if keeps_key and marks.routing_key != queue.name else None,
    )
    if kept != UNMARKED:
        queue.mark_tables().marks.append(span.key, span.count, *kept)
    if due_ms:
        queue.mark_tables().schedule.append(span.key, span.count, due_ms, span.size_bytes, span.entered_s)
        state.timers.schedules.arm(queue, due_ms)
    else:
        queue.append_ready(span, kept)
        if marks.ttl_ms or policy.message_ttl_ms:
            ttl_ms = min(filter(None, (marks.ttl_ms, policy.message_ttl_ms)))
            expires_ms = state.timer_ms + max(ttl_ms, limits.TTL_MS_MIN)
            queue.mark_tables().expiries.append(span.key, span.count, expires_ms)
            state.timers.expiries.arm(queue, expires_ms)
    queue.count_in(span.key, span.count, span.size_bytes, own_sizes)


def release_due(state: State) -> None:
    """Move scheduled messages that are due to the tails of their queues, by (due time, queue, position) (F-2)."""
    left, now_ms = RELEASED_PER_TICK_MAX, state.timer_ms
    while left and (queue := state.timers.schedules.first_due(now_ms)) is not None:
        schedule = queue.mark_tables().schedule
        row = schedule.first_due(now_ms)
        assert row is not None
        position, messages, _, size_bytes, _ = row
        messages = min(messages, left)
        key = queue.next_key(state.first_free_key, messages)
        assert key is not None, "a tick moves far fewer messages than an entry has keys"
        own_sizes = queue.own_sizes.of(position, messages) if size_bytes >= OWN_SIZES else None
        marks = queue.marks_of(position)
        schedule.remove(position, position + messages)
        queue.leave(position, messages, size_bytes)
        store(state, queue, MessageRange(key, messages, size_bytes, 0), own_sizes, marks)
        for number in range(messages):
            queue.moves.add(key + number, position + number, None)
        left -= messages
