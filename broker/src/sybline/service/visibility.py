"""Which queues and exchanges a user sees in listings (A-2, A-7)."""

from typing import Final

from sybline.state_machine.actions import Action
from sybline.state_machine.machine import StateMachine

_MANAGING: Final = (Action.CREATE_QUEUE, Action.DELETE_QUEUE, Action.MANAGE_QUEUE_ACCESS, Action.MANAGE_CLUSTER)
_USING: Final = (Action.GET_MESSAGES, Action.PURGE_QUEUE, Action.PEEK_QUEUE, Action.REDRIVE_QUEUE)


def manages(machine: StateMachine, user: str, name: str) -> bool:
    """Return whether a user may manage the queue or exchange with this name."""
    return any(machine.permits(user, action, name) for action in _MANAGING)


def uses_messages(machine: StateMachine, user: str) -> bool:
    """Return whether a user may publish or consume anything."""
    return any(machine.permits(user, action) for action in (Action.SUBMIT_BATCHED_MESSAGES, Action.GET_MESSAGES))


def sees_exchange(machine: StateMachine, user: str, exchange: str) -> bool:
    """Return whether a user may see an exchange."""
    return manages(machine, user, exchange) or machine.may_bind_to(user, exchange)


def sees_queue(machine: StateMachine, user: str, queue: str) -> bool:
    """Return whether a user may see a queue."""
    return manages(machine, user, queue) or any(machine.permits(user, action, queue) for action in _USING)
