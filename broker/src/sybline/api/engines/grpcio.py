"""The portable engine: the server of grpcio, which does HTTP/2 and TLS in threads of its own.

Every gRPC option that matters is set explicitly, because a new version may change a default.
"""

import asyncio
import contextlib
import errno
from typing import Final

import grpc

from sybline import limits
from sybline.addresses import join_address
from sybline.api.engines.interface import PING_STRIKES_MAX, Listener

_PORT_POLL_S: Final = 0.01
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
        "grpc.so_reuseport": 0,  # A port in use must be an error, not a second listener.
        "grpc.max_allowed_incoming_connections": listener.connections_max,
        "grpc.server_handshake_timeout_ms": _to_ms(limits.GRPC_HANDSHAKE_S),
        "grpc.max_connection_age_ms": _to_ms(listener.connection_age_s),
        "grpc.max_connection_age_grace_ms": _to_ms(listener.connection_grace_s),
        "grpc.keepalive_time_ms": _to_ms(limits.GRPC_KEEPALIVE_S),
        "grpc.http2.ping_timeout_ms": _to_ms(limits.GRPC_PING_TIMEOUT_S),
        "grpc.keepalive_timeout_ms": _to_ms(limits.GRPC_SEND_TIMEOUT_S),  # It becomes TCP_USER_TIMEOUT.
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


class GrpcioEngine:
    """The `GrpcEngine` that uses grpcio's asyncio server."""

    name = "grpcio"
    version = grpc.__version__
    _server: grpc.aio.Server  # These exist after `start`.
    _address: tuple[str, int]

    def __init__(self) -> None:
        self._stopping: asyncio.Task[None] | None = None

    async def start(self, listener: Listener) -> int:
        server = grpc.aio.server(
            options=tuple(build_server_options(listener).items()),
            compression=grpc.Compression.NoCompression,  # Legacy clients cannot decompress (wire §3).
            maximum_concurrent_rpcs=limits.CALLS_AT_ONCE_MAX,
        )
        server.add_generic_rpc_handlers((*listener.services, listener.open_services))
        address = join_address(listener.host or "::", listener.port)
        try:
            if listener.credentials is None:
                port = server.add_insecure_port(address)
            else:
                port = server.add_secure_port(address, listener.credentials.for_grpcio())
        except RuntimeError as error:
            raise OSError(errno.EADDRINUSE, "the address is in use or not allowed") from error
        await server.start()
        self._server, self._address = server, (listener.host or "localhost", port)
        return port

    def flush(self) -> None:
        """Do nothing, because the library's own threads send the responses."""

    async def stop(self, grace_s: float) -> None:
        self._stopping = asyncio.create_task(self._server.stop(grace_s))
        # gRPC closes the port in a thread, without notification.
        with contextlib.suppress(OSError, TimeoutError):
            async with asyncio.timeout(limits.PORT_CLOSES_S_MAX):
                while True:
                    _, writer = await asyncio.open_connection(*self._address)
                    writer.close()
                    await asyncio.sleep(_PORT_POLL_S)

    async def wait_stopped(self) -> None:
        if self._stopping is None:
            await asyncio.shield(self._server.wait_for_termination())  # A cancelled wait would block `stop`.
        else:
            await self._stopping
            del self._server  # It schedules its shutdown when it is collected, so the loop must still run.
