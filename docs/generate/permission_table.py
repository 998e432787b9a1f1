"""Finds what each operation needs, by asking the broker's own decision with fewer and fewer permissions."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import groupby, product
from typing import Final, TypeAlias

from sybline.auth.rabbitmq_hashes import NO_PASSWORD
from sybline.state_machine import versions
from sybline.state_machine.accounts.admin import SET_PASSWORD_NEEDS
from sybline.state_machine.accounts.expressions import VhostPermissions, escape_name
from sybline.state_machine.accounts.roles import Role
from sybline.state_machine.accounts.users import User
from sybline.state_machine.commands import Caller, DeclareQueue, Expressions, Permission
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.permissions.access import decide
from sybline.state_machine.permissions.actions import (
    ANY,
    ENTITY_ACTIONS,
    IMPERSONATOR,
    MANAGEMENT_TAGS,
    NAMED_ACTIONS,
    Action,
)
from sybline.state_machine.permissions.messages import PerformAction
from sybline.state_machine.permissions.privileges import IMPERSONATE, SEE_CLIENTS, SEE_CLUSTER
from sybline.state_machine.permissions.questions import AccessQuery
from sybline.state_machine.permissions.subject import GuardedOperation
from sybline.state_machine.permissions.topology import DefineExchange, DefineQueue, policy_change_check
from sybline.state_machine.state import State
from sybline.state_machine.vhosts.names import DEFAULT_VHOST

_Pairs: TypeAlias = Sequence[tuple[str, str]]  # An action or an expression, and a name.

_NAMES: Final = (ANY, "QUEUE", "QUEUE-dlq", "EXCHANGE", "EXCHANGE/KEY", "KEY", "TARGET", "amq.default")
_NAMED: Final = (*ENTITY_ACTIONS, *NAMED_ACTIONS)


def _declare(*, dead_letter: bool = False, policy: QueueFeatures | None = None) -> DefineQueue:
    return DefineQueue(DeclareQueue(Caller("", b""), "QUEUE", "QUEUE", 0, 0, dead_letter, 0, policy))


_OPERATIONS: Final[Mapping[str, Sequence[GuardedOperation]]] = {
    "Publish to an exchange": [AccessQuery(Action.SUBMIT_BATCHED_MESSAGES, "EXCHANGE/KEY")],
    "Publish to a queue or its routing key": [AccessQuery(Action.SUBMIT_BATCHED_MESSAGES, "KEY")],
    "Consume, and ack or nack": [AccessQuery(Action.GET_MESSAGES, "QUEUE", amqp=True)],
    "Peek": [AccessQuery(Action.PEEK_QUEUE, "QUEUE")],
    "Purge": [AccessQuery(Action.PURGE_QUEUE, "QUEUE")],
    "Redrive": [AccessQuery(Action.REDRIVE_QUEUE, "QUEUE-dlq")],
    "Redrive to another queue": [AccessQuery(Action.REDRIVE_QUEUE, "QUEUE-dlq", "TARGET")],
    "Declare or change a queue": [_declare()],
    "Declare it with a dead-letter queue": [_declare(dead_letter=True)],
    "Declare it with a dead-letter exchange": [_declare(policy=QueueFeatures(dead_letter_exchange="TARGET"))],
    "Declare or change an exchange": [DefineExchange("EXCHANGE", "")],
    "Declare it with an alternate exchange": [DefineExchange("EXCHANGE", "TARGET")],
    "Delete a queue, or likewise an exchange": [AccessQuery(Action.DELETE_QUEUE, "QUEUE")],
    "Bind": [AccessQuery(Action.ADD_ROUTING_KEY, "EXCHANGE/KEY", "QUEUE")],
    "Unbind": [AccessQuery(Action.DELETE_ROUTING_KEY, "EXCHANGE/KEY", "QUEUE")],
    "Add a routing key to a queue": [AccessQuery(Action.ADD_ROUTING_KEY, "KEY", "QUEUE")],
    "Remove a routing key": [AccessQuery(Action.DELETE_ROUTING_KEY, "KEY", "QUEUE")],
    "Change policies": [policy_change_check(is_operator=False)],
    "Change access lists": [PerformAction(Action.MANAGE_QUEUE_ACCESS)],
    "Manage members, settings, virtual hosts and operator policies": [policy_change_check(is_operator=True)],
    "See the members": [SEE_CLUSTER],
    "See the connections of all users": [SEE_CLIENTS],
    "List users, roles and sessions": [PerformAction(Action.LIST_ACCOUNTS)],
    "Create a user": [PerformAction(Action.CREATE_USER)],
    "Delete a user, or end its sessions": [PerformAction(Action.DELETE_USER)],
    "Create a role": [PerformAction(Action.CREATE_ROLE)],
    "Delete a role": [PerformAction(Action.DELETE_ROLE)],
    "Assign a role, or set tags": [PerformAction(Action.ASSIGN_ROLE)],
    "Unassign a role, or clear expressions": [PerformAction(Action.UNASSIGN_ROLE)],
    "Set expressions, or change topic permissions": [
        PerformAction(Action.CREATE_ROLE),
        PerformAction(Action.ASSIGN_ROLE),
    ],
    "Set another user's password": [*map(PerformAction, SET_PASSWORD_NEEDS)],
    "Publish with another user's `user_id`": [IMPERSONATE],
}


def list_rows() -> Iterator[tuple[str, str, str, str]]:
    """Yield each operation with the actions, the expressions and the tags that allow it."""
    state = State()
    state.version = versions.KNOWN
    return ((title, *_describe(state, operations)) for title, operations in _OPERATIONS.items())


def _describe(state: State, operations: Sequence[GuardedOperation]) -> tuple[str, str, str]:
    sides = Expressions.__struct_fields__

    def allows(rules: _Pairs = (), matched: _Pairs = (), tag: str = "") -> bool:
        user = User("", NO_PASSWORD, 0)
        user.roles[""] = Role("", "", tuple(Permission(action, (name,), ()) for action, name in rules))
        texts = ("|".join(f"^{escape_name(name)}$" for each, name in matched if each == side) for side in sides)
        user.permissions[DEFAULT_VHOST] = VhostPermissions(Expressions(*texts))
        user.tags, user.has_active_tags = (tag,), True
        return not any(decide(state, (user, state.vhosts[DEFAULT_VHOST]), each) for each in operations)

    return (
        _minimise([(each, name) for each, name in product(Action, _NAMES) if each in _NAMED or name == ANY], allows),
        _minimise([*product(sides, _NAMES)], lambda matched: allows(matched=matched)),
        " or ".join(f"`{tag}`" for tag in sorted({*MANAGEMENT_TAGS, IMPERSONATOR}) if allows(tag=tag)),
    )


def _minimise(pairs: _Pairs, suffice: Callable[[_Pairs], bool]) -> str:
    """Describe a subset that suffices, and of which each part is needed."""
    if not suffice(pairs):
        return ""
    for pair in list(pairs):
        if suffice(fewer := [each for each in pairs if each != pair]):
            pairs = fewer
    parts = []
    for what, group in groupby(pairs, key=lambda pair: pair[0]):
        names = " and ".join(f"`{name}`" for _, name in group if name != ANY or what in _NAMED)
        parts.append(f"`{what}` on {names}" if names else f"`{what}`")
    return ", and ".join(parts)
