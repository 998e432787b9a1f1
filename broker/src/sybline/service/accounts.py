"""User and role changes shared by the adapters. Each validates, checks the permission, and proposes a command."""

from collections.abc import Sequence
from typing import Final

from sybline.auth.role_documents import RoleDocument
from sybline.service.call import Call
from sybline.service.error_mapping import rejection_error, unknown_user_error
from sybline.service.gate import Gate
from sybline.service.validation import (
    check_account_name,
    check_metadata_size,
    check_role_document,
    check_role_name,
    check_user_name,
)
from sybline.state_machine import commands
from sybline.state_machine.accounts.admin import SET_PASSWORD_NEEDS
from sybline.state_machine.accounts.roles import has_mailbox_patterns, has_named_topology_permissions
from sybline.state_machine.commands import NewRole, PasswordHash, Permission
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.replies import AnyReply, Moved, Reason, Rejected
from sybline.util.text import cut_to_bytes

_REASON_BYTES_MAX: Final = 255  # AMQP cannot send more.


class AccountOperations:
    """Operations on users and roles. Each raises a CallError if its change is invalid, denied or rejected."""

    def __init__(self, gate: Gate) -> None:
        self._gate = gate

    async def change_user(self, call: Call, command: commands.AnyCommand, *needs: Action) -> AnyReply:
        """Check the permissions in `needs`, then propose a command that changes an existing user."""
        for action in needs:
            await self._gate.authorize(call, action)
        reply = await self._gate.propose(call, command)
        if isinstance(reply, Rejected):
            raise (
                unknown_user_error(reply.subject) if reply.reason is Reason.USER_NOT_FOUND else rejection_error(reply)
            )
        return reply

    # --- users ---
    async def create_user(self, call: Call, command: commands.CreateUser) -> None:
        """Create a user. A retry succeeds only with `same_as_epoch`."""
        check_user_name(command.username)
        await self._gate.authorize(call, Action.CREATE_USER)
        await self._gate.execute(call, command)

    async def delete_user(self, call: Call, name: str, *, with_personal_roles: bool = False) -> None:
        """Delete a user with its sessions and permissions (U-3)."""
        check_user_name(name)
        await self._gate.authorize(call, Action.DELETE_USER)
        await self._gate.execute(call, commands.DeleteUser(call.caller, name, with_personal_roles))

    async def set_password(
        self, call: Call, name: str, password: PasswordHash, *, keeps_sessions: bool = False
    ) -> None:
        """Replace the password of a user."""
        await self.change_user(
            call, commands.SetPassword(call.caller, name, password, keeps_sessions), *SET_PASSWORD_NEEDS
        )

    async def set_tags(self, call: Call, name: str, tags: Sequence[str]) -> None:
        """Replace the tags of a user."""
        check_user_name(name)
        check_metadata_size(tags, what="tags", field="tags")
        await self.change_user(call, commands.SetUserTags(call.caller, name, tuple(tags)), Action.ASSIGN_ROLE)

    async def end_sessions(self, call: Call, name: str, session: bytes = b"", reason: str = "") -> int:
        """End one session of a user, or all but the caller's own, and return how many have ended (S-11).

        The clients of connections get the `reason`.
        """
        check_account_name(name)
        if name != call.caller.account:
            await self._gate.authorize(call, Action.DELETE_USER)
        reason = cut_to_bytes(reason, _REASON_BYTES_MAX)
        reply = await self._gate.execute(call, commands.EndSessions(call.caller, name, session, reason))
        assert isinstance(reply, Moved)
        return reply.count

    # --- roles ---
    async def create_role(self, call: Call, raw: str, document: RoleDocument) -> None:
        """Create a role from the text `raw`. An existing role is never replaced."""
        await self._gate.authorize(call, Action.CREATE_ROLE)
        command = commands.CreateRole(
            call.caller,
            document.name,
            raw,
            document.permissions,
            has_patterns=document.has_patterns,
            has_mailboxes=has_mailbox_patterns(document.permissions),
            has_names=has_named_topology_permissions(document.permissions),
        )
        await self._gate.execute(call, command)

    async def put_role(
        self,
        call: Call,
        name: str,
        raw: str,
        permissions: tuple[Permission, ...],
        expressions: tuple[str, ...],
        *,
        expected: tuple[Permission, ...] | None = None,
    ) -> None:
        """Create or replace a role, whose document is `raw` (A-6)."""
        check_role_document(raw)
        await self._gate.authorize(call, Action.CREATE_ROLE)
        command = commands.ReplaceRole(
            call.caller,
            name,
            raw,
            permissions,
            has_named_topology_permissions(permissions),
            expressions,
            has_mailbox_patterns(permissions),
            expected,
        )
        await self._gate.execute(call, command)

    async def delete_role(self, call: Call, name: str) -> None:
        """Delete a role that no user has."""
        check_role_name(name, field="name")
        await self._gate.authorize(call, Action.DELETE_ROLE)
        await self._gate.execute(call, commands.DeleteRole(call.caller, name))

    async def assign_role(self, call: Call, user: str, role: str, new_role: NewRole | None = None) -> None:
        """Assign a role in the caller's virtual host."""
        await self.change_user(call, commands.AssignRole(call.caller, user, role, new_role), Action.ASSIGN_ROLE)

    async def unassign_role(self, call: Call, user: str, role: str) -> None:
        """Unassign a role in the caller's virtual host."""
        await self.change_user(call, commands.UnassignRole(call.caller, user, role), Action.UNASSIGN_ROLE)
