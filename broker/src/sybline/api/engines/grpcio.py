"""The engine `grpcio`, whose server does HTTP/2 in threads of its own.

Every gRPC option that matters is set explicitly, because a new version may change a default.
"""

import asyncio
import contextlib
import errno
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from functools import partial
from typing import Any, Final

import grpc

from sybline import limits
from sybline.addresses import join_address
from sybline.api.engines.interface import PING_STRIKES_MAX, Listener

type _Handle = Callable[[AsyncIterator[bytes], Any], Awaitable[Any]]  # It takes the requests and the context.

# Calls that have arrived but not started. gRPC fails the excess with CANCELLED, as if the client had gone.
_PENDING_CALLS_MAX: Final = limits.CALLS_AT_ONCE_MAX
_UNLIMITED: Final = 2**31 - 1  # gRPC reads the largest int as an infinite duration.
_PORT_POLL_S: Final = 0.01
_PORT_CLOSES_S_MAX: Final = 1.0
_QUIET_WAIT_S_MAX: Final = 1.0  # Clients that do not wait for their responses never become quiet.
_QUIET_INTERVAL_S: Final = 0.01  # Busy clients call again within this interval.
_QUIET_INTERVALS: Final = 5  # Several intervals must be quiet, in case this process was descheduled.


def build_server_options(listener: Listener) -> dict[str, int]:
    """Return the options of the server on the client port."""
    return {
        "grpc.so_reuseport": 0,  # A port in use must be an error, not a second listener.
        "grpc.max_allowed_incoming_connections": listener.connections_max,
        # gRPC cannot postpone the GOAWAY of an aged connection, and grpc-js would lose its running jobs (ADR-0076).
        "grpc.max_connection_age_ms": _UNLIMITED,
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
        "grpc.server_handshake_timeout_ms": _to_ms(limits.GRPC_HANDSHAKE_S),
        "grpc.keepalive_time_ms": _to_ms(limits.GRPC_KEEPALIVE_S),
        "grpc.http2.ping_timeout_ms": _to_ms(limits.GRPC_PING_TIMEOUT_S),
        "grpc.keepalive_timeout_ms": _to_ms(limits.GRPC_SEND_TIMEOUT_S),  # On TCP it becomes TCP_USER_TIMEOUT.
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


class _WrappedServices(grpc.GenericRpcHandler):
    """Services whose unary calls pass through a wrapper, which costs less than an interceptor."""

    def __init__(self, services: Sequence[grpc.GenericRpcHandler], wrapper: Callable[..., Awaitable[Any]]) -> None:
        self._services = services
        self._wrapper = wrapper
        self._handlers: dict[str, Any] = {}

    def service(self, handler_call_details: grpc.HandlerCallDetails) -> Any:
        """Return the handler of a call, or None if no service has its method."""
        path = handler_call_details.method
        if path not in self._handlers:
            found: Any = next(filter(None, (each.service(handler_call_details) for each in self._services)), None)
            if found is None:
                return None
            if found.stream_unary:
                found = grpc.stream_unary_rpc_method_handler(partial(self._wrapper, found.stream_unary))
            self._handlers[path] = found
        return self._handlers[path]


class _HeldContext:
    """The context of a unary call, whose error is held back like a response."""

    def __init__(self, context: Any, may_respond: asyncio.Event) -> None:
        self._context = context
        self._may_respond = may_respond

    def __getattr__(self, name: str) -> Any:
        return getattr(self._context, name)

    async def abort(self, *status: Any, **named: Any) -> None:
        await self._may_respond.wait()
        await self._context.abort(*status, **named)


class GrpcioEngine:
    """The `GrpcEngine` in which grpcio's server accepts connections and does TLS. They have no maximum age.

    That server fails calls that arrive during its shutdown with CANCELLED, which clients treat as an error. So the last
    unary responses are held back until clients have been told to reconnect and the port is closed.
    """

    name = "grpcio"
    version = grpc.__version__
    _server: grpc.aio.Server  # These exist after `start`.
    _address: tuple[str, int]

    def __init__(self) -> None:
        self._stopping: asyncio.Task[None] | None = None
        self._may_respond = asyncio.Event()
        self._may_respond.set()
        self._begun = 0

    async def start(self, listener: Listener) -> int:
        server = grpc.aio.server(
            handlers=(_WrappedServices(listener.services, self._serve), listener.open_services),
            options=tuple(build_server_options(listener).items()),
            compression=grpc.Compression.NoCompression,  # Legacy clients cannot decompress (wire §3).
            maximum_concurrent_rpcs=limits.CALLS_AT_ONCE_MAX,
        )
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

    async def _serve(self, handle: _Handle, requests: AsyncIterator[bytes], context: Any) -> Any:
        self._begun += 1
        response = await handle(requests, _HeldContext(context, self._may_respond))
        await self._may_respond.wait()
        return response

    def flush(self) -> None:
        """Do nothing, because the library's own threads send the responses."""

    async def stop(self, grace_s: float) -> None:
        now_s = asyncio.get_running_loop().time
        ends_s = now_s() + grace_s
        self._may_respond.clear()
        await self._wait_until_quiet()
        self._stopping = asyncio.create_task(self._server.stop(max(0.0, ends_s - now_s())))
        await self._wait_until_port_is_closed()
        self._may_respond.set()

    async def _wait_until_quiet(self) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_QUIET_WAIT_S_MAX):
                quiet = 0
                while quiet < _QUIET_INTERVALS:
                    begun = self._begun
                    await asyncio.sleep(_QUIET_INTERVAL_S)
                    quiet = quiet + 1 if begun == self._begun else 0

    async def _wait_until_port_is_closed(self) -> None:
        # gRPC closes the port in a thread, without notification.
        with contextlib.suppress(OSError, TimeoutError):
            async with asyncio.timeout(_PORT_CLOSES_S_MAX):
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
