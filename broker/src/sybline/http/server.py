"""An HTTP listener that runs uvicorn's protocol on connections that it accepts itself.

uvicorn's own listener does not bound open sockets or TLS handshakes, never closes a silent connection, and cannot
reload certificates. So this module accepts the connections and calls the steps of uvicorn's `serve`. Those are not
public API, so `pyproject.toml` allows only tested versions.

A listener serves up to `capacity` connections, each holding a slot, and evicts only those that have long been idle.
Further (overflow) connections are accepted too, but get only a health probe response or a 503. When there are too many
of them, the oldest is closed to admit the newest, because Kubernetes restarts a member whose probes cannot connect.
"""

import asyncio
import socket
import ssl
import sys
import weakref
from collections.abc import Callable
from functools import partial
from typing import Final

import structlog
import uvicorn
from starlette.requests import Request
from starlette.types import ASGIApp
from uvicorn.protocols.http.h11_impl import H11Protocol
from uvicorn.server import ServerState

from sybline import limits
from sybline.tls.streams import attach_protocol
from sybline.util.acceptor import CLIENT_BACKLOG, Acceptor, listen
from sybline.util.fail_stop import Die, end_process, supervise
from sybline.util.port_slots import PortSlot, PortUsage
from sybline.util.tasks import retrieve_exception
from sybline.util.turn_budget import ConnectionWorkQueue

log = structlog.get_logger(__name__)

_FULL_LOG_INTERVAL_S: Final = 60.0
# Keys in a request's state.
_HAS_CERTIFICATE: Final = "client_certificate"
_TAKE_SLOT: Final = "take_slot"
_PORT_SLOT: Final = "port_slot"


def has_certificate(request: Request) -> bool:
    """Return whether the client presented a valid certificate."""
    return getattr(request.state, _HAS_CERTIFICATE, False)


def claim_connection_slot(request: Request) -> bool:
    """Return whether a request's connection is within the connection limit, claiming a slot for it if possible."""
    return bool(getattr(request.state, _TAKE_SLOT)())


def find_port_slot(request: Request) -> PortSlot | None:
    """Return the record of which virtual host's connection quota this request's connection is charged to."""
    return getattr(request.state, _PORT_SLOT, None)


class _Connection(H11Protocol):
    """An accepted connection, including one that is still in its TLS handshake."""

    opening: "asyncio.Task[None] | None" = None  # Attaches the socket and performs the TLS handshake.

    def __init__(self, config: uvicorn.Config, state: ServerState, slots: "_ConnectionSlots") -> None:
        super().__init__(config, state, {_TAKE_SLOT: partial(_claim_connection_slot, slots, weakref.ref(self))})
        self._slots = slots
        self.port_slot = self.app_state[_PORT_SLOT] = PortSlot(slots.usage, self._close_after_response)
        self._idle_timer: asyncio.TimerHandle | None = None  # The keep-alive timer at the last check.
        self._stalled_in: tuple[object, ...] = ()  # The request, which is None before the first one.

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]  # as uvicorn has it
        super().connection_made(transport)
        self.app_state[_HAS_CERTIFICATE] = bool(transport.get_extra_info("peercert"))

    def connection_lost(self, exc: Exception | None) -> None:
        self._slots.release(self)
        super().connection_lost(exc)
        self._unset_keepalive_if_required()  # After a reset, uvicorn leaves this timer running.

    def send_400_response(self, msg: str) -> None:
        if (error := sys.exception()) is not None:
            error.__traceback__ = None  # h11 raises it in a reference cycle that holds this connection.
        if self.cycle is not None and not self.cycle.response_complete:
            self.cycle.disconnected = True  # Its handler must not respond too.
        super().send_400_response(msg)

    def _close_after_response(self) -> None:
        self.cycle.default_headers = [*self.cycle.default_headers, (b"connection", b"close")]

    def abort(self) -> None:
        """Close the connection at once."""
        self._slots.release(self)
        if self.transport is not None:
            self.transport.abort()
        elif self.opening is not None:
            self.opening.cancel()

    def check_progress(self) -> None:
        """Close the connection if its client has stalled in the same request since the previous check."""
        earlier, self._stalled_in = self._stalled_in, (self.cycle,) if self.waits_for_client else ()
        if earlier and earlier == self._stalled_in:
            self.transport.abort()
        timer, self._idle_timer = self._idle_timer, self.timeout_keep_alive_task
        if timer is not None and timer is self._idle_timer:
            self._slots.mark_evictable(self)

    @property
    def is_still_idle(self) -> bool:
        """Return whether the connection has had no request since the last `check_progress`."""
        return self._idle_timer is not None and self._idle_timer is self.timeout_keep_alive_task

    @property
    def waits_for_client(self) -> bool:
        """Return whether the client has to send the rest of a request, or to read a response."""
        if self.transport.is_closing() or self.transport.get_write_buffer_size():
            return True
        if self.timeout_keep_alive_task is not None:  # It is idle between requests, which has its own timeout.
            return False
        if (cycle := self.cycle) is None or cycle.response_started:
            return True
        # The member holds back a body that waits for memory. That wait has the call's deadline.
        return cycle.more_body and not (self.flow.read_paused or cycle.waiting_for_100_continue)


