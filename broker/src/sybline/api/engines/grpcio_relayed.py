"""The engine `grpcio` behind a relay, so that the member decides when a connection gets its GOAWAY (ADR-0076)."""

import asyncio
from collections.abc import AsyncIterator
from dataclasses import replace
from typing import Any, Final
from urllib.parse import unquote

import grpc

from sybline.api.engines.client_connection import Port
from sybline.api.engines.grpcio import Handle, WrappedServices, build_server, build_server_options
from sybline.api.engines.interface import Listener
from sybline.api.engines.port import PortEngine
from sybline.api.engines.private_address import PrivateAddress
from sybline.api.engines.relay import Relay
from sybline.api.statuses import abort_call
from sybline.service.errors import call_error
from sybline.util.memory_room import MemoryRoom

FILES_PER_RELAY: Final = 3  # The client's socket, and both ends of the relay's.
_NOT_RELAYED: Final = call_error("UNAVAILABLE", "the connection is closed", reason="NOT_APPLIED")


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


class RelayedGrpcioEngine(PortEngine):
    """The `GrpcEngine` that accepts connections itself, and relays them to grpcio's server."""

    name = "grpcio"
    version = grpc.__version__
    _server: grpc.aio.Server  # These exist after `start`.
    _address: PrivateAddress
    _relays: dict[str, Relay]

    async def start(self, listener: Listener) -> int:
        # Programs rely on the clients that grpcio's own port accepts, whatever memory is left.
        credentials = listener.credentials and listener.credentials.for_relay()
        self._shared = Port(replace(listener, credentials=credentials, room=MemoryRoom()))
        port = self._listen()
        self._address, self._relays = PrivateAddress(), {}
        services = WrappedServices((*listener.services, listener.open_services), unary=self._serve, stream=self._serve)
        # The port has the exact limit. gRPC still counts a connection for a moment after its relay has closed.
        options = {"grpc.max_allowed_incoming_connections": 2 * listener.connections_max}
        self._server = build_server((services,), build_server_options(listener) | options)
        self._server.add_insecure_port(self._address.target)
        await self._server.start()
        return port

    async def _serve(self, handle: Handle, requests: AsyncIterator[bytes], context: Any) -> Any:
        relay = self._relays.get(unquote(context.peer()))
        if relay is None:  # Its client has gone, or another process has found the private address.
            return await abort_call(context, _NOT_RELAYED)
        return await handle(requests, _RelayedContext(context, relay))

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
