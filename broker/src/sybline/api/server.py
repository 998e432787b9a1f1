"""The gRPC server on the client port: its options, services and graceful shutdown (wire contract §1, C-6).

Every gRPC option that matters is set explicitly, because a new version may change a default.
"""

import asyncio
import contextlib
import errno
from typing import Any, Final, cast

import grpc
from grpc_health.v1 import health_pb2_grpc
from grpc_reflection.v1alpha import reflection, reflection_pb2_grpc

from sybline import limits
from sybline.addresses import join_address
from sybline.api.admin.backups import BACKUPS_SERVICE_NAME, BackupsService
from sybline.api.admin.service import (
    ACCOUNTS_SERVICE_NAME,
    ADMIN_SERVICE_NAME,
    EXCHANGES_SERVICE_NAME,
    QUEUES_SERVICE_NAME,
    build_admin_services,
)
from sybline.api.dispatch import Dispatcher
from sybline.api.health import HealthService
from sybline.api.legacy.service import SERVICE_NAME, build_mq_service
from sybline.api.preauth import UnauthenticatedServices
from sybline.api.streams.service import STREAMS_SERVICE_NAME, StreamsService, longest_stream_s
from sybline.api.streams.unary import MESSAGING_SERVICE_NAME, build_messaging_service
from sybline.delivery.dead_letter_keys import supply_routing_keys
from sybline.service.call import Context
from sybline.service.context import ApiContext
from sybline.service.errors import CallError
from sybline.service.member import MemberServices
from sybline.util.fail_stop import Die, end_process, supervise
from sybline.util.process import open_files_max

_HEALTH_NAME: Final = "grpc.health.v1.Health"
_SERVICES: Final = (
    SERVICE_NAME,
    ADMIN_SERVICE_NAME,
    QUEUES_SERVICE_NAME,
    EXCHANGES_SERVICE_NAME,
    ACCOUNTS_SERVICE_NAME,
    STREAMS_SERVICE_NAME,
    MESSAGING_SERVICE_NAME,
    BACKUPS_SERVICE_NAME,
)
_PORT_POLL_S: Final = 0.01
OPTIONS: Final = (
    # A response may hold one oversized body, possibly published through a member with a higher limit.
    ("grpc.max_send_message_length", limits.BODY_BYTES_MAX + limits.MESSAGE_OVERHEAD_BYTES),
    ("grpc.max_metadata_size", limits.REFUSED_METADATA_BYTES_MAX),
    ("grpc.absolute_max_metadata_size", limits.REFUSED_METADATA_BYTES_MAX),
    ("grpc.max_concurrent_streams", limits.CALLS_PER_CONNECTION_MAX),
    # gRPC counts a call until its trailers are sent, so it would reject clients that use exactly the limit.
    ("grpc.http.overload_protection", 0),
    # Calls that have arrived but not started. gRPC fails the excess with CANCELLED, as if the client had gone.
    ("grpc.server.max_pending_requests", limits.CALLS_AT_ONCE_MAX),
    ("grpc.server.max_pending_requests_hard_limit", limits.CALLS_AT_ONCE_MAX),
    # gRPC also cancels a call that has not started after this time. The call's deadline must expire first.
    ("grpc.server_max_unrequested_time_in_server", int(limits.CONNECTION_GRACE_S)),
    ("grpc.enable_channelz", 0),  # Nothing reads its counters.
    ("grpc.so_reuseport", 0),  # A port in use must be an error, not a second listener.
    ("grpc.keepalive_time_ms", 60_000),  # Detects clients that vanished without closing their connection.
    ("grpc.keepalive_timeout_ms", 20_000),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.max_pings_without_data", 0),
    ("grpc.http2.min_ping_interval_without_data_ms", limits.CLIENT_PING_MS_MIN),
    ("grpc.http2.max_ping_strikes", 2),
    # Otherwise gRPC buffers a bandwidth-delay product for each connection with an unread stream.
    ("grpc.http2.bdp_probe", 0),
)


def _connections_limit(reserved_files: int) -> tuple[str, int]:
    """Return the option that limits connections, leaving enough file descriptors for storage and peers."""
    left = open_files_max() - limits.OWN_OPEN_FILES_MAX - reserved_files
    return "grpc.max_allowed_incoming_connections", min(limits.CLIENT_CONNECTIONS_MAX, left)


def _connection_age(age_s: float) -> tuple[tuple[str, int], ...]:
    """Return the options that make clients reconnect periodically. gRPC adds 10% jitter to the age.

    The grace period covers streams that are still open. One that has just started must reach its own maximum age, and
    its messages may then be processed for as long as they can be leased.
    """
    grace_s = longest_stream_s(age_s) + limits.CONNECTION_GRACE_S
    return (
        ("grpc.max_connection_age_ms", round(age_s * 1000)),
        ("grpc.max_connection_age_grace_ms", round(grace_s * 1000)),
    )


