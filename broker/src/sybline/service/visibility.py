"""Which queues and exchanges a user sees in listings (A-2, A-7)."""

from typing import Final

from sybline.state_machine.actions import ENTITY_ACTIONS, NAMED_ACTIONS, Action
from sybline.state_machine.commands import Caller
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.read_vhost import VhostReads

_MANAGING: Final = (Action.CREATE_QUEUE, Action.DELETE_QUEUE, Action.MANAGE_QUEUE_ACCESS, Action.MANAGE_CLUSTER)
_USING: Final = (Action.GET_MESSAGES, Action.PURGE_QUEUE, Action.PEEK_QUEUE, Action.REDRIVE_QUEUE)


def is_monitor(machine: StateMachine, caller: Caller) -> bool:
    """Return whether a tag lets the caller see the members and the clients of the whole cluster."""
    return machine.has_session(caller) and machine.vhost(caller.vhost).is_monitor(caller.user)


def manages(vhost: VhostReads, user: str, name: str) -> bool:
    """Return whether a user may manage or monitor the queue or exchange with this name."""
    return any(vhost.permits(user, action, name) for action in _MANAGING) or vhost.lists_everything(user)


def sees_policies(vhost: VhostReads, user: str) -> bool:
    """Return whether a user may see the policies and the settings of a virtual host: with any permission in it."""
    return manages(vhost, user, "") or any(vhost.permits(user, action) for action in (*ENTITY_ACTIONS, *NAMED_ACTIONS))


def uses_messages(vhost: VhostReads, user: str) -> bool:
    """Return whether a user may publish or consume anything."""
    return any(vhost.permits(user, action) for action in (Action.SUBMIT_BATCHED_MESSAGES, Action.GET_MESSAGES))


def sees_exchange(vhost: VhostReads, user: str, exchange: str) -> bool:
    """Return whether a user may see an exchange."""
    return manages(vhost, user, exchange) or vhost.may_bind_to(user, exchange)


def sees_queue(vhost: VhostReads, user: str, queue: str) -> bool:
    """Return whether a user may see a queue."""
    return manages(vhost, user, queue) or any(vhost.permits(user, action, queue) for action in _USING)
