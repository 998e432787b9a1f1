"""Connections and users. As with sessions, only a user with the permission ListAccounts sees those of others."""

from functools import partial
from typing import Final

from starlette.responses import Response

from sybline.addresses import host_and_port
from sybline.management.context import Json, ManagementRequest
from sybline.management.errors import not_found
from sybline.management.nodes import list_node_names, node_of
from sybline.management.responses import respond, respond_with_list
from sybline.state_machine.actions import Action

_PROTOCOLS: Final = {"amqp": "AMQP 0-9-1"}


# --- connections ---
def find_connections(request: ManagementRequest) -> list[bytes]:
    """Return the sessions of the connections that the user may see."""
    machine = request.machine
    return machine.connections("" if request.names.permits(request.user, Action.LIST_ACCOUNTS) else request.user)


async def list_connections(request: ManagementRequest) -> Response:
    """List the connections of all members."""
    await request.catch_up()
    nodes = list_node_names(request)
    show, name_of = partial(_show_connection, request, nodes), partial(_name_connection, request, nodes)
    return await respond_with_list(request, find_connections(request), show, name_of)


async def get_connection(request: ManagementRequest) -> Response:
    """Return the connection with a name."""
    await request.catch_up()
    name, nodes = request.path["connection"], list_node_names(request)
    found = await request.select(find_connections(request), lambda each: _name_connection(request, nodes, each) == name)
    if not found or (shown := _show_connection(request, nodes, found[0])) is None:
        raise not_found("connection", name)
    return respond(request, shown)


def _name_connection(request: ManagementRequest, nodes: dict[int, str], session: bytes) -> str:
    connection = request.machine.connection_of(session)
    return "" if connection is None else f"{connection.info.address} -> {node_of(nodes, connection.info.member)}"


def _show_connection(request: ManagementRequest, nodes: dict[int, str], session: bytes) -> Json | None:
    if (connection := request.machine.connection_of(session)) is None:
        return None
    info = connection.info
    host, port = host_and_port(info.address)
    return {
        "name": _name_connection(request, nodes, session),
        "vhost": request.vhost,
        "user": connection.user,
        "node": node_of(nodes, info.member),
        "type": "network",
        "protocol": _PROTOCOLS.get(info.protocol, info.protocol),
        "state": "running" if request.log.shortage() is None else "blocking",
        "peer_host": host,
        "peer_port": port,
        "user_provided_name": info.client,
    }


# --- users ---
async def who_am_i(request: ManagementRequest) -> Response:
    """Return the caller."""
    await request.catch_up()
    return respond(request, {"name": request.user, "tags": _find_tags(request, request.user)})


async def list_users(request: ManagementRequest) -> Response:
    """List the users, without their password hashes."""
    await request.catch_up()
    await request.admit(Action.LIST_ACCOUNTS)
    return await respond_with_list(request, request.machine.user_names(), partial(_show_user, request), str)


async def get_user(request: ManagementRequest) -> Response:
    """Return one user."""
    await request.catch_up()
    await request.admit(Action.LIST_ACCOUNTS)
    if (shown := _show_user(request, request.path["user"])) is None:
        raise not_found("user", request.path["user"])
    return respond(request, shown)


def _show_user(request: ManagementRequest, name: str) -> Json | None:
    return None if request.names.roles_of(name) is None else {"name": name, "tags": _find_tags(request, name)}


def _find_tags(request: ManagementRequest, user: str) -> list[str]:
    """Return the tag that describes what a user's roles allow here. Every user may use this API."""
    if not request.names.permits(user, Action.MANAGE_CLUSTER):
        return ["management"]
    return ["administrator" if request.names.permits(user, Action.CREATE_USER) else "monitoring"]
