"""The methods of sybline.v1.Queues and Accounts with which a controller, such as the operator, manages its objects."""

from sybline import limits
from sybline.api.admin.accounts import parse_role_permissions
from sybline.api.admin.identities import read_identities
from sybline.auth.rabbitmq_hashes import NO_PASSWORD
from sybline.conventions.role_names import per_user_role_name
from sybline.service.call import Call
from sybline.service.context import ApiContext
from sybline.service.credentials import Credentials
from sybline.service.gate import Gate
from sybline.service.validation import check_password, check_queue_name, check_role_name, check_user_name, invalid
from sybline.state_machine.accounts.roles import has_mailbox_patterns
from sybline.state_machine.commands import (
    ApplyUser,
    DeleteOwnedQueue,
    Owner,
    PasswordHash,
    Permission,
    ReleaseUser,
    SetQueueOwner,
)
from sybline.state_machine.owners.owned import APPLY_USER_NEEDS
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.privileges import ACT_AS_ROOT
from sybline.v1 import accounts_pb2, queues_pb2


class OwnerMethods:
    """The handlers for controller-owned queues and users."""

    def __init__(self, api_context: ApiContext, gate: Gate, credentials: Credentials) -> None:
        self._api_context = api_context
        self._machine = api_context.machine
        self._gate = gate
        self._credentials = credentials

    async def set_queue_owner(self, call: Call, request: queues_pb2.SetQueueOwnerRequest) -> bytes:
        """Set or remove the owner of a queue by compare-and-set (M-1)."""
        check_queue_name(request.name, field="name")
        if not request.HasField("owner"):
            raise invalid("owner", "owner is required; to remove the owner, send an empty name")
        _check_printable_ascii(request.expected_owner, field="expected_owner")
        command = SetQueueOwner(call.caller, request.name, read_owner(request.owner), request.expected_owner)
        await self._gate.authorize(call, Action.CREATE_QUEUE, (request.name,))
        await self._gate.execute(call, command)
        return b""

    async def delete_owned_queue(self, call: Call, request: queues_pb2.DeleteOwnedQueueRequest) -> bytes:
        """Delete a queue and its dead letters if its owner is `expected_owner`, optionally only if empty (M-2)."""
        check_queue_name(request.name, field="name")
        _check_printable_ascii(request.expected_owner, field="expected_owner", is_required=True)
        command = DeleteOwnedQueue(call.caller, request.name, request.expected_owner, request.if_empty)
        await self._gate.authorize(call, Action.DELETE_QUEUE, (request.name,))
        await self._gate.execute(call, command)
        return b""

    async def apply_user(self, call: Call, request: accounts_pb2.ApplyUserRequest) -> bytes:
        """Create or change a user, its roles and its password in one step (M-3, M-4)."""
        _check_apply_user_request(request)
        owner, raw = read_owner(request.owner), ""
        identities = read_identities(self._api_context, request.identities)
        unset = NO_PASSWORD if identities else None
        permissions: tuple[Permission, ...] = ()
        if request.rights:
            raw, document = parse_role_permissions(per_user_role_name(request.username), request.rights)
            permissions = document.permissions
        for action in APPLY_USER_NEEDS:
            await self._gate.authorize(call, action)
        await self._gate.catch_up(call)
        command = ApplyUser(
            call.caller,
            request.username,
            owner,
            request.expected_owner,
            tuple(dict.fromkeys(request.roles)),
            raw,
            permissions,
            await self._hash_password(call, request.username, request.password) if request.password else unset,
            request.password_version,
            request.grace_ms,
            identities,
            has_mailbox_patterns(permissions),
        )
        await self._gate.execute(call, command)
        return b""

    async def _hash_password(self, call: Call, username: str, password: str) -> PasswordHash:
        """Return the password hash.

        An unchanged password keeps its stored hash, so that it does not count as a rotation.
        """
        credential = self._credentials.credential_of(username)
        # The command is rejected for a ROOT user, and the time that a comparison takes must not reveal its password.
        is_root = self._machine().vhost(call.caller.vhost).may(username, ACT_AS_ROOT)
        if credential is None or is_root or credential.password.is_imported:  # No login renews an owned user's hash.
            return await self._credentials.hash(call, password)
        if await self._credentials.is_current_password(call, password, credential):
            return credential.password
        return await self._credentials.hash(call, password)

    async def release_user(self, call: Call, request: accounts_pb2.ReleaseUserRequest) -> bytes:
        """Remove a user's owner, or delete the user, provided that the owner is `expected_owner` (M-5)."""
        check_user_name(request.username)
        _check_printable_ascii(request.expected_owner, field="expected_owner", is_required=True)
        command = ReleaseUser(call.caller, request.username, request.expected_owner, request.delete)
        await self._gate.authorize(call, Action.DELETE_USER)
        await self._gate.execute(call, command)
        return b""


def _check_apply_user_request(request: accounts_pb2.ApplyUserRequest) -> None:
    check_user_name(request.username)
    _check_printable_ascii(request.owner.name, field="owner.name", is_required=True)
    _check_printable_ascii(request.expected_owner, field="expected_owner")
    _check_printable_ascii(request.password_version, field="password_version")
    for role in request.roles:
        check_role_name(role, field="roles")
    if request.password or (request.password_version and not request.identities):
        check_password(request.password, what="password", field="password")
    if request.grace_ms > limits.PASSWORD_GRACE_MS_MAX:
        raise invalid("grace_ms", "grace_ms {} exceeds the limit of {}", request.grace_ms, limits.PASSWORD_GRACE_MS_MAX)


def read_owner(owner: accounts_pb2.Owner) -> Owner:
    """Validate the owner in a request."""
    _check_printable_ascii(owner.name, field="owner.name", is_required=bool(owner.data))
    _check_printable_ascii(owner.data, field="owner.data")
    return Owner(owner.name, owner.data)


def _check_printable_ascii(text: str, *, field: str, is_required: bool = False) -> None:
    if is_required and not text:
        raise invalid(field, f"{field} is required")
    if len(text) > limits.OWNER_CHARACTERS_MAX or not (text.isascii() and text.isprintable()):
        most = limits.OWNER_CHARACTERS_MAX
        raise invalid(field, f"{field} must be up to {{}} printable ASCII characters: {{}}", most, text)
