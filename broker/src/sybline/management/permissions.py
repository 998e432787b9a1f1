"""A user's three expressions in a virtual host, which are a role that keeps them. Other roles are left alone."""

from collections.abc import Iterator, Sequence
from typing import Final

import msgspec
import structlog
from starlette.responses import Response

from sybline.auth.rabbitmq_permissions import SHARED_ROLE_PREFIX, Expressions, SharedRole, build_shared_role
from sybline.auth.role_documents import write_role_document
from sybline.management.bodies import read_body
from sybline.management.context import Json, ManagementRequest
from sybline.management.errors import ManagementError, not_found
from sybline.management.responses import respond, respond_to_change, respond_with_list
from sybline.service.error_mapping import rejection_error
from sybline.service.errors import Word
from sybline.service.validation import check_role_document
from sybline.state_machine.accounts.roles import has_names
from sybline.state_machine.actions import Action
from sybline.state_machine.commands import AssignRole, DeleteRole, ReplaceRole, UnassignRole
from sybline.state_machine.names import DEFAULT_VHOST
from sybline.state_machine.replies import Reason, Rejected

log = structlog.get_logger(__name__)

_EXPRESSION_CHARACTERS_MAX: Final = 1_000
_ASSIGN_ATTEMPTS: Final = 3


class PermissionsBody(msgspec.Struct, kw_only=True):
    """The body of a PUT."""

    configure: str
    write: str
    read: str

    @property
    def expressions(self) -> Expressions:
        return Expressions(self.configure, self.write, self.read)

    def translate(self, user: str) -> SharedRole:
        """Return the role with these expressions."""
        if max(map(len, self.expressions)) > _EXPRESSION_CHARACTERS_MAX:
            raise ManagementError(400, "an expression exceeds the limit of {} characters", _EXPRESSION_CHARACTERS_MAX)
        try:
            return build_shared_role(self.expressions)
        except ValueError as error:
            raise ManagementError(400, "permissions of user {}: {}", user, Word(error)) from error


def _list_expressions(request: ManagementRequest) -> dict[str, Expressions]:
    return {each.name: Expressions(*each.expressions) for each in request.machine.roles() if each.expressions}


def _find_roles(request: ManagementRequest, user: str) -> list[str]:
    """Return the roles of a user in the request's virtual host that have expressions."""
    translated = _list_expressions(request)
    return [each for each in request.names.roles_of(user) or () if each in translated]


# --- reading ---
def iterate_permissions(
    request: ManagementRequest, scopes: Sequence[ManagementRequest], users: Sequence[str]
) -> Iterator[Json]:
    """Yield the permissions of some users in some virtual hosts. The state may change in between."""
    translated, names = _list_expressions(request), {each.call.caller.vhost: each.vhost for each in scopes}
    for user in users:
        found = request.names.user(user)
        for number in filter(names.__contains__, () if found is None else found.vhosts):
            roles = filter(translated.__contains__, request.machine.vhost(number).roles_of(user) or ())
            if (role := next(roles, None)) is not None:
                yield {"user": user, "vhost": names[number], **translated[role]._asdict()}


async def _find_permissions(request: ManagementRequest) -> list[Json]:
    await request.admit(Action.LIST_ACCOUNTS)
    scopes, user = await request.list_scopes(), request.path.get("user")
    if user is not None and request.names.roles_of(user) is None:
        raise not_found("user", user)
    users = request.machine.user_names() if user is None else [user]
    return await request.select(iterate_permissions(request, scopes, users), bool)


async def list_permissions(request: ManagementRequest) -> Response:
    """List all permissions, or those of the user or the virtual host in the path."""
    return await respond_with_list(request, await _find_permissions(request), dict)


async def get_permissions(request: ManagementRequest) -> Response:
    """Return the permissions of a user in a virtual host."""
    if not (found := await _find_permissions(request)):
        raise not_found("permissions in this virtual host for user", request.path["user"])
    return respond(request, found[0])


# --- changes ---
async def set_permissions(request: ManagementRequest, user: str, body: PermissionsBody) -> bool:
    """Replace the permissions of a user in the request's virtual host, and return whether it had none."""
    for action in (Action.CREATE_ROLE, Action.ASSIGN_ROLE):
        await request.admit(action)
    role = body.translate(user)
    async with request.context.changing_roles:
        await request.catch_up()
        if request.names.roles_of(user) is None:
            raise ManagementError(400, "no user {}", user)
        earlier = _find_roles(request, user)
        if replaced := [each for each in earlier if each != role.name]:
            await request.admit(Action.UNASSIGN_ROLE)
        await _assign(request, user, role, body.expressions)  # First, so that running clients are never denied.
        await _unassign(request, user, replaced)
    if replaced:
        await delete_unused_roles(request)
    for note in role.notes:
        log.warning("permissions_narrowed", username=user, vhost=request.vhost, role=role.name, how=note)
    return not earlier


async def _assign(request: ManagementRequest, user: str, role: SharedRole, expressions: Expressions) -> None:
    call, raw = request.call, write_role_document(role.name, role.permissions)
    check_role_document(raw)
    command = ReplaceRole(call.caller, role.name, raw, role.permissions, has_names(role.permissions), (*expressions,))
    for left in reversed(range(_ASSIGN_ATTEMPTS)):  # Another member may delete the role as unused in between.
        await request.gate.execute(call, command)
        reply = await request.gate.propose(call, AssignRole(call.caller, user, role.name))
        if not isinstance(reply, Rejected):
            return
        if reply.reason is not Reason.ROLE_NOT_FOUND or not left:
            raise rejection_error(reply)


async def _unassign(request: ManagementRequest, user: str, roles: Sequence[str]) -> None:
    for role in roles:
        reply = await request.gate.propose(request.call, UnassignRole(request.call.caller, user, role))
        if isinstance(reply, Rejected) and reply.reason not in (Reason.ROLE_NOT_ASSIGNED, Reason.ROLE_NOT_FOUND):
            raise rejection_error(reply)


async def delete_unused_roles(request: ManagementRequest) -> None:
    """Delete the roles that this API has made and nobody has, if the user may. Otherwise they would reach the limit."""
    caller = request.call.caller.in_vhost(DEFAULT_VHOST)
    if request.machine.authorise(caller, Action.DELETE_ROLE, ()) is not None:
        return
    async with request.context.changing_roles:
        for role in list(request.machine.roles()):
            if role.expressions and not role.users and role.name.startswith(SHARED_ROLE_PREFIX):
                # It is rejected if another member has just assigned or deleted the role.
                await request.gate.propose(request.new_call(), DeleteRole(caller, role.name))


async def put_permissions(request: ManagementRequest) -> Response:
    """Set the permissions of a user in a virtual host. As in RabbitMQ, it is 400 if either does not exist."""
    body = await read_body(request, PermissionsBody)
    await request.admit(Action.ASSIGN_ROLE)
    await request.catch_up()
    if request.parts.find_vhost(vhost := request.path["name"]) is None:
        raise ManagementError(400, "no virtual host {}", vhost)
    return respond_to_change(is_created=await set_permissions(await request.enter(vhost), request.path["user"], body))


async def delete_permissions(request: ManagementRequest) -> Response:
    """Remove the permissions of a user in a virtual host."""
    user = request.path["user"]
    await request.admit(Action.UNASSIGN_ROLE)
    if not (roles := _find_roles(request, user)):
        raise not_found("permissions in this virtual host for user", user)
    await _unassign(request, user, roles)
    await delete_unused_roles(request)
    return respond_to_change()