class ApiServer:
    """Serves MQ.MQEndpoints, the sybline.v1 services, health and optionally reflection on one port."""

    def __init__(
        self,
        parts: ApiContext,
        *,
        host: str,
        port: int,
        reflection: bool,
        connection_age_s: float = limits.CONNECTION_AGE_S_DEFAULT,
        credentials: grpc.ServerCredentials | None = None,
        reserved_files: int = 0,
        die: Die = end_process,
    ) -> None:
        """Prepare the server.

        Args:
            parts: The member's components.
            host: The address to listen on; "" means all interfaces.
            port: The port; 0 picks a free one.
            reflection: Whether to serve gRPC reflection.
            connection_age_s: The maximum age of a connection.
            credentials: The TLS credentials, or None for plaintext.
            reserved_files: File descriptors to leave for the clients of other listeners.
            die: Called if gRPC stops by itself, in which case it closes its port without raising an error.
        """
        self.parts = parts
        self._host = host
        self._reflection = reflection
        self._connection_age_s = connection_age_s
        self._credentials = credentials
        self._reserved_files = reserved_files
        self.port = port  # The actual port after `start`.
        self._health = HealthService(*_SERVICES)
        self._server: grpc.aio.Server | None = None
        self._tasks: list[asyncio.Task[None]] = []
        self._die = die
        self.services = MemberServices(parts)
        self._dispatcher = Dispatcher(parts, self.services.gate)

    @property
    def request_bytes_max(self) -> int:
        """Return the size of the largest request."""
        return self.parts.request_bytes_max

    async def start(self) -> None:
        """Start listening and serving calls.

        Raises:
            OSError: the port cannot be used. The text names it.
        """
        server = grpc.aio.server(
            options=(
                *OPTIONS,
                ("grpc.max_receive_message_length", self.parts.read_bytes_max),
                ("grpc.http2.lookahead_bytes", self.parts.in_flight.budget.unread_bytes),
                _connections_limit(self._reserved_files),
                *_connection_age(self._connection_age_s),
            ),
            compression=grpc.Compression.NoCompression,  # Legacy clients cannot decompress (wire §3).
            maximum_concurrent_rpcs=limits.CALLS_AT_ONCE_MAX,
        )
        services, dispatcher = self.services, self._dispatcher
        server.add_generic_rpc_handlers(
            (
                build_mq_service(services, dispatcher),
                *build_admin_services(services, dispatcher),
                StreamsService(services, dispatcher, age_s=self._connection_age_s),
                build_messaging_service(services, dispatcher),
                BackupsService(self.parts, services.gate, dispatcher, services.long_calls),
                self._open_services(),
            )
        )
        self.port = self._listen(server)
        await server.start()
        self._server = server
        self._tasks = [
            supervise(_wait_for_termination(server), name="client API", die=self._die),
            supervise(services.directory.keep_reporting(), name="consumer reports", die=self._die),
            supervise(supply_routing_keys(self.parts.log, self.parts.machine), name="dead-letter keys", die=self._die),
        ]

    async def dispatch(self, path: str, context: Context) -> bytes | CallError:
        """Execute a method by its gRPC path, on behalf of another protocol."""
        return await self._dispatcher.dispatch(path, context)

    def set_serving(self, serving: bool) -> None:
        """Set the status that health checks report. Calls are served either way."""
        self._health.set_serving(serving)

    async def drain(self, grace_s: float) -> None:
        """Stop accepting connections and calls, and give calls in flight `grace_s` seconds to finish.

        gRPC fails calls that arrive during shutdown with CANCELLED, which clients treat as an error. So the last
        responses are held back until clients have been told to reconnect and the port is closed.
        """
        self._health.end()
        self.services.long_calls.end()
        server, self._server = self._server, None
        for task in self._tasks:
            task.cancel()
        if server is not None:
            now_s = asyncio.get_running_loop().time
            ends_s = now_s() + grace_s
            await self._dispatcher.hold_responses()
            stopping = asyncio.create_task(server.stop(max(0.0, ends_s - now_s())))
            await self._wait_until_port_closes()
            self._dispatcher.release_responses()
            await stopping

    async def _wait_until_port_closes(self) -> None:
        """Wait until the port rejects connections. gRPC closes it in a thread, without notification."""
        with contextlib.suppress(OSError, TimeoutError):
            async with asyncio.timeout(limits.PORT_CLOSES_S_MAX):
                while True:
                    _, writer = await asyncio.open_connection(self._host or "localhost", self.port)
                    writer.close()
                    await asyncio.sleep(_PORT_POLL_S)

    def _open_services(self) -> UnauthenticatedServices:
        services: Any = UnauthenticatedServices(self._dispatcher.pending)
        health_pb2_grpc.add_HealthServicer_to_server(self._health, services)
        if self._reflection:
            servicer = reflection.aio.ReflectionServicer((*_SERVICES, _HEALTH_NAME, reflection.SERVICE_NAME))
            reflection_pb2_grpc.add_ServerReflectionServicer_to_server(  # type: ignore[no-untyped-call]  # generated
                servicer, services
            )
        return cast("UnauthenticatedServices", services)

    def _listen(self, server: grpc.aio.Server) -> int:
        address = join_address(self._host or "::", self.port)
        try:
            if self._credentials is not None:
                return server.add_secure_port(address, self._credentials)
            return server.add_insecure_port(address)
        except RuntimeError as error:
            raise OSError(errno.EADDRINUSE, f"cannot listen for gRPC on {address}: in use or not allowed") from error


async def _wait_for_termination(server: grpc.aio.Server) -> None:
    """Return or raise when the server has ended. The shield is needed because a cancelled wait blocks `stop`."""
    await asyncio.shield(server.wait_for_termination())
