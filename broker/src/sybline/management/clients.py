"""Connections and consumers. As with sessions, seeing those of others needs ListAccounts or the tag `monitoring`."""

from functools import partial
from typing import Final

from starlette.responses import Response

from sybline.addresses import host_and_port
from sybline.delivery.consumer_reports import ConsumerInfo
from sybline.management.context import Json, ManagementRequest, collect
from sybline.management.errors import not_found
from sybline.management.nodes import list_node_names, node_of
from sybline.management.queues import list_queue_names
from sybline.management.responses import respond, respond_to_change, respond_with_list
from sybline.state_machine.actions import Action
from sybline.state_machine.commands import EndSessions

_PROTOCOLS: Final = {"amqp": "AMQP 0-9-1"}


def _sees_others(request: ManagementRequest) -> bool:
    return request.names.permits(request.user, Action.LIST_ACCOUNTS) or request.names.is_monitor(request.user)


# --- connections ---
async def find_connections(request: ManagementRequest) -> list[bytes]:
    """Catch up, and return the sessions of the connections that the user may see, and that the path selects."""
    numbers = {each.call.caller.vhost for each in await request.list_scopes()}

    def is_wanted(session: bytes) -> bool:
        found = request.machine.connection_of(session)
        return found is not None and found.vhost in numbers and found.user == request.path.get("user", found.user)

    return await request.select(request.machine.connections("" if _sees_others(request) else request.user), is_wanted)


async def list_connections(request: ManagementRequest) -> Response:
    """List the connections of all members."""
    nodes = list_node_names(request)
    show, name_of = partial(show_connection, request, nodes), partial(_name_connection, request, nodes)
    return await respond_with_list(request, await find_connections(request), show, name_of)


async def _find_named(request: ManagementRequest) -> tuple[bytes, Json]:
    sessions, name, nodes = await find_connections(request), request.path["connection"], list_node_names(request)
    found = await request.select(sessions, lambda each: _name_connection(request, nodes, each) == name)
    if not found or (shown := show_connection(request, nodes, found[0])) is None:
        raise not_found("connection", name)
    return found[0], shown


async def get_connection(request: ManagementRequest) -> Response:
    """Return the connection with a name."""
    return respond(request, (await _find_named(request))[1])


async def close_connection(request: ManagementRequest) -> Response:
    """End the session of a connection, which makes its member close it."""
    session, shown = await _find_named(request)
    await request.gate.execute(request.call, EndSessions(request.call.caller, shown["user"], session))
    return respond_to_change()


async def close_connections_of_user(request: ManagementRequest) -> Response:
    """Close the connections of a user. Its other sessions stay."""
    user = request.path["user"]
    if user != request.user:
        await request.admit(Action.DELETE_USER)
    await request.catch_up()
    for session in request.machine.connections(user):
        await request.gate.execute(request.new_call(), EndSessions(request.call.caller, user, session))
    return respond_to_change()


def _name_connection(request: ManagementRequest, nodes: dict[int, str], session: bytes) -> str:
    connection = request.machine.connection_of(session)
    return "" if connection is None else f"{connection.info.address} -> {node_of(nodes, connection.info.member)}"


def show_connection(request: ManagementRequest, nodes: dict[int, str], session: bytes) -> Json | None:
    """Return a connection, or None if it has closed."""
    if (connection := request.machine.connection_of(session)) is None:
        return None
    info = connection.info
    host, port = host_and_port(info.address)
    return {
        "name": _name_connection(request, nodes, session),
        "vhost": request.parts.vhost_name(connection.vhost),
        "user": connection.user,
        "node": node_of(nodes, info.member),
        "type": "network",
        "protocol": _PROTOCOLS.get(info.protocol, info.protocol),
        "state": "running" if request.log.shortage() is None else "blocking",
        "peer_host": host,
        "peer_port": port,
        "user_provided_name": info.client,
    }


# --- consumers ---
async def list_consumers(request: ManagementRequest) -> Response:
    """List the consumers that do not poll. Those of other members are as of their last report."""
    queues = await collect(await request.list_scopes(), list_queue_names)
    directory, nodes, sees_others = request.context.services.directory, list_node_names(request), _sees_others(request)
    count, local = await directory.count_all_streams(request.call), directory.group_streams()
    found: list[tuple[ManagementRequest, str, ConsumerInfo]] = []
    async for batch in request.context.batches(queues):
        for scope, name in batch:
            own = local.get(key := scope.call.caller.key(name), [])
            others = await directory.list_other_streams(request.new_call(), key) if count(key) > len(own) else []
            found += [(scope, name, each) for each in (*own, *others)]

    def show(scope: ManagementRequest, queue: str, info: ConsumerInfo) -> Json:
        details: Json = {"node": node_of(nodes, info.member)}
        if sees_others or info.user == request.user:
            host, port = host_and_port(info.address)
            details |= {"user": info.user, "peer_host": host, "peer_port": port}
            if connection := _name_connection(request, nodes, info.consumer):
                details["connection_name"] = connection
        active = request.machine.active_consumer(info.queue)
        return {
            "queue": {"name": queue, "vhost": scope.vhost},
            "prefetch_count": info.prefetch,
            "active": active in (None, info.consumer),
            "channel_details": details,
        }

    return await respond_with_list(request, found, lambda each: show(*each))
