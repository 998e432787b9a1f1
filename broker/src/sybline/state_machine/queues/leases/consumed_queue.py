"""Looks up the queue of a lease, ack or nack, and caches the permission check (ADR-0042)."""

from sybline.state_machine.commands import Caller
from sybline.state_machine.permissions.access import decide, has_session
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.messages import Consume, PerformAction
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.replies import Reason, Rejected
from sybline.state_machine.state import State


def find_consumed_queue(state: State, caller: Caller, name: str, action: Action | None = None) -> Queue | Rejected:
    """Return a queue if the caller may perform the action on it. The default is to consume from it."""
    key = caller.principal, name, action
    known: tuple[str, Queue] | None = state.permitted.get(key)
    if known is not None and has_session(state, caller, known[0]):
        return known[1]
    if (
        rejected := decide(state, caller, Consume(name) if action is None else PerformAction(action, (name,)))
    ) is not None:
        return rejected
    if (queue := state.find_queue(caller, name)) is None:
        return Rejected(Reason.QUEUE_NOT_FOUND, name)
    state.cache_permission_check(key, (caller.user, queue))
    return queue
