"""Changes to users, passwords and roles, shared by the legacy and admin APIs.

Passwords are hashed and verified before a command is proposed, so the state machine sees only hashes (U-4).
"""

from typing import Final

import structlog

from sybline import limits
from sybline.api.dispatch import OK_STATUS
from sybline.auth.password_hash_text import BadPasswordHash, read_password_hash
from sybline.auth.role_documents import BadRoleDocument, RoleDocument, parse_role_document, show_permission
from sybline.service.accounts import AccountOperations
from sybline.service.call import Call
from sybline.service.credentials import Credentials
from sybline.service.error_mapping import (
    invalid_login,
    other_users_password_error,
    pepper_mismatch_error,
    rejection_error,
    unknown_user_error,
    user_exists_error,
)
from sybline.service.errors import CallError, no_session
from sybline.service.gate import Gate
from sybline.service.validation import (
    check_new_password,
    check_new_user,
    check_password,
    check_role_assignment,
    check_role_document,
    check_user_name,
    invalid,
)
from sybline.state_machine.accounts.admin import SET_PASSWORD_NEEDS
from sybline.state_machine.commands import (
    ChangePassword,
    CreateUser,
    NewRole,
    PasswordHash,
)
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.reads.accounts import Credential
from sybline.state_machine.replies import Reason, Rejected
from sybline.v1 import admin_pb2, mq_pb2

log = structlog.get_logger(__name__)

_LOGGED_CHARACTERS_MAX: Final = 256  # Per permission.


