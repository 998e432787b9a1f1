"""The channels of the connections that a user may see, as of their members' last reports."""

from typing import Final

from starlette.responses import Response

from sybline.management.clients import connection_to_json, find_connections
from sybline.management.context import Json, ManagementRequest
from sybline.management.errors import not_found
from sybline.management.nodes import list_node_names
from sybline.management.responses import respond, respond_with_list
from sybline.service.activity import ChannelInfo

_CONNECTIONS_PER_BATCH: Final = 100
_Found = tuple[Json, ChannelInfo]  # A channel, after its connection.


async def list_channels(request: ManagementRequest) -> Response:
    """List all channels, or those of the virtual host or connection in the URL path."""
    return await respond_with_list(
        request, await _find_channels(request, request.path.get("connection")), _channel_to_json, _channel_name
    )


async def get_channel(request: ManagementRequest) -> Response:
    """Return the channel named in the URL path."""
    name = request.path["channel"]
    connection, _, _ = name.rpartition(" (")
    if (
        found := next((each for each in await _find_channels(request, connection) if _channel_name(each) == name), None)
    ) is None:
        raise not_found("channel", name)
    return respond(request, _channel_to_json(found))


async def _find_channels(request: ManagementRequest, connection: str | None) -> list[_Found]:
    """Return the channels of the named connection, or of all connections if it is None."""
    sessions, nodes = await find_connections(request), list_node_names(request)
    found: list[_Found] = []
    is_known = connection is None
    async for batch in request.context.batches(sessions, _CONNECTIONS_PER_BATCH):
        shown = {each: connection_to_json(request, nodes, each) for each in batch}
        wanted = {session: each for session, each in shown.items() if each and connection in (None, each["name"])}
        is_known |= bool(wanted)
        reported = await request.context.services.activity.find_channels(request.new_call(), list(wanted))
        found += [(wanted[session], channel) for session, each in reported.items() for channel in each.listed]
    if not is_known:
        raise not_found("connection", connection or "")
    return found


def _channel_name(found: _Found) -> str:
    return f"{found[0]['name']} ({found[1].number})"


def _channel_to_json(found: _Found) -> Json:
    connection, channel = found
    return {
        "name": _channel_name(found),
        "number": channel.number,
        **{field: connection[field] for field in ("node", "user", "vhost")},
        "connection_details": {field: connection[field] for field in ("name", "peer_host", "peer_port")},
        "state": "running",
        "confirm": channel.mode == "confirm",
        "transactional": channel.mode == "transaction",
        "prefetch_count": channel.prefetch,
        "global_prefetch_count": channel.shared_prefetch,
        "consumer_count": channel.consumers,
        "messages_unacknowledged": channel.unacked,
        "messages_unconfirmed": channel.unconfirmed,
    }
