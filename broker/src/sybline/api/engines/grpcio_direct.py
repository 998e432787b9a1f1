"""The engine `grpcio` on the client port itself, for a member with too few open files for relays (ADR-0076)."""

import asyncio
import contextlib
import errno
from collections.abc import AsyncIterator
from typing import Any, Final

import grpc

from sybline.addresses import join_address
from sybline.api.engines.grpcio import Handle, WrappedServices, build_server, build_server_options, to_ms
from sybline.api.engines.interface import Listener

_PORT_POLL_S: Final = 0.01
_PORT_CLOSES_S_MAX: Final = 1.0
_QUIET_WAIT_S_MAX: Final = 1.0  # Clients that do not wait for their responses never become quiet.
_QUIET_INTERVAL_S: Final = 0.01  # Busy clients call again within this interval.
_QUIET_INTERVALS: Final = 5  # Several intervals must be quiet, in case this process was descheduled.


def build_port_options(listener: Listener) -> dict[str, int]:
    """Return the options of a server that listens on the client port."""
    return build_server_options(listener) | {
        "grpc.so_reuseport": 0,  # A port in use must be an error, not a second listener.
        "grpc.max_allowed_incoming_connections": listener.connections_max,
        "grpc.max_connection_age_ms": to_ms(listener.connection_age_s),
        "grpc.max_connection_age_grace_ms": to_ms(listener.connection_grace_s),
    }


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


class DirectGrpcioEngine:
    """The `GrpcEngine` in which grpcio's server accepts connections, does TLS and ages them.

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
        services = WrappedServices(listener.services, unary=self._serve)
        server = build_server((services, listener.open_services), build_port_options(listener))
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

    async def _serve(self, handle: Handle, requests: AsyncIterator[bytes], context: Any) -> Any:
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
