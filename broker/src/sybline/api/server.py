"""The gRPC server on the client port: its services, limits and graceful shutdown (wire contract §1, C-6)."""

import asyncio
from typing import Any, Final, cast

from grpc_health.v1 import health_pb2_grpc
from grpc_reflection.v1alpha import reflection, reflection_pb2_grpc

from sybline import limits
from sybline.addresses import join_address
from sybline.api.admin.backups import BACKUPS_SERVICE_NAME, BackupsService
from sybline.api.admin.service import ADMIN_SERVICE_NAMES, build_admin_services
from sybline.api.dispatch import Dispatcher
from sybline.api.engines.interface import Listener
from sybline.api.engines.selection import EngineName, select_engine
from sybline.api.health import HealthService
from sybline.api.legacy.service import SERVICE_NAME, build_mq_service
from sybline.api.messaging.service import STREAMS_SERVICE_NAME, StreamsService, max_stream_lifetime_s
from sybline.api.messaging.unary import MESSAGING_SERVICE_NAME, build_messaging_service
from sybline.api.preauth import UnauthenticatedServices
from sybline.delivery.dead_letter_keys import supply_routing_keys
from sybline.service.call import Context
from sybline.service.context import ApiContext
from sybline.service.errors import CallError
from sybline.service.member import MemberServices
from sybline.tls.grpc_credentials import GrpcCredentials
from sybline.util.fail_stop import Die, end_process, supervise
from sybline.util.process import open_files_max

_HEALTH_NAME: Final = "grpc.health.v1.Health"
_SERVICES: Final = (
    SERVICE_NAME,
    *ADMIN_SERVICE_NAMES,
    STREAMS_SERVICE_NAME,
    MESSAGING_SERVICE_NAME,
    BACKUPS_SERVICE_NAME,
)


class ApiServer:
    """Serves MQ.MQEndpoints, the sybline.v1 services, health and optionally reflection on one port."""

    def __init__(  # noqa: PLR0913 - all but the first are keywords
        self,
        api_context: ApiContext,
        *,
        host: str,
        port: int,
        reflection: bool,
        connection_age_s: float = limits.CONNECTION_AGE_S_DEFAULT,
        engine: EngineName = "auto",
        credentials: GrpcCredentials | None = None,
        max_connections: int = limits.CLIENT_CONNECTIONS_MAX,
        reserved_files: int = 0,
        die: Die = end_process,
    ) -> None:
        """Prepare the server.

        Args:
            api_context: The member's components.
            host: The address to listen on; "" means all interfaces.
            port: The port; 0 picks a free one.
            reflection: Whether to serve gRPC reflection.
            connection_age_s: The maximum age of a streaming RPC, and of a connection of the engine nghttp2.
            engine: The setting `grpc.engine`.
            credentials: The TLS credentials, or None for plaintext.
            max_connections: The setting `grpc.max_connections`.
            reserved_files: File descriptors to leave for the clients of other listeners.
            die: Called if the engine stops by itself. grpcio does that without raising an error.

        Raises:
            EngineUnavailableError: the engine cannot run on this system.
        """
        self.api_context = api_context
        self._host = host
        self._reflection = reflection
        self._connection_age_s = connection_age_s
        self._credentials = credentials
        # Storage and peers must keep enough file descriptors.
        files_left = open_files_max() - limits.OWN_OPEN_FILES_MAX - reserved_files
        self._connections_max = min(max_connections, files_left)
        self.port = port  # The actual port after `start`.
        self._health = HealthService(*_SERVICES)
        self.engine, self.fallback_reason = select_engine(engine)
        self._is_listening = False
        self._tasks: list[asyncio.Task[None]] = []
        self._die = die
        self.services = MemberServices(api_context)
        self._dispatcher = Dispatcher(api_context, self.services.gate)

    @property
    def request_bytes_max(self) -> int:
        """Return the size of the largest request that is accepted."""
        return self.api_context.request_bytes_max

    async def start(self) -> None:
        """Start listening and serving calls.

        Raises:
            OSError: the port cannot be used. The text names it.
        """
        services, engine = self.services, self.engine
        try:
            self.port = await engine.start(self.build_listener())
        except OSError as error:
            address = join_address(self._host or "::", self.port)
            raise OSError(error.errno, f"cannot listen for gRPC on {address}: in use or not allowed") from error
        self._is_listening = True
        # Confirms and deliveries would otherwise wait behind all the requests of the next event loop iteration.
        self.api_context.log.on_applied(engine.flush)
        self._tasks = [
            supervise(engine.wait_stopped(), name="client API", die=self._die),
            supervise(services.directory.keep_reporting(), name="consumer reports", die=self._die),
            supervise(services.streams.limit_streams_on_low_disk(), name="disk guard of streams", die=self._die),
            supervise(services.activity.keep_reporting(), name="activity reports", die=self._die),
            supervise(services.job_figures.keep_reporting(), name="job figures", die=self._die),
            supervise(services.history_merger.keep_merging(), name="merging of job histories", die=self._die),
            supervise(
                supply_routing_keys(self.api_context.log, self.api_context.machine),
                name="dead-letter keys",
                die=self._die,
            ),
        ]

    async def dispatch(self, path: str, context: Context) -> bytes | CallError:
        """Execute a method by its gRPC path, on behalf of another protocol."""
        return await self._dispatcher.dispatch(path, context)

    def set_serving(self, serving: bool) -> None:
        """Set the status that health checks report. Calls are served either way."""
        self._health.set_serving(serving)

    async def drain(self, grace_s: float) -> None:
        """Stop accepting connections and calls, and give calls in flight `grace_s` seconds to finish."""
        self._health.end()
        self.services.long_calls.end()
        was_listening, self._is_listening = self._is_listening, False
        for task in self._tasks:
            task.cancel()
        if was_listening:
            await self.engine.stop(grace_s)
            await self.engine.wait_stopped()

    def build_listener(self) -> Listener:
        """Return the engine's configuration: address, services and limits."""
        api_context, services, dispatcher, age_s = (
            self.api_context,
            self.services,
            self._dispatcher,
            self._connection_age_s,
        )
        return Listener(
            host=self._host,
            port=self.port,
            credentials=self._credentials,
            services=(
                build_mq_service(services, dispatcher),
                *build_admin_services(services, dispatcher),
                StreamsService(services, dispatcher, age_s=age_s),
                build_messaging_service(services, dispatcher),
                BackupsService(api_context, services.gate, dispatcher, services.long_calls),
            ),
            open_services=self._build_unauthenticated_services(),
            request_bytes_max=api_context.read_bytes_max,
            unread_bytes=api_context.in_flight.budget.rpc_receive_window_bytes,
            connections_max=self._connections_max,
            room=api_context.room,
            connection_age_s=age_s,
            # A stream that has just started must reach its own maximum age, and its messages may then be processed for
            # as long as they can be leased.
            connection_grace_s=max_stream_lifetime_s(age_s) + limits.CONNECTION_GRACE_S,
        )

    def _build_unauthenticated_services(self) -> UnauthenticatedServices:
        services: Any = UnauthenticatedServices(self._dispatcher.pending)
        health_pb2_grpc.add_HealthServicer_to_server(self._health, services)
        if self._reflection:
            servicer = reflection.aio.ReflectionServicer((*_SERVICES, _HEALTH_NAME, reflection.SERVICE_NAME))
            reflection_pb2_grpc.add_ServerReflectionServicer_to_server(  # type: ignore[no-untyped-call]  # generated
                servicer, services
            )
        return cast("UnauthenticatedServices", services)
