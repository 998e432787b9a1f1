"""The connection and consumer routes. Seeing other users' clients needs ListAccounts or the tag `monitoring`."""

from functools import partial
from typing import Final

from starlette.responses import Response

from sybline.addresses import host_and_port
from sybline.delivery.consumer_reports import ConsumeOptions, ConsumerInfo
from sybline.management.context import Json, ManagementRequest, collect_from_vhosts
from sybline.management.errors import not_found
from sybline.management.nodes import list_node_names, node_name_of
from sybline.management.queues import list_queue_names
from sybline.management.responses import respond, respond_to_change, respond_with_list
from sybline.service.activity import ConnectionChannels
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.privileges import SEE_CLIENTS
from sybline.state_machine.vhosts.names import account_of

_PROTOCOLS: Final = {"amqp": "AMQP 0-9-1"}
_UNREPORTED: Final = ConnectionChannels(0, [])


# --- connections ---
async def find_connections(request: ManagementRequest) -> list[bytes]:
    """After a read barrier, return the connection sessions that match the URL path and that the user may see."""
    numbers = {each.call.caller.vhost for each in await request.list_vhost_scopes(are_monitored=True)}

    def is_wanted(session: bytes) -> bool:
        found = request.machine.connection_of(session)
        return found is not None and found.vhost in numbers and found.user == request.path.get("user", found.user)

    return await request.filter_in_batches(
        request.machine.connections("" if request.may(SEE_CLIENTS) else request.user), is_wanted
    )


async def list_connections(request: ManagementRequest) -> Response:
    """List the connections of all members."""
    sessions, nodes = await find_connections(request), list_node_names(request)
    reported = await request.context.services.activity.find_channels(request.new_call(), sessions)

    def show(session: bytes) -> Json | None:
        shown = connection_to_json(request, nodes, session)
        return shown and shown | _connection_report_to_json(reported.get(session, _UNREPORTED))

    return await respond_with_list(request, sessions, show, partial(_connection_name, request, nodes))


def _connection_report_to_json(report: ConnectionChannels) -> Json:
    client = report.client
    return {"channels": report.total, "connected_at": client.connected_ms, "client_properties": client.properties}


async def _find_connection_in_path(request: ManagementRequest) -> tuple[bytes, Json]:
    sessions, name, nodes = await find_connections(request), request.path["connection"], list_node_names(request)
    found = await request.filter_in_batches(sessions, lambda each: _connection_name(request, nodes, each) == name)
    if not found or (shown := connection_to_json(request, nodes, found[0])) is None:
        raise not_found("connection", name)
    return found[0], shown


async def get_connection(request: ManagementRequest) -> Response:
    """Return the connection named in the URL path."""
    session, shown = await _find_connection_in_path(request)
    reported = await request.context.services.activity.find_channels(request.new_call(), [session])
    return respond(request, shown | _connection_report_to_json(reported.get(session, _UNREPORTED)))


async def close_connection(request: ManagementRequest) -> Response:
    """End the session of a connection, which makes its member close it."""
    session, shown = await _find_connection_in_path(request)
    await request.accounts.end_sessions(request.call, shown["user"], session, _read_reason(request))
    return respond_to_change()


async def close_connections_of_user(request: ManagementRequest) -> Response:
    """Close the connections of a user. Its other sessions stay."""
    user = request.path["user"]
    if user != request.call.caller.account:
        await request.authorize(Action.DELETE_USER)
    await request.catch_up()
    for session in request.machine.connections(user):
        await request.accounts.end_sessions(request.new_call(), user, session, _read_reason(request))
    return respond_to_change()


def _read_reason(request: ManagementRequest) -> str:
    """Return the header `X-Reason`. Clients send UTF-8, which Starlette has decoded as Latin-1."""
    return request.http.headers.get("x-reason", "").encode("latin-1").decode(errors="replace")


def _connection_name(request: ManagementRequest, nodes: dict[int, str], session: bytes) -> str:
    connection = request.machine.connection_of(session)
    return "" if connection is None else _format_endpoints(nodes, connection.info.address, connection.info.member)


def _format_endpoints(nodes: dict[int, str], address: str, member: int) -> str:
    return f"{address} -> {node_name_of(nodes, member)}"


def connection_to_json(request: ManagementRequest, nodes: dict[int, str], session: bytes) -> Json | None:
    """Return a connection in RabbitMQ's JSON format, or None if it has closed."""
    if (connection := request.machine.connection_of(session)) is None:
        return None
    info = connection.info
    host, port = host_and_port(info.address)
    return {
        "name": _connection_name(request, nodes, session),
        "vhost": request.api_context.vhost_name(connection.vhost),
        "user": connection.user,
        "node": node_name_of(nodes, info.member),
        "type": "network",
        "protocol": _PROTOCOLS.get(info.protocol, info.protocol),
        "state": "running" if request.log.resource_alarm() is None else "blocking",
        "peer_host": host,
        "peer_port": port,
        "user_provided_name": info.client,
    }


# --- consumers ---
async def list_consumers(request: ManagementRequest) -> Response:
    """List the push consumers. Those on other members reflect their member's last report."""
    queues = await collect_from_vhosts(await request.list_vhost_scopes(are_monitored=True), list_queue_names)
    directory, nodes, sees_others = (
        request.context.services.directory,
        list_node_names(request),
        request.may(SEE_CLIENTS),
    )
    count, local = await directory.count_all_push_consumers(request.call), directory.local_push_consumers_by_queue()
    found: list[tuple[ManagementRequest, str, ConsumerInfo]] = []
    async for batch in request.context.batches(queues):
        for scope, name in batch:
            own = local.get(key := scope.call.caller.queue_key(name), [])
            others = (
                await directory.list_remote_push_consumers(request.new_call(), key) if count(key) > len(own) else []
            )
            found += [(scope, name, each) for each in (*own, *others)]

    def show(scope: ManagementRequest, queue: str, info: ConsumerInfo) -> Json:
        is_visible = sees_others or account_of(info.user) == request.call.caller.account
        options = info.options or ConsumeOptions(info.consumer.hex())
        return {
            "queue": {"name": queue, "vhost": scope.vhost},
            "consumer_tag": options.tag if is_visible else "",  # Clients put host names into their tags.
            "ack_required": not options.no_ack,
            "exclusive": options.is_exclusive,
            "arguments": options.arguments,
            "consumer_timeout": info.timeout_ms or options.ack_timeout_ms,
            "prefetch_count": info.prefetch,
            "active": request.machine.active_consumer(info.queue) in (None, info.consumer),
            "channel_details": _consumer_channel_to_json(nodes, info, is_visible=is_visible),
        }

    return await respond_with_list(request, found, lambda each: show(*each))


def _consumer_channel_to_json(nodes: dict[int, str], info: ConsumerInfo, *, is_visible: bool) -> Json:
    """Return a consumer's `channel_details`. Hidden or unknown fields are empty, because clients require them all."""
    host, port = host_and_port(info.address) if is_visible else ("", 0)
    connection = _format_endpoints(nodes, info.address, info.member) if is_visible and info.protocol else ""
    number = info.options.channel if connection and info.options else 0
    return {
        "name": f"{connection} ({number})" if number else "",
        "number": number,
        "connection_name": connection,
        "node": node_name_of(nodes, info.member),
        "user": account_of(info.user) if is_visible else "",
        "peer_host": host,
        "peer_port": port,
    }