class AccountMethods:
    """The handlers for user, password and role changes."""

    def __init__(self, gate: Gate, credentials: Credentials) -> None:
        self._gate = gate
        self._credentials = credentials
        self._changes = AccountOperations(gate)

    # --- users ---
    async def create_user(
        self, call: Call, request: mq_pb2.UserCreds, roles: tuple[str, ...] = (), new_role: NewRole | None = None
    ) -> bytes:
        """Create a user. A retry by the same caller with the same password succeeds (G-4)."""
        check_new_user(request)
        await self._gate.authorize(call, Action.CREATE_USER)
        await self._gate.catch_up(call)
        for _ in range(limits.CREDENTIAL_LOOKS_MAX):
            password, epoch = await self._hash_new_user_password(call, request)
            command = CreateUser(call.caller, request.username, password, epoch, roles, new_role)
            try:
                await self._changes.create_user(call, command)
            except CallError as error:
                if error.reason != Reason.USER_EXISTS.name or self._is_user_unchanged(request.username, epoch):
                    raise
            else:
                return OK_STATUS
        raise user_exists_error()

    async def _hash_new_user_password(self, call: Call, request: mq_pb2.UserCreds) -> tuple[PasswordHash, int]:
        """Return the password hash, and the epoch (password version) of an existing user with this password, or 0."""
        username, password = request.username, request.password
        credential = self._credentials.credential_of(username)
        if credential is None:
            return await self._credentials.hash(call, password), 0
        if not self._credentials.recently_created_user(call.caller, username):
            raise user_exists_error()  # Comparing passwords would let an administrator guess that of a ROOT user.
        if not await self._credentials.verify(call, username, password, credential):
            self._credentials.record_failure(call, username, credential, password)
            raise user_exists_error()
        return credential.password, credential.epoch

    async def create_user_from_hash(
        self, call: Call, username: str, text: str, roles: tuple[str, ...] = (), new_role: NewRole | None = None
    ) -> bytes:
        """Create a user from a hash that another cluster exported. Retries are handled as in `create_user`."""
        check_user_name(username)
        try:
            password = read_password_hash(text)
        except BadPasswordHash as error:
            raise invalid("password_hash", str(error)) from error
        await self._gate.authorize(call, Action.CREATE_USER)
        if not self._credentials.has_pepper_for(password):
            raise pepper_mismatch_error()
        await self._gate.catch_up(call)
        existing = self._credentials.credential_of(username)
        epoch = existing.epoch if existing is not None and existing.password == password else 0
        await self._changes.create_user(call, CreateUser(call.caller, username, password, epoch, roles, new_role))
        return OK_STATUS

    def pepper_ids(self) -> list[str]:
        """Return the ids of the peppers (secret hashing keys) that an imported password hash may have used."""
        return self._credentials.pepper_ids()

    def _is_user_unchanged(self, username: str, epoch: int) -> bool:
        """Return whether the user is unchanged since the password was verified."""
        credential = self._credentials.credential_of(username)
        return credential is not None and credential.epoch == epoch

    async def delete_user(self, call: Call, request: mq_pb2.UserInformation) -> bytes:
        """Delete a user with its sessions and roles (U-3)."""
        await self._changes.delete_user(call, request.username)
        return OK_STATUS

    # --- passwords ---
    async def change_password(self, call: Call, request: mq_pb2.ChangeCredentials) -> bytes:
        """Change the caller's own password, and revoke the user's other sessions."""
        check_new_password(request)
        await self._gate.authorize(call, Action.CHANGE_PASSWORD)
        if request.username != call.caller.user:
            raise other_users_password_error()
        await self._gate.catch_up(call)
        for _ in range(limits.CREDENTIAL_LOOKS_MAX):
            credential = self._credentials.credential_of(request.username)
            if credential is None:
                raise no_session()  # The user was deleted, and its session with it.
            command = await self._build_password_change(call, request, credential)
            reply = await self._gate.propose(call, command)
            if not isinstance(reply, Rejected):
                return OK_STATUS
            if reply.reason is not Reason.INVALID_LOGIN:
                raise rejection_error(reply)
            if self._credentials.credential_of(request.username) == credential:
                raise self._record_failed_password_change(call, request, credential)
        raise invalid_login()

    async def _build_password_change(
        self, call: Call, request: mq_pb2.ChangeCredentials, credential: Credential
    ) -> ChangePassword:
        """Verify the old password and build the ChangePassword command.

        If only the new password matches, the call may be a retry of a change that has already succeeded. The state
        machine decides whether to accept it as such (G-4).
        """
        username, passwords = request.username, self._credentials
        if await passwords.match_password(call, username, request.oldPassword, credential) is not None:
            passwords.record_success(call, username)
            hashed = await passwords.hash(call, request.newPassword)
            return ChangePassword(call.caller, hashed, credential.epoch)
        if await passwords.verify(call, username, request.newPassword, credential):
            return ChangePassword(call.caller, credential.password, credential.epoch, already_current=True)
        raise self._record_failed_password_change(call, request, credential)

    def _record_failed_password_change(
        self, call: Call, request: mq_pb2.ChangeCredentials, credential: Credential
    ) -> CallError:
        """Count the old and the new password toward the login throttle, and return the error to raise."""
        old, new = request.oldPassword, request.newPassword
        return self._credentials.record_failure(call, request.username, credential, old, new)

    async def set_password(self, call: Call, request: admin_pb2.SetPasswordRequest) -> bytes:
        """Set another user's password, and revoke all sessions of that user."""
        check_user_name(request.username)
        check_password(request.password, what="password", field="password")
        for action in SET_PASSWORD_NEEDS:
            await self._gate.authorize(call, action)
        if request.username == call.caller.user:  # A stolen session must not suffice to take over the account.
            raise invalid("username", "to change your own password, call ChangePassword with the old password")
        await self._gate.catch_up(call)
        if self._credentials.credential_of(request.username) is None:
            raise unknown_user_error(request.username)  # Fail before paying for a hash.
        hashed = await self._credentials.hash(call, request.password)
        await self._changes.set_password(call, request.username, hashed)
        return admin_pb2.SetPasswordResponse().SerializeToString()

    # --- roles ---
    async def create_role(self, call: Call, request: mq_pb2.CreateRoleRequest) -> bytes:
        """Create a role from its JSON document. Duplicate actions are merged, and the merged permission is logged."""
        check_role_document(request.role)
        document = _parse_role(request.role)
        await self._changes.create_role(call, request.role, document)
        if document.merged:
            in_force = {each.action: show_permission(each)[:_LOGGED_CHARACTERS_MAX] for each in document.merged}
            log.warning("role_entries_merged", role=document.name, in_force=in_force)
        return OK_STATUS

    async def assign_role(
        self, call: Call, request: mq_pb2.AssignRoleRequest, new_role: NewRole | None = None
    ) -> bytes:
        """Assign a role to a user."""
        check_role_assignment(request, method="AssignRole")
        await self._changes.assign_role(call, request.username, request.role, new_role)
        return OK_STATUS

    async def unassign_role(self, call: Call, request: mq_pb2.UnassignRoleRequest) -> bytes:
        """Remove a role from a user."""
        check_role_assignment(request, method="UnassignRole")
        await self._changes.unassign_role(call, request.username, request.role)
        return OK_STATUS


def _parse_role(raw: str) -> RoleDocument:
    try:
        return parse_role_document(raw)
    except BadRoleDocument as error:
        raise invalid("role", error.template, *error.values) from error
