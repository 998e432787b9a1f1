"""Sets and clears RabbitMQ-style permissions for all adapters (A-11).

Stored data may have roles that release 0.4.0 generated in place of permission regexes. They apply until the user's
permissions are set again, which removes them.
"""

import asyncio
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Final

from sybline.auth.rabbitmq_permissions import SHARED_ROLE_PREFIX, might_contain_topic_permissions
from sybline.service.accounts import AccountOperations
from sybline.service.call import Call
from sybline.service.context import ApiContext
from sybline.service.error_mapping import unknown_user_error
from sybline.service.errors import CallError, call_error
from sybline.service.gate import Gate
from sybline.service.validation import check_binding_key, check_user_name, translate_permission_regex_errors
from sybline.state_machine.accounts.expressions import check_permission_regexes, check_topic_regexes
from sybline.state_machine.accounts.listing import ListedRole, ListedUser
from sybline.state_machine.accounts.permission_admin import list_needed_actions
from sybline.state_machine.commands import Expressions, SetPermissions, SetTopicPermissions, TopicExpressions
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.messages import PerformAction
from sybline.state_machine.replies import Reason
from sybline.state_machine.vhosts.names import DEFAULT_VHOST

HIDDEN_TOPICS: Final = "HIDDEN_TOPIC_PERMISSIONS"  # The reason of an error.


@contextmanager
def _ignore_concurrent_change(*reasons: Reason) -> Iterator[None]:
    """Suppress a CallError with one of these `reasons`, which mean that a concurrent request changed the same role."""
    try:
        yield
    except CallError as error:
        if error.reason not in [each.name for each in reasons]:
            raise


class PermissionOperations:
    """Changes permissions in the caller's virtual host.

    Each method returns whether the user had such permissions before.

    A repeated change writes nothing to the log.
    """

    def __init__(self, api_context: ApiContext, gate: Gate) -> None:
        self._api_context = api_context
        self._machine = api_context.machine
        self._gate = gate
        self._accounts = AccountOperations(gate)
        # Concurrent requests would each try to delete every role. A call's deadline bounds its turn.
        self._deleting_roles = asyncio.Lock()

    async def set_permissions(
        self, call: Call, name: str, expressions: Expressions | None, *, keeps_roles: bool = False
    ) -> bool:
        """Replace or remove a user's permission regexes, and unassign the roles that emulated earlier ones."""
        command = SetPermissions(call.caller, name, expressions)
        user = await self._find_user(call, command)
        roles = [] if keeps_roles else self._find_permission_emulating_roles(user)
        had_some = bool(roles) or user.permissions.expressions is not None
        if expressions is not None:
            with translate_permission_regex_errors(name):
                check_permission_regexes(expressions)
            self._check_no_embedded_topic_permissions(call, user, roles)
        if roles:
            await self._gate.authorize(call, Action.UNASSIGN_ROLE)
        # This comes first, so that running clients are never denied.
        if expressions != user.permissions.expressions or roles:
            await self._accounts.change_user(call, command)
        if roles:
            await self._unassign_roles(call, name, roles)
            await self.delete_unused_roles(call)
        return had_some

    async def set_topic_permissions(
        self, call: Call, name: str, exchange: str, write_and_read: tuple[str, str] | None
    ) -> bool:
        """Replace or remove the topic permissions of a user on an exchange."""
        check_binding_key(exchange, field="exchange")  # RabbitMQ takes any name, also one that no exchange can have.
        vhost = self._api_context.vhost_name(call.caller.vhost)
        wanted = None if write_and_read is None else TopicExpressions(*write_and_read, vhost)
        command = SetTopicPermissions(call.caller, name, exchange, wanted)
        current = (await self._find_user(call, command)).permissions.topics.get(exchange)
        if wanted is not None:
            with translate_permission_regex_errors(name):
                check_topic_regexes(wanted, name)
        if wanted != current:
            await self._accounts.change_user(call, command)
        return current is not None

    async def _find_user(self, call: Call, command: SetPermissions | SetTopicPermissions) -> ListedUser:
        check_user_name(command.username)
        vhost = await self._gate.read_vhost(call)
        for action in list_needed_actions(command):
            self._gate.check_permission(call, PerformAction(action))
        if (user := vhost.user(command.username)) is None:
            raise unknown_user_error(command.username)
        return user

    # --- translated roles ---
    def _find_permission_emulating_roles(self, user: ListedUser) -> list[ListedRole]:
        roles = self._machine().roles() if user.roles else ()
        return [each for each in roles if each.expressions and each.name in user.roles]

    def _check_no_embedded_topic_permissions(self, call: Call, user: ListedUser, roles: Iterable[ListedRole]) -> None:
        vhost = self._machine().vhost(call.caller.vhost)
        for role in (each for each in roles if not each.name.startswith(SHARED_ROLE_PREFIX)):
            stored = filter(None, map(vhost.exchange, vhost.exchange_names()))
            exchanges = ["amq.topic", *(each.name for each in stored if each.kind == "topic" and not each.is_internal)]
            if might_contain_topic_permissions(
                role.permissions, Expressions(*role.expressions), exchanges, user.permissions.topics
            ):
                text = (
                    "the imported role {} may include topic permissions, which this would remove; import again, set "
                    "the topic permissions first, or clear the permissions first"
                )
                raise call_error("FAILED_PRECONDITION", text, role.name, reason=HIDDEN_TOPICS)

    async def _unassign_roles(self, call: Call, user: str, roles: Iterable[ListedRole]) -> None:
        for role in roles:
            with _ignore_concurrent_change(Reason.ROLE_NOT_ASSIGNED, Reason.ROLE_NOT_FOUND):
                await self._accounts.unassign_role(call, user, role.name)

    async def delete_unused_roles(self, call: Call) -> None:
        """Delete the unassigned roles that emulated permission regexes, if the caller has the permission.

        They would otherwise accumulate up to the role limit.
        """
        caller, clock = call.caller.in_vhost(DEFAULT_VHOST), self._api_context.clock
        if self._machine().decide(caller, PerformAction(Action.DELETE_ROLE)) is not None:
            return
        async with self._deleting_roles:
            for role in list(self._machine().roles()):
                if role.expressions and not role.users and role.name.startswith(SHARED_ROLE_PREFIX):
                    step = Call(call.context, clock, clock.monotonic_s())  # Each has its own deadline.
                    step.caller = caller
                    with _ignore_concurrent_change(Reason.ROLE_ASSIGNED, Reason.ROLE_NOT_FOUND):
                        await self._accounts.delete_role(step, role.name)
