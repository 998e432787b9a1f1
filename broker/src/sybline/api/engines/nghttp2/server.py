"""The engine that serves HTTP/2 on the event loop. It accepts connections up to their limit, and drains them."""

import asyncio
import errno
import socket
from contextlib import ExitStack
from typing import Final

import structlog

from sybline import limits
from sybline.api.engines.interface import Listener
from sybline.api.engines.nghttp2.connection import Connection
from sybline.api.engines.nghttp2.library import read_version
from sybline.api.engines.nghttp2.shared import PortState
from sybline.errors import Overloaded
from sybline.util.acceptor import CLIENT_BACKLOG, EVERY_ADDRESS, Acceptor, listen

log = structlog.get_logger(__name__)

_GOAWAY_S: Final = 5.0  # At shutdown, an idle client that does not read its GOAWAY is waited for this long.
_CANCEL_S: Final = 1.0  # Cancelled handlers get this long to release what they hold.
_POLL_S: Final = 0.005


class Nghttp2Engine:
    """The `GrpcEngine` that uses libnghttp2."""

    name = "nghttp2"
    _shared: PortState  # It exists after `start`.

    def __init__(self) -> None:
        self.version = read_version()
        self._acceptors: list[Acceptor] = []
        self._attaching: set[asyncio.Task[None]] = set()
        self._ends_s = 0.0
        self._is_stopping = asyncio.Event()

    async def start(self, listener: Listener) -> int:
        self._shared = PortState(listener)
        sockets = _listen_on_all_addresses(listener.host, listener.port)
        self._acceptors = [
            Acceptor(each, accepted=self._accept, failed=_log_failure, lane=self._shared.lane) for each in sockets
        ]
        return self._acceptors[0].port

    def flush(self) -> None:
        self._shared.flush()

    async def stop(self, grace_s: float) -> None:
        for acceptor in self._acceptors:
            acceptor.close()
        self._ends_s = self._shared.loop.time() + grace_s
        if self._attaching:
            await asyncio.wait(self._attaching)  # Each takes a few turns of the loop, whatever its client does.
        for connection in self._shared.connections:
            connection.go_away(_GOAWAY_S)
        self._is_stopping.set()

    async def wait_stopped(self) -> None:
        await self._is_stopping.wait()
        await self._wait_until_idle(self._ends_s)
        for connection in self._shared.connections:
            connection.wire.abort()
        await self._wait_until_idle(self._shared.loop.time() + _CANCEL_S)

    async def _wait_until_idle(self, ends_s: float) -> None:
        # Polling spares every call a check for the last one.
        while self._shared.loop.time() < ends_s and not self._is_idle():  # noqa: ASYNC110
            await asyncio.sleep(_POLL_S)

    def _is_idle(self) -> bool:
        return not (self._shared.connections or self._shared.calls)

    def _accept(self, accepted: socket.socket) -> None:
        listener = self._shared.listener
        if len(self._shared.connections) >= listener.connections_max:
            accepted.close()
            return
        try:
            listener.room.admit("gRPC connections")
            connection = Connection(self._shared)
        except Overloaded:  # The client tries another member.
            accepted.close()
            return
        except OSError as error:  # New material is loaded through a file descriptor, and none may be left.
            _log_failure(error)
            accepted.close()
            return
        self._shared.connections.add(connection)
        attaching = asyncio.create_task(self._attach_socket(connection, accepted))
        self._attaching.add(attaching)
        attaching.add_done_callback(self._attaching.discard)

    async def _attach_socket(self, connection: Connection, accepted: socket.socket) -> None:
        try:
            if hasattr(socket, "TCP_USER_TIMEOUT"):  # Only Linux has it.
                timeout_ms = round(limits.GRPC_SEND_TIMEOUT_S * 1000)
                accepted.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, timeout_ms)
            await self._shared.loop.connect_accepted_socket(lambda: connection.wire, accepted)
        except OSError as error:  # The client has gone.
            log.debug("grpc_connection_not_opened", error=repr(error))
            accepted.close()
            connection.wire.connection_lost(None)


def _listen_on_all_addresses(host: str, port: int) -> list[socket.socket]:
    """Listen on every local address that `host` resolves to. `localhost` usually has two."""
    found = () if host in EVERY_ADDRESS else socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    sockets: list[socket.socket] = []
    with ExitStack() as undo:
        for address in dict.fromkeys([str(each[4][0]) for each in found] or [host]):
            try:
                sockets.append(undo.enter_context(listen(address, port, purpose="gRPC", backlog=CLIENT_BACKLOG)))
                port = sockets[0].getsockname()[1]
            except OSError as error:
                if error.errno not in (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT):
                    raise
        if not sockets:
            raise OSError(errno.EADDRNOTAVAIL, f"{host} is not an address of this machine")
        undo.pop_all()
    return sockets


def _log_failure(error: OSError) -> None:
    log.warning("grpc_accept_failed", error=str(error))
