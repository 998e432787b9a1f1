"""The user routes. A user with the role ROOT is shown with the tag `administrator`. Hashes are never shown."""

from functools import partial
from typing import Final

import msgspec
from starlette.responses import Response

from sybline.auth.rabbitmq_hashes import NO_PASSWORD, read_exported_hash
from sybline.management.bodies import Tags, read_body, read_tags
from sybline.management.context import Json, ManagementRequest
from sybline.management.errors import ManagementError, not_found
from sybline.management.responses import respond, respond_to_change, respond_with_list
from sybline.service.credentials import Credentials
from sybline.service.error_mapping import forbidden
from sybline.service.errors import TrustedText, escape
from sybline.service.validation import check_metadata_size, check_password, check_user_name
from sybline.state_machine import commands
from sybline.state_machine.accounts.admin import SET_PASSWORD_NEEDS
from sybline.state_machine.accounts.roles import ROOT
from sybline.state_machine.permissions.actions import ADMINISTRATOR, Action
from sybline.state_machine.permissions.privileges import ACT_AS_ROOT

# Tools require a hash, and some send it back. An empty one would then remove the password, so this stands in for it.
_HIDDEN_HASH: Final = "aGlkZGVu"


class UserBody(msgspec.Struct, kw_only=True):
    """The body of a PUT. Without `password` and `password_hash`, an existing user keeps its password."""

    tags: Tags
    password: str | None = None
    password_hash: str | None = None
    hashing_algorithm: str | None = None

    def __post_init__(self) -> None:
        if self.password_hash == _HIDDEN_HASH:
            self.password_hash = None

    def check(self, name: str) -> commands.PasswordHash | None:
        """Validate the user name and this body, and return the parsed `password_hash`, if one was given."""
        check_user_name(name)
        check_metadata_size(read_tags(self.tags), what="tags", field="tags")
        if self.password and self.password_hash:
            raise ManagementError(400, "user {} has both a password and a password_hash", name)
        if self.password:
            check_password(self.password, what="password", field="password")
        try:
            return read_exported_hash(self.password_hash, self.hashing_algorithm or "") if self.password_hash else None
        except ValueError as error:
            raise ManagementError(400, "user {}: {}", name, TrustedText(escape(str(error)))) from error


class _BulkDeleteBody(msgspec.Struct):
    users: list[str]


# --- reading ---
def user_to_json(request: ManagementRequest, name: str) -> Json | None:
    """Return a user, or None if it does not exist."""
    if (user := request.names.user(name)) is None:
        return None
    if request.names.may(name, ACT_AS_ROOT):
        return {"name": name, "tags": user.tags if ADMINISTRATOR in user.tags else (ADMINISTRATOR, *user.tags)}
    return {"name": name, "tags": [each for each in user.tags if each != ADMINISTRATOR or user.has_active_tags]}


def export_user(request: ManagementRequest, name: str) -> Json | None:
    """Like `user_to_json`, but omit tags that release 0.4.0 stored without enforcing them.

    Importing such tags would grant privileges that the user does not have now.
    """
    shown, user = user_to_json(request, name), request.names.user(name)
    if shown is None or user is None:
        return shown
    return shown | {"tags": [each for each in shown["tags"] if each == ADMINISTRATOR or each not in user.inactive_tags]}


def _user_with_placeholder_hash(request: ManagementRequest, name: str) -> Json | None:
    shown, credential = user_to_json(request, name), request.machine.credential(name)
    if shown is None or credential is None:
        return None
    return shown | {"password_hash": "" if credential.password == NO_PASSWORD else _HIDDEN_HASH}


async def who_am_i(request: ManagementRequest) -> Response:
    """Return the name and tags of the authenticated user."""
    await request.catch_up()
    return respond(request, (user_to_json(request, request.user) or {}) | {"name": request.call.caller.account})


async def get_user(request: ManagementRequest) -> Response:
    """Return one user."""
    await request.catch_up()
    await request.authorize(Action.LIST_ACCOUNTS)
    if (shown := _user_with_placeholder_hash(request, name := request.path["user"])) is None:
        raise not_found("user", name)
    return respond(request, shown)


async def list_users(request: ManagementRequest) -> Response:
    """List the users."""
    await request.catch_up()
    await request.authorize(Action.LIST_ACCOUNTS)
    return await respond_with_list(
        request, request.machine.user_names(), partial(_user_with_placeholder_hash, request), str
    )


