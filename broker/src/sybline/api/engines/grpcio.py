"""The server of grpcio, which does HTTP/2 in threads of its own. It listens directly or behind a relay (ADR-0076).

Every gRPC option that matters is set explicitly, because a new version may change a default.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from functools import partial
from typing import Any, Final, TypeAlias

import grpc

from sybline import limits
from sybline.api.engines.interface import PING_STRIKES_MAX, Listener

Handle: TypeAlias = Callable[[AsyncIterator[bytes], Any], Awaitable[Any]]  # It takes the requests and the context.
Wrapper: TypeAlias = Callable[[Handle, AsyncIterator[bytes], Any], Awaitable[Any]]

# Calls that have arrived but not started. gRPC fails the excess with CANCELLED, as if the client had gone.
_PENDING_CALLS_MAX: Final = limits.CALLS_AT_ONCE_MAX


def build_server(services: Sequence[grpc.GenericRpcHandler], options: dict[str, int]) -> grpc.aio.Server:
    """Return a server that has no port yet."""
    return grpc.aio.server(
        handlers=services,
        options=tuple(options.items()),
        compression=grpc.Compression.NoCompression,  # Legacy clients cannot decompress (wire §3).
        maximum_concurrent_rpcs=limits.CALLS_AT_ONCE_MAX,
    )


def build_server_options(listener: Listener) -> dict[str, int]:
    """Return the options that do not depend on how the server listens."""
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
        "grpc.server_handshake_timeout_ms": to_ms(limits.GRPC_HANDSHAKE_S),
        "grpc.keepalive_time_ms": to_ms(limits.GRPC_KEEPALIVE_S),
        "grpc.http2.ping_timeout_ms": to_ms(limits.GRPC_PING_TIMEOUT_S),
        "grpc.keepalive_timeout_ms": to_ms(limits.GRPC_SEND_TIMEOUT_S),  # On TCP it becomes TCP_USER_TIMEOUT.
        "grpc.keepalive_permit_without_calls": 1,
        "grpc.http2.max_pings_without_data": 0,
        "grpc.http2.min_ping_interval_without_data_ms": limits.CLIENT_PING_MS_MIN,
        "grpc.http2.max_ping_strikes": PING_STRIKES_MAX,
        "grpc.http2.lookahead_bytes": listener.unread_bytes,
        # Otherwise gRPC buffers a bandwidth-delay product for each connection with an unread stream.
        "grpc.http2.bdp_probe": 0,
    }


def to_ms(seconds: float) -> int:
    """Return a duration in the unit of gRPC's options."""
    return round(seconds * 1000)


class WrappedServices(grpc.GenericRpcHandler):
    """Services whose calls pass through a wrapper, which costs less than an interceptor."""

    def __init__(
        self, services: Sequence[grpc.GenericRpcHandler], *, unary: Wrapper, stream: Wrapper | None = None
    ) -> None:
        self._services = services
        self._unary, self._stream = unary, stream
        self._handlers: dict[str, Any] = {}

    def service(self, handler_call_details: grpc.HandlerCallDetails) -> Any:
        """Return the handler of a call, or None if no service has its method."""
        path = handler_call_details.method
        if path not in self._handlers:
            found: Any = next(filter(None, (each.service(handler_call_details) for each in self._services)), None)
            if found is None:
                return None
            if found.stream_unary:
                found = grpc.stream_unary_rpc_method_handler(partial(self._unary, found.stream_unary))
            elif self._stream is not None:
                found = grpc.stream_stream_rpc_method_handler(partial(self._stream, found.stream_stream))
            self._handlers[path] = found
        return self._handlers[path]