class _ConnectionSlots:
    """Tracks a listener's connections: those within the connection limit, and the overflow beyond it."""

    def __init__(self, capacity: int) -> None:
        self._capacity = capacity
        self.usage = PortUsage("HTTP connections", capacity)
        self._now_s = asyncio.get_running_loop().time
        self._taken: set[_Connection] = set()
        self._overflow: dict[_Connection, float] = {}  # With the arrival time, oldest first.
        self._idle: dict[_Connection, None] = {}  # Those that offer their slot, longest idle first.
        self._next_log_s = 0.0

    def has_room(self) -> bool:
        """Return whether to accept a connection: there is room, or the oldest overflow connection may be evicted."""
        if len(self._taken) < self._capacity or len(self._overflow) < limits.HTTP_CONNECTIONS_MAX:
            return True
        return self._now_s() - next(iter(self._overflow.values())) >= limits.HTTP_OVERFLOW_S_MIN

    def add(self, connection: _Connection) -> None:
        """Count a new connection."""
        if len(self._taken) < self._capacity:
            self._taken.add(connection)
            return
        if len(self._overflow) >= limits.HTTP_CONNECTIONS_MAX:
            next(iter(self._overflow)).abort()
        self._overflow[connection] = self._now_s()

    def take(self, connection: _Connection) -> bool:
        """Give a connection a slot if possible, evicting an idle connection if needed. Return whether it has one."""
        if connection in self._overflow:
            while self._idle and len(self._taken) >= self._capacity:
                del self._idle[idle := next(iter(self._idle))]
                if idle.is_still_idle:
                    idle.abort()
            if len(self._taken) < self._capacity:
                del self._overflow[connection]
                self._taken.add(connection)
            elif self._now_s() >= self._next_log_s:
                self._next_log_s = self._now_s() + _FULL_LOG_INTERVAL_S
                log.warning("http_connection_limit_reached", limit=self._capacity)
        return connection in self._taken

    def mark_evictable(self, connection: _Connection) -> None:
        """Mark an idle connection as evictable, so that a client that leaks connections cannot hold all slots."""
        if connection in self._taken:
            self._idle[connection] = None

    def release(self, connection: _Connection) -> None:
        """Stop tracking a connection. This is idempotent."""
        connection.port_slot.release()
        self._taken.discard(connection)
        self._idle.pop(connection, None)
        self._overflow.pop(connection, None)


def _claim_connection_slot(slots: _ConnectionSlots, reference: "weakref.ref[_Connection]") -> bool:
    """Claim a slot for a connection. The reference is weak to avoid a cycle through the request's state."""
    connection = reference()
    return connection is not None and slots.take(connection)


