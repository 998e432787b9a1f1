"""Returns the tokens of jobs that have not started, and makes orphans of those that have no result (ADR-0072)."""

from typing import Final

from sybline.queue_options.rates import Rate
from sybline.state_machine.commands import MarkEnding
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.queues import orphans
from sybline.state_machine.queues.leases import acks
from sybline.state_machine.queues.leases.consumed_queue import find_consumed_queue
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures import group_slots
from sybline.state_machine.queues.structures.ranges import MessageRange
from sybline.state_machine.replies import AnyReply, Done, Rejected
from sybline.state_machine.state import State

RETURN_WITHIN_MS: Final = 2_000  # Later, the bucket may have refilled, and the token would allow an extra start.


def decide_mark_ending(state: State, meta: Meta, command: MarkEnding) -> Decision:
    """Handle MarkEnding. Messages that the caller no longer leases are left as they are."""
    if isinstance(queue := find_consumed_queue(state, command.caller, command.queue, Action.BATCH_ACK), Rejected):
        return queue
    spans = [each for each in acks.find_leased(queue, command.ranges) if each.holder == command.caller.consumer]

    def change() -> AnyReply:
        for span in spans:
            if command.is_unstarted:
                _return_tokens(state, queue, span)
            for key in range(span.key, span.end) if command.is_unstored and queue.has_dead_letter_target else ():
                orphans.note_orphan(state, queue, key, is_unstored=True)
        return Done()

    return change if spans else Done(changed=False)


def _return_tokens(state: State, queue: Queue, span: MessageRange) -> None:
    def is_timely(rate: Rate) -> bool:
        return state.now_ms - span.since_ms <= max(RETURN_WITHIN_MS, rate.period_ms // rate.limit)

    if queue.throttle is not None and (rate := queue.options.rate) is not None and is_timely(rate):
        queue.mark_dirty()
        queue.throttle = queue.throttle.spend_tokens(rate, -span.count, state.now_ms)
    if (own := queue.group_limits) is None or (tables := queue.marked) is None:
        return
    for number, _, messages in list(tables.ranges_with_group(span.key, span.end)):
        if (rate := own.rate_of(number)) is not None and is_timely(rate):
            own.spend_tokens(number, -messages, state.now_ms, tables.groups)
            group_slots.update_group_schedule(queue, number, tables.groups[number])
    state.timers.group_rates.arm(queue)
