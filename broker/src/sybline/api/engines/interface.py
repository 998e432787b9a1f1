"""The interface and configuration of a gRPC engine."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, Protocol

import grpc

from sybline.tls.grpc_credentials import GrpcCredentials
from sybline.util.memory_room import MemoryRoom

PING_STRIKES_MAX: Final = 2  # A client that pings too early more often than this is disconnected.


@dataclass(frozen=True, slots=True)
class Listener:
    """The address, the services and the limits of the client port.

    A handler is a coroutine of the kind stream-unary or stream-stream. It ignores the request iterator, and reads and
    writes bytes through its `service.call.Context`. Its task is cancelled if the call ends before it has returned.
    A context may also have the methods that `api.direct` looks for.
    """

    host: str  # "" means all interfaces.
    port: int  # 0 picks a free one.
    credentials: GrpcCredentials | None  # None means plaintext.
    services: Sequence[grpc.GenericRpcHandler]
    open_services: grpc.GenericRpcHandler  # These need no session, and their calls may last.
    request_bytes_max: int  # A larger request fails with RESOURCE_EXHAUSTED.
    unread_bytes: int  # A client may send at most this much on a call before the handler reads it.
    connections_max: int
    room: MemoryRoom  # It admits the connections of nghttp2.
    connection_age_s: float  # Only nghttp2 ages connections.
    connection_grace_s: float  # An aged connection is closed after this time, even if it has calls.


class GoawayBlocker(Protocol):
    """A call that a GOAWAY may break. A context with the method `postponing_goaway` accepts one (ADR-0076)."""

    @property
    def is_busy(self) -> bool:
        """Return whether the client would lose work if the call broke now."""

    def wind_down(self) -> None:
        """Take no more work, and ask the client to continue on a new call."""


class GrpcEngine(Protocol):
    """A gRPC server."""

    @property
    def name(self) -> str:
        """Return the value of `grpc.engine` that selects this engine."""

    @property
    def version(self) -> str:
        """Return the version of the underlying library, grpcio or libnghttp2."""

    async def start(self, listener: Listener) -> int:
        """Start serving, and return the port.

        Raises:
            OSError: the port cannot be used.
        """

    def flush(self) -> None:
        """Send the responses that were queued without blocking now, instead of in the next event loop iteration."""

    async def stop(self, grace_s: float) -> None:
        """Send GOAWAY to all clients, and return once the port is closed. Calls are cancelled after `grace_s`."""

    async def wait_stopped(self) -> None:
        """Return once all connections have ended, after `stop` or because the engine has stopped by itself."""


class EngineUnavailableError(OSError):
    """An engine cannot run on this system. The error message gives the reason."""