async def list_users_without_permissions(request: ManagementRequest) -> Response:
    """List the users that have no permissions in any virtual host."""
    await request.catch_up()
    await request.authorize(Action.LIST_ACCOUNTS)
    names = await request.filter_in_batches(
        request.machine.user_names(), lambda name: (user := request.names.user(name)) and not user.vhosts
    )
    return await respond_with_list(request, names, partial(_user_with_placeholder_hash, request), str)


# --- changes ---
async def set_user(request: ManagementRequest, name: str, body: UserBody) -> bool:
    """Create or change a user, and return whether it is new. The request is in the default virtual host."""
    imported, tags, call = body.check(name), read_tags(body.tags), request.call
    for action in SET_PASSWORD_NEEDS:
        await request.authorize(action)
    await request.catch_up()
    loses_root = _check_root_role(request, name, tags)
    user, accounts = request.names.user(name), request.accounts
    password = await _find_new_password(request, name, body, imported)
    if user is None and password is not None:
        await accounts.create_user(call, commands.CreateUser(call.caller, name, password))
    if loses_root:
        await accounts.unassign_role(call, name, ROOT)
    if user is None or tags != user.tags or not user.has_active_tags:
        await accounts.set_tags(call, name, tags)
    if user is not None and password is not None:  # Last, because it may end the caller's own session.
        # Nobody can tell whether a hash with another salt is of the same password (U-7).
        await accounts.set_password(call, name, password, keeps_sessions=imported is not None)
    return user is None


def _check_root_role(request: ManagementRequest, name: str, tags: tuple[str, ...]) -> bool:
    """Check the change, and return whether the user loses ROOT. The tag `administrator` keeps but never grants it."""
    was_root = request.names.may(name, ACT_AS_ROOT)
    # Apply would reject only a later step. Besides, comparing passwords would let the caller guess that of ROOT.
    if was_root and not request.may(ACT_AS_ROOT):
        raise forbidden(Action.ASSIGN_ROLE, ROOT)
    if (
        name == request.user
        and ADMINISTRATOR not in tags
        and (was_root or request.machine.has_tag(name, ADMINISTRATOR))
    ):
        raise ManagementError(400, "user {} cannot remove its own administrator tag; ask another administrator", name)
    return was_root and ADMINISTRATOR not in tags


async def _find_new_password(
    request: ManagementRequest, name: str, body: UserBody, imported: commands.PasswordHash | None
) -> commands.PasswordHash | None:
    """Return the hash to store, or None if the password is unchanged, so that a repeated PUT closes no connections."""
    credentials, call = Credentials(request.api_context), request.call
    current = credentials.credential_of(name)
    if current is not None and body.password is None and body.password_hash is None:
        return None
    if name == request.user and call.token() is not None:  # A stolen session must not take over the account.
        raise ManagementError(401, "to change your own password, authenticate with the current password, not a token")
    if not body.password:
        wanted = imported or NO_PASSWORD
        return None if current is not None and current.password == wanted else wanted
    if current is not None and await credentials.is_current_password(call, body.password, current):
        return None
    return await credentials.hash(call, body.password)


async def put_user(request: ManagementRequest) -> Response:
    """Create or change a user."""
    body = await read_body(request, UserBody)
    return respond_to_change(is_created=await set_user(request, request.path["user"], body))


async def delete_user(request: ManagementRequest) -> Response:
    """Delete a user, and close its connections."""
    if not await _delete_existing_users(request, [request.path["user"]]):
        raise not_found("user", request.path["user"])
    return respond_to_change()


async def delete_users(request: ManagementRequest) -> Response:
    """Delete several users, skipping those that do not exist."""
    await _delete_existing_users(request, (await read_body(request, _BulkDeleteBody)).users)
    return respond_to_change()


async def _delete_existing_users(request: ManagementRequest, names: list[str]) -> int:
    await request.authorize(Action.DELETE_USER)
    await request.catch_up()
    found = await request.filter_in_batches(dict.fromkeys(names), lambda name: request.names.user(name))
    for name in found:
        await request.accounts.delete_user(request.new_call(), name)
    await request.permissions.delete_unused_roles(request.call)
    return len(found)
