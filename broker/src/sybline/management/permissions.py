"""The routes for a user's configure, write and read patterns and topic permissions in a virtual host."""

from collections.abc import Callable, Iterator, Sequence
from typing import TypeAlias

import msgspec
import structlog
from starlette.responses import Response

from sybline.management.bodies import read_body
from sybline.management.context import Json, ManagementRequest
from sybline.management.errors import ManagementError, not_found
from sybline.management.responses import respond, respond_to_change, respond_with_list
from sybline.service.errors import CallError
from sybline.service.permissions import HIDDEN_TOPICS
from sybline.state_machine.accounts.listing import ListedUser
from sybline.state_machine.commands import Expressions
from sybline.state_machine.permissions.actions import Action

log = structlog.get_logger(__name__)

_Iterate: TypeAlias = Callable[[ManagementRequest, Sequence[ManagementRequest], Sequence[str]], Iterator[Json]]


class PermissionsBody(msgspec.Struct, kw_only=True):
    """The JSON body of a request that sets a user's permission regexes."""

    configure: str
    write: str
    read: str


class _TopicBody(msgspec.Struct):
    exchange: str
    write: str
    read: str


# --- reading ---
def _iterate_users(
    request: ManagementRequest, scopes: Sequence[ManagementRequest], users: Sequence[str]
) -> Iterator[tuple[ListedUser, str]]:
    """Yield (user, virtual host name) for each of `users` and each of its virtual hosts that is in `scopes`.

    The replicated state may change between items.
    """
    names = {each.call.caller.vhost: each.vhost for each in scopes}
    for user in filter(None, (request.names.user(each) for each in users)):
        for number in filter(names.__contains__, user.vhosts):
            if (found := request.machine.vhost(number).user(user.name)) is not None:
                yield found, names[number]


def iterate_permissions(
    request: ManagementRequest, scopes: Sequence[ManagementRequest], users: Sequence[str]
) -> Iterator[Json]:
    """Yield the users' permission regexes in these virtual hosts.

    If a user has none, but has a role that was generated from regexes, yield that role's source regexes.
    """
    translated = {each.name: Expressions(*each.expressions) for each in request.machine.roles() if each.expressions}
    for user, vhost in _iterate_users(request, scopes, users):
        if expressions := user.permissions.expressions or next(filter(None, map(translated.get, user.roles)), None):
            yield {"user": user.name, "vhost": vhost, **msgspec.structs.asdict(expressions)}


def iterate_topic_permissions(
    request: ManagementRequest, scopes: Sequence[ManagementRequest], users: Sequence[str]
) -> Iterator[Json]:
    """Yield the topic permissions of some users in some virtual hosts."""
    for user, vhost in _iterate_users(request, scopes, users):
        for exchange, each in sorted(user.permissions.topics.items()):
            yield {"user": user.name, "vhost": vhost, "exchange": exchange, "write": each.write, "read": each.read}


async def _find_permissions(request: ManagementRequest, iterate: _Iterate) -> list[Json]:
    await request.authorize(Action.LIST_ACCOUNTS)
    scopes, user = await request.list_vhost_scopes(), request.path.get("user")
    if user is not None and request.names.user(user) is None:
        raise not_found("user", user)
    users = request.machine.user_names() if user is None else [user]
    return await request.filter_in_batches(iterate(request, scopes, users), bool)


async def list_permissions(request: ManagementRequest) -> Response:
    """List all permissions, or those of the user or the virtual host in the path."""
    return await respond_with_list(request, await _find_permissions(request, iterate_permissions), dict)


async def list_topic_permissions(request: ManagementRequest) -> Response:
    """Like `list_permissions`, for topic permissions."""
    return await respond_with_list(request, await _find_permissions(request, iterate_topic_permissions), dict)


async def get_permissions(request: ManagementRequest) -> Response:
    """Return the permissions of a user in a virtual host."""
    if not (found := await _find_permissions(request, iterate_permissions)):
        raise not_found("permissions in this virtual host for user", request.path["user"])
    return respond(request, found[0])


async def _find_topic_permissions_of_user(request: ManagementRequest) -> list[Json]:
    if not (found := await _find_permissions(request, iterate_topic_permissions)):
        raise not_found("topic permissions in this virtual host for user", request.path["user"])
    return found


async def get_topic_permissions(request: ManagementRequest) -> Response:
    """List the topic permissions of a user in a virtual host."""
    return await respond_with_list(request, await _find_topic_permissions_of_user(request), dict)


# --- changes ---
async def _enter_vhost_for_put(request: ManagementRequest) -> ManagementRequest:
    """Return the request scoped to its virtual host. As in RabbitMQ, an unknown virtual host or user is a 400."""
    await request.authorize(Action.ASSIGN_ROLE)
    await request.catch_up()
    if request.api_context.find_vhost(vhost := request.path["name"]) is None:
        raise ManagementError(400, "virtual host {} does not exist", vhost)
    if request.names.user(request.path["user"]) is None:
        raise ManagementError(400, "user {} does not exist", request.path["user"])
    return await request.enter_vhost(vhost)


async def set_permissions(request: ManagementRequest, user: str, body: PermissionsBody) -> bool:
    """Replace the permissions of a user in the request's virtual host, and return whether it had none."""
    expressions = Expressions(body.configure, body.write, body.read)
    try:
        return not await request.permissions.set_permissions(request.call, user, expressions)
    except CallError as error:
        repeated = {"user": user, "vhost": request.vhost, **msgspec.structs.asdict(expressions)}
        if error.reason != HIDDEN_TOPICS or repeated not in iterate_permissions(request, [request], [user]):
            raise
        # A tool repeats its request, which must neither fail nor widen anything.
        log.warning("translated_role_kept", username=user, vhost=request.vhost, why=error.text)
        return False


async def put_permissions(request: ManagementRequest) -> Response:
    """Set the permissions of a user in a virtual host."""
    request = await _enter_vhost_for_put(request)
    body = await read_body(request, PermissionsBody)
    return respond_to_change(is_created=await set_permissions(request, request.path["user"], body))


async def put_topic_permissions(request: ManagementRequest) -> Response:
    """Set a user's topic permissions on an exchange.

    As in RabbitMQ, the status is 201 only for the user's first topic permission in the virtual host.
    """
    request, user = await _enter_vhost_for_put(request), request.path["user"]
    body = await read_body(request, _TopicBody)
    is_created = not any(iterate_topic_permissions(request, [request], [user]))
    await request.permissions.set_topic_permissions(request.call, user, body.exchange, (body.write, body.read))
    return respond_to_change(is_created=is_created)


async def delete_permissions(request: ManagementRequest) -> Response:
    """Remove the permissions of a user in a virtual host."""
    if not await request.permissions.set_permissions(request.call, request.path["user"], None):
        raise not_found("permissions in this virtual host for user", request.path["user"])
    return respond_to_change()


async def delete_topic_permissions(request: ManagementRequest) -> Response:
    """Remove the topic permissions of a user on one exchange, or on all of a virtual host."""
    for each in await _find_topic_permissions_of_user(request):
        if request.path.get("exchange") in (None, each["exchange"]):
            await request.permissions.set_topic_permissions(request.new_call(), each["user"], each["exchange"], None)
    return respond_to_change()
