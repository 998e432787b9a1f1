"""The portable engine: the server of grpcio, which does HTTP/2 in threads of its own, behind a relay (ADR-0076).

Every gRPC option that matters is set explicitly, because a new version may change a default.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import replace
from functools import partial
from typing import Any, Final
from urllib.parse import unquote

import grpc

from sybline import limits
from sybline.api.engines.client_connection import Port
from sybline.api.engines.interface import PING_STRIKES_MAX, Listener
from sybline.api.engines.port import PortEngine
from sybline.api.engines.private_address import PrivateAddress
from sybline.api.engines.relay import Relay
from sybline.api.statuses import abort_call
from sybline.service.errors import call_error
from sybline.util.memory_room import MemoryRoom

_NOT_RELAYED: Final = call_error("UNAVAILABLE", "the connection is closed", reason="NOT_APPLIED")
# Calls that have arrived but not started. gRPC fails the excess with CANCELLED, as if the client had gone.
_PENDING_CALLS_MAX: Final = limits.CALLS_AT_ONCE_MAX


def build_server_options(listener: Listener) -> dict[str, int]:
    """Return the options of the server."""
    return {
        "grpc.max_receive_message_length": listener.request_bytes_max,
        # A response may hold one oversized body, possibly published through a member with a higher limit.
        "grpc.max_send_message_length": limits.BODY_BYTES_MAX + limits.MESSAGE_OVERHEAD_BYTES,
        "grpc.max_metadata_size": limits.REFUSED_METADATA_BYTES_MAX,
        "grpc.absolute_max_metadata_size": limits.REFUSED_METADATA_BYTES_MAX,
        "grpc.max_concurrent_streams": limits.CALLS_PER_CONNECTION_MAX,
        # gRPC counts a call until its trailers are sent, so it would reject clients that use exactly the limit.
        "grpc.http.overload_protection": 0,
        "grpc.server.max_pending_requests": _PENDING_CALLS_MAX,
        "grpc.server.max_pending_requests_hard_limit": _PENDING_CALLS_MAX,
        # gRPC also cancels a call that has not started after this time. The call's deadline must expire first.
        "grpc.server_max_unrequested_time_in_server": int(limits.CONNECTION_GRACE_S),
        "grpc.enable_channelz": 0,  # Nothing reads its counters.
        # The port has the exact limit. gRPC still counts a connection for a moment after its relay has closed.
        "grpc.max_allowed_incoming_connections": 2 * listener.connections_max,
        "grpc.server_handshake_timeout_ms": _to_ms(limits.GRPC_HANDSHAKE_S),
        "grpc.keepalive_time_ms": _to_ms(limits.GRPC_KEEPALIVE_S),
        "grpc.http2.ping_timeout_ms": _to_ms(limits.GRPC_PING_TIMEOUT_S),
        "grpc.keepalive_timeout_ms": _to_ms(limits.GRPC_SEND_TIMEOUT_S),
        "grpc.keepalive_permit_without_calls": 1,
        "grpc.http2.max_pings_without_data": 0,
        "grpc.http2.min_ping_interval_without_data_ms": limits.CLIENT_PING_MS_MIN,
        "grpc.http2.max_ping_strikes": PING_STRIKES_MAX,
        "grpc.http2.lookahead_bytes": listener.unread_bytes,
        # Otherwise gRPC buffers a bandwidth-delay product for each connection with an unread stream.
        "grpc.http2.bdp_probe": 0,
    }


def _to_ms(seconds: float) -> int:
    return round(seconds * 1000)


class _RelayedContext:
    """The context of a call, in which the client's connection takes the place of the relay's socket.

    It has no `port_slot`, because this engine's connections count toward no virtual host's share.
    """

    def __init__(self, context: Any, relay: Relay) -> None:
        self.invocation_metadata, self.time_remaining = context.invocation_metadata, context.time_remaining
        self.read, self.write, self.abort = context.read, context.write, context.abort
        self.send_initial_metadata, self.add_done_callback = context.send_initial_metadata, context.add_done_callback
        self.postponing_goaway = relay.postponing_goaway
        self._wire = relay.wire

    def peer(self) -> str:
        return self._wire.peer

    def auth_context(self) -> dict[str, list[bytes]]:
        return {"x509_pem_cert": [self._wire.read_certificate()]}


class _RelayedServices(grpc.GenericRpcHandler):
    """The listener's services, for the calls that have come through a relay."""

    def __init__(self, listener: Listener, relays: dict[str, Relay]) -> None:
        self._services = (*listener.services, listener.open_services)
        self._relays = relays
        self._handlers: dict[str, Any] = {}

    def service(self, handler_call_details: grpc.HandlerCallDetails) -> Any:
        """Return the handler of a call, or None if no service has its method."""
        path = handler_call_details.method
        if path not in self._handlers:
            found: Any = next(filter(None, (each.service(handler_call_details) for each in self._services)), None)
            if found is None:
                return None
            build = (
                grpc.stream_unary_rpc_method_handler if found.stream_unary else grpc.stream_stream_rpc_method_handler
            )
            self._handlers[path] = build(partial(self._serve, found.stream_unary or found.stream_stream))
        return self._handlers[path]

    async def _serve(self, handle: Callable[..., Awaitable[Any]], requests: AsyncIterator[bytes], context: Any) -> Any:
        relay = self._relays.get(unquote(context.peer()))
        if relay is None:  # Its client has gone, or another process has found the private address.
            return await abort_call(context, _NOT_RELAYED)
        return await handle(requests, _RelayedContext(context, relay))


class GrpcioEngine(PortEngine):
    """The `GrpcEngine` that uses grpcio's asyncio server."""

    name = "grpcio"
    version = grpc.__version__
    files_per_connection = 3  # The client's socket, and both ends of the relay's.
    _server: grpc.aio.Server  # These exist after `start`.
    _address: PrivateAddress
    _relays: dict[str, Relay]

    async def start(self, listener: Listener) -> int:
        # Programs rely on the clients that grpcio's own port accepted, whatever memory was left.
        credentials = listener.credentials and listener.credentials.for_grpcio()
        self._shared = Port(replace(listener, credentials=credentials, room=MemoryRoom()))
        port = self._listen()
        self._address, self._relays = PrivateAddress(), {}
        self._server = grpc.aio.server(
            handlers=(_RelayedServices(listener, self._relays),),
            options=tuple(build_server_options(listener).items()),
            compression=grpc.Compression.NoCompression,  # Legacy clients cannot decompress (wire §3).
            maximum_concurrent_rpcs=limits.CALLS_AT_ONCE_MAX,
        )
        self._server.add_insecure_port(self._address.target)
        await self._server.start()
        return port

    def _build_connection(self) -> Relay:
        return Relay(self._shared, self._address, self._relays)

    def flush(self) -> None:
        """Do nothing, because the library's own threads send the responses."""

    async def wait_stopped(self) -> None:
        if not self._is_stopping.is_set():
            await asyncio.shield(self._server.wait_for_termination())  # A cancelled wait would block `stop`.
            return
        await super().wait_stopped()
        await self._server.stop(None)
        self._address.close()
        del self._server  # It schedules its shutdown when it is collected, so the loop must still run.
