"""The commands that set a user's tags, permission regexes and topic permissions (A-8 to A-11)."""

from typing import Final

from msgspec import structs

from sybline import limits
from sybline.state_machine import versions
from sybline.state_machine.accounts.expressions import VhostPermissions, check_permission_regexes, check_topic_regexes
from sybline.state_machine.accounts.users import User
from sybline.state_machine.commands import SetPermissions, SetTopicPermissions, SetUserTags
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.permissions.access import authorise
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.replies import AnyReply, Done, Reason, Rejected
from sybline.state_machine.state import State

_ALREADY: Final = Done(changed=False)
PermissionCommand = SetUserTags | SetPermissions | SetTopicPermissions


def list_needed_actions(command: PermissionCommand) -> tuple[Action, ...]:
    """Return the permissions that the command requires: the same as for making an equivalent change with roles."""
    if isinstance(command, SetUserTags):
        return (Action.ASSIGN_ROLE,)
    if isinstance(command, SetPermissions) and command.expressions is None:
        return (Action.UNASSIGN_ROLE,)
    return Action.CREATE_ROLE, Action.ASSIGN_ROLE


def _find_user(state: State, command: PermissionCommand) -> User | Rejected:
    for action in list_needed_actions(command):
        if (rejected := authorise(state, command.caller, action, ())) is not None:
            return rejected
    return state.accounts.user(command.username) or Rejected(Reason.USER_NOT_FOUND, command.username)


def decide_set_user_tags(state: State, _meta: Meta, command: SetUserTags) -> Decision:
    """Handle SetUserTags, which replaces a user's tags."""
    user, are_active = _find_user(state, command), state.version >= versions.EVALUATED_PERMISSIONS
    if isinstance(user, Rejected):
        return user
    if (user.tags, user.has_active_tags) == (command.tags, are_active):
        return _ALREADY

    def change() -> AnyReply:
        state.accounts.set_tags(user, command.tags, are_active=are_active)
        return Done()

    return change


def decide_set_permissions(state: State, _meta: Meta, command: SetPermissions) -> Decision:
    """Handle SetPermissions, whose regexes the API has validated. Topic permissions are kept, as in RabbitMQ."""
    user, vhost = _find_user(state, command), command.caller.vhost
    if isinstance(user, Rejected):
        return user
    if command.expressions is not None:
        check_permission_regexes(command.expressions)
    return _decide_permission_change(
        state, user, vhost, structs.replace(user.permissions_in(vhost), expressions=command.expressions)
    )


def decide_set_topic_permissions(state: State, _meta: Meta, command: SetTopicPermissions) -> Decision:
    """Handle SetTopicPermissions, which the API has validated. The exchange need not exist."""
    user, vhost = _find_user(state, command), command.caller.vhost
    if isinstance(user, Rejected):
        return user
    topics = dict(user.permissions_in(vhost).topics)
    if command.expressions is None:
        topics.pop(command.exchange, None)
    else:
        check_topic_regexes(command.expressions, user.name)
        topics[command.exchange] = command.expressions
    return _decide_permission_change(state, user, vhost, structs.replace(user.permissions_in(vhost), topics=topics))


def _decide_permission_change(state: State, user: User, vhost: int, wanted: VhostPermissions) -> Decision:
    current = user.permissions_in(vhost)
    if wanted == current and user.is_provisioned:
        return _ALREADY
    added = wanted.size_bytes - current.size_bytes
    if user.permission_regex_bytes + added > limits.USER_EXPRESSION_BYTES_MAX:
        return Rejected(Reason.LIMIT, "bytes in the expressions of a user", (limits.USER_EXPRESSION_BYTES_MAX,))
    if state.accounts.expression_bytes + added > limits.ALL_EXPRESSION_BYTES_MAX:
        return Rejected(Reason.LIMIT, "bytes in the expressions of all users", (limits.ALL_EXPRESSION_BYTES_MAX,))

    def change() -> AnyReply:
        state.accounts.set_permissions(user, vhost, wanted)
        return Done()

    return change
