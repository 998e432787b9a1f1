"""Users. The tag `administrator` is the role ROOT, and no password hash is ever shown."""

import secrets
from functools import partial
from typing import Final

import msgspec
from starlette.responses import Response

from sybline.auth.rabbitmq_hashes import read_exported_hash
from sybline.management.bodies import Tags, read_body, read_tags
from sybline.management.context import Json, ManagementRequest
from sybline.management.errors import ManagementError, not_found
from sybline.management.permissions import delete_unused_roles
from sybline.management.responses import respond, respond_to_change, respond_with_list
from sybline.service.credentials import Credentials
from sybline.service.error_mapping import forbidden
from sybline.service.errors import Word, escape
from sybline.service.validation import check_notes, check_password, check_user_name
from sybline.state_machine import commands
from sybline.state_machine.accounts.admin import SET_PASSWORD_NEEDS
from sybline.state_machine.accounts.roles import ROOT
from sybline.state_machine.actions import Action
from sybline.state_machine.names import DEFAULT_VHOST

_ADMINISTRATOR: Final = "administrator"


class UserBody(msgspec.Struct, kw_only=True):
    """The body of a PUT. Without `password` and `password_hash`, an existing user keeps its password."""

    tags: Tags
    password: str | None = None
    password_hash: str | None = None
    hashing_algorithm: str | None = None

    def check(self, name: str) -> commands.PasswordHash | None:
        """Validate the user, and return its hash if it has one."""
        check_user_name(name)
        check_notes(read_tags(self.tags), what="tags", field="tags")
        if self.password and self.password_hash:
            raise ManagementError(400, "user {} has both a password and a password_hash", name)
        if self.password:
            check_password(self.password, what="password", field="password")
        try:
            return read_exported_hash(self.password_hash, self.hashing_algorithm or "") if self.password_hash else None
        except ValueError as error:
            raise ManagementError(400, "user {}: {}", name, Word(escape(str(error)))) from error


class _BulkBody(msgspec.Struct):
    users: list[str]


# --- reading ---
def _is_root(request: ManagementRequest, name: str) -> bool:
    return ROOT in (request.machine.vhost(DEFAULT_VHOST).roles_of(name) or ())


def show_user(request: ManagementRequest, name: str) -> Json | None:
    """Return a user, or None if it does not exist."""
    if (user := request.names.user(name)) is None:
        return None
    if _is_root(request, name):
        return {"name": name, "tags": user.tags if _ADMINISTRATOR in user.tags else (_ADMINISTRATOR, *user.tags)}
    return {"name": name, "tags": [each for each in user.tags if each != _ADMINISTRATOR]}


async def who_am_i(request: ManagementRequest) -> Response:
    """Return the caller."""
    await request.catch_up()
    return _respond_with_user(request, request.user)


async def get_user(request: ManagementRequest) -> Response:
    """Return one user."""
    await request.catch_up()
    await request.admit(Action.LIST_ACCOUNTS)
    return _respond_with_user(request, request.path["user"])


def _respond_with_user(request: ManagementRequest, name: str) -> Response:
    if (shown := show_user(request, name)) is None:
        raise not_found("user", name)
    return respond(request, shown)


async def list_users(request: ManagementRequest) -> Response:
    """List the users."""
    await request.catch_up()
    await request.admit(Action.LIST_ACCOUNTS)
    return await respond_with_list(request, request.machine.user_names(), partial(show_user, request), str)


async def list_users_without_permissions(request: ManagementRequest) -> Response:
    """List the users that have no role in any virtual host."""
    await request.catch_up()
    await request.admit(Action.LIST_ACCOUNTS)
    names = await request.select(
        request.machine.user_names(), lambda name: (user := request.names.user(name)) and not user.vhosts
    )
    return await respond_with_list(request, names, partial(show_user, request), str)


# --- changes ---
async def set_user(request: ManagementRequest, name: str, body: UserBody) -> bool:
    """Create or change a user, and return whether it is new. The request is in the default virtual host."""
    imported, tags, call = body.check(name), read_tags(body.tags), request.call
    for action in SET_PASSWORD_NEEDS:
        await request.admit(action)
    await request.catch_up()
    if request.machine.version < commands.SetUserTags.since:
        raise ManagementError(400, "users can be written once all members are upgraded")
    is_root, was_root = _ADMINISTRATOR in tags, _is_root(request, name)
    # Apply would reject only a later step. Besides, comparing passwords would let the caller guess that of ROOT.
    if (is_root or was_root) and not _is_root(request, request.user):
        raise forbidden(Action.ASSIGN_ROLE, ROOT)
    is_new = request.names.user(name) is None
    password = await _find_new_password(request, name, body, imported)
    steps: list[commands.AnyCommand] = []
    if is_new and password is not None:
        steps.append(commands.CreateUser(call.caller, name, password))
    if is_root != was_root:
        steps.append((commands.AssignRole if is_root else commands.UnassignRole)(call.caller, name, ROOT))
    if tags != (() if (user := request.names.user(name)) is None else user.tags):
        steps.append(commands.SetUserTags(call.caller, name, tags))
    if not is_new and password is not None:  # Last, because it ends the user's sessions, which may be the caller's.
        steps.append(commands.SetPassword(call.caller, name, password))
    if name == request.user and was_root and not is_root and len(steps) > 1:
        raise ManagementError(400, "user {} cannot remove its own tag administrator; let another one do it", name)
    for step in steps:
        await request.gate.execute(call, step)
    return is_new


async def _find_new_password(
    request: ManagementRequest, name: str, body: UserBody, imported: commands.PasswordHash | None
) -> commands.PasswordHash | None:
    """Return the hash to store, or None if the password stays. Tools repeat a PUT, which must close no connection."""
    credentials, call = Credentials(request.parts), request.call
    current = credentials.of(name)
    if current is not None and body.password is None and body.password_hash is None:
        return None
    if name == request.user and call.token() is not None:  # A stolen session must not take over the account.
        raise ManagementError(401, "to change your own password, send the old one instead of a token")
    if imported is not None:
        return None if current is not None and current.password == imported else imported
    if current is not None and body.password and await credentials.is_current(call, body.password, current):
        return None
    return await credentials.hash(call, body.password or secrets.token_urlsafe())  # Nobody learns a random one.


async def put_user(request: ManagementRequest) -> Response:
    """Create or change a user."""
    body = await read_body(request, UserBody)
    return respond_to_change(is_created=await set_user(request, request.path["user"], body))


async def delete_user(request: ManagementRequest) -> Response:
    """Delete a user, and close its connections."""
    if not await _delete(request, [request.path["user"]]):
        raise not_found("user", request.path["user"])
    return respond_to_change()


async def delete_users(request: ManagementRequest) -> Response:
    """Delete those of some users that exist."""
    await _delete(request, (await read_body(request, _BulkBody)).users)
    return respond_to_change()


async def _delete(request: ManagementRequest, names: list[str]) -> int:
    await request.admit(Action.DELETE_USER)
    await request.catch_up()
    found = await request.select(dict.fromkeys(names), lambda name: request.names.user(name))
    for name in found:
        await request.gate.execute(request.new_call(), commands.DeleteUser(request.call.caller, name))
    await delete_unused_roles(request)
    return len(found)
