"""Marks the leased jobs that wait in their workers for an ETA (N-12). Only the delivering member reads their bodies."""

from sybline.state_machine.commands import MarkHeld, PositionRange
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.permissions.access import authenticate
from sybline.state_machine.queues.leases import acks, isolation
from sybline.state_machine.replies import AnyReply, Done
from sybline.state_machine.state import State


def decide_mark_held(state: State, meta: Meta, command: MarkHeld) -> Decision:
    """Handle MarkHeld. Messages that the caller no longer leases are left as they are."""
    caller = command.caller
    if (rejected := authenticate(state, caller)) is not None:
        return rejected
    if (queue := state.find_queue(caller, command.queue)) is None:
        return Done(changed=False)
    held = [
        (span, wait_ms)
        for position, wait_ms in command.waits_ms
        for span in acks.find_leased(queue, (PositionRange(position, 1),))
        if span.holder == caller.consumer
    ]

    def change() -> AnyReply:
        for span, wait_ms in held:
            queue.end_lease(span)  # This gives it a range of its own, since a range is judged by its first message.
            queue.lease(queue.holdings[caller.consumer], span)
            isolation.ensure_suspects(queue).hold(span.key, state.now_ms + wait_ms)
        return Done()

    return change if held else Done(changed=False)