class HttpServer:
    """Serves one application on one port."""

    def __init__(
        self,
        app: ASGIApp,
        host: str,
        port: int,
        *,
        purpose: str = "HTTP",
        capacity: int = 0,
        tls: Callable[[], ssl.SSLContext] | None = None,
        die: Die = end_process,
    ) -> None:
        """Prepare the listener.

        Args:
            app: Handles the requests.
            host: The address to listen on.
            port: 0 lets the system choose a port; the attribute `port` has it after the start.
            purpose: Names the listener in errors.
            capacity: The number of client slots; see `claim_connection_slot`.
            tls: Returns the context for the next connection. None means plain text.
            die: Called if a background task fails.
        """
        self._die = die
        self._host = host
        self.port = port
        self._purpose = purpose
        self._capacity = capacity
        self._tls = tls
        self._lane = ConnectionWorkQueue()
        self._config = uvicorn.Config(
            app,
            http="h11",
            ws="none",
            lifespan="off",
            log_config=None,
            access_log=False,
            h11_max_incomplete_event_size=2 * limits.JWT_BYTES_MAX,  # The head may have a JWT in base64.
            server_header=False,
            proxy_headers=False,
            timeout_keep_alive=limits.PROXY_KEEP_ALIVE_S,
            timeout_graceful_shutdown=limits.HTTP_STOP_S,
        )
        self._server = uvicorn.Server(self._config)
        self._acceptor: Acceptor | None = None
        self._openings: set[asyncio.Task[None]] = set()
        self._housekeeping: list[asyncio.Task[None]] = []

    async def start(self) -> None:
        """Start listening and serving requests.

        Raises:
            OSError: the port cannot be used. The text names it.
        """
        listener = listen(self._host, self.port, purpose=self._purpose, backlog=CLIENT_BACKLOG)
        self.port = listener.getsockname()[1]
        self._config.load()
        self._server.lifespan = self._config.lifespan_class(self._config)
        await self._server.startup([])  # uvicorn gets no listening socket.
        slots = _ConnectionSlots(self._capacity)
        self._acceptor = Acceptor(
            listener,
            accepted=partial(self._on_accepted, slots),
            failed=self._accept_failed,
            has_room=slots.has_room,
            lane=self._lane,
        )
        self._housekeeping = [
            supervise(self._server.main_loop(), name="http clock", die=self._die),
            supervise(self._close_stalled_connections(), name="http housekeeping", die=self._die),
        ]

    def stop_listening(self) -> None:
        """Close the port, so that proxies try another member. Open connections are served until `stop`."""
        if self._acceptor is not None:
            self._acceptor.close()

    async def stop(self) -> None:
        """Close the listener, give responses in flight HTTP_STOP_S to finish, and close the connections."""
        if self._acceptor is None:
            return
        self._acceptor.close()
        self._acceptor = None
        await self._finish_pending_accepts()
        for task in self._housekeeping:
            task.cancel()
        self._housekeeping = []
        await self._server.shutdown()

    async def _finish_pending_accepts(self) -> None:
        """Wait until accepted sockets have become connections, which the server then closes. Cancel the slow ones.

        Cancelling is a last resort: uvloop does not notify a connection that is cancelled while it opens, so the server
        could wait for it.
        """
        if not self._openings:
            return
        _, slow = await asyncio.wait(self._openings, timeout=limits.HTTP_STOP_S)
        for opening in slow:
            opening.cancel()
        await asyncio.gather(*slow, return_exceptions=True)

    # --- connections ---
    def _on_accepted(self, slots: _ConnectionSlots, accepted: socket.socket) -> None:
        connection = _Connection(self._config, self._server.server_state, slots)
        connection.opening = opening = asyncio.create_task(self._attach_socket(connection, accepted))
        slots.add(connection)
        self._openings.add(opening)
        opening.add_done_callback(partial(self._on_attach_done, connection, accepted))

    async def _attach_socket(self, connection: _Connection, accepted: socket.socket) -> None:
        """Attach an accepted socket to its connection. With TLS, this includes the handshake."""
        try:
            tls = None if self._tls is None else self._tls()
            await attach_protocol(accepted, connection, tls, self._lane, timeout_s=limits.HTTP_TLS_S)
        except OSError as error:  # The client has gone, or does not speak TLS.
            log.debug("http_connection_failed", error=repr(error))
            connection.opening = None
            connection.abort()
            accepted.close()
        except asyncio.CancelledError:  # uvloop does not notify the connection.
            if connection.transport is not None:
                connection.transport.abort()
            self._server.server_state.connections.discard(connection)
            raise

    def _on_attach_done(self, connection: _Connection, accepted: socket.socket, opening: asyncio.Task[None]) -> None:
        self._openings.discard(opening)
        connection.opening = None
        if opening.cancelled():  # It may have been cancelled before it started.
            retrieve_exception(opening)
            accepted.close()

    def _accept_failed(self, error: OSError) -> None:
        log.warning("http_accept_failed", error=str(error))

    async def _close_stalled_connections(self) -> None:
        """Close connections whose client has stalled while sending a request or reading a response.

        uvicorn would wait forever. A request that the member is still serving, such as a long poll, has its own
        deadline.
        """
        while True:
            await asyncio.sleep(limits.HTTP_STUCK_S)
            self._check_progress()

    def _check_progress(self) -> None:
        for connection in list(self._server.server_state.connections):
            if isinstance(connection, _Connection):
                connection.check_progress()
