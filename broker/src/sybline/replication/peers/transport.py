"""The connections between members: listening, dialling, and one live connection for each peer.

Of two members, one dials. The other dials only after it has had no connection for a while. If a peer has several
connections, only the newest is used, because two at once would reorder messages. The membership decides which peers to
dial (`set_links`), but any authenticated member may connect.

The transport does not parse messages: a frame is a kind and a body. It never unpickles anything, and checks the
length of a frame before it waits for the bytes.

Frame: u32 length of the rest (little endian), u8 kind, body. Kind 0 with an empty body is a keepalive.
"""

import asyncio
import random
import secrets
import socket
import ssl
from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from typing import Protocol

import structlog

from sybline import limits
from sybline.addresses import host_and_port
from sybline.errors import Unreachable
from sybline.membership.admission import Introduction, Rejection
from sybline.replication.counters import Counters
from sybline.replication.peers.handshake import (
    NONCE_BYTES,
    Handshake,
    HandshakeParameters,
    HandshakeRejected,
    RejectedByPeer,
)
from sybline.replication.peers.peer_connection import (
    KEEPALIVE_KIND,
    PeerConnection,
    PeerSecurity,
    Probe,
    remote_address,
)
from sybline.storage.identity import Identity
from sybline.util.acceptor import Acceptor, listen
from sybline.util.fail_stop import ExitOnError
from sybline.util.rate_limited_warnings import RateLimitedWarnings

log = structlog.get_logger(__name__)

CONNECT_TIMEOUT_S = 2.0  # including the time to resolve the name
HANDSHAKE_TIMEOUT_S = 5.0
TLS_TIMEOUT_S = 3.0  # shorter than HANDSHAKE_TIMEOUT_S, so that there is a connection to close after that time
CLOSE_TIMEOUT_S = 1.0  # for queued frames when this member stops
CHECK_INTERVAL_S = 1.0  # between keepalives, and between checks for silence
SILENT_CHECKS_MAX = 4  # a peer that was silent for more checks in a row is disconnected
REDIAL_S_FIRST = 0.1
REDIAL_S_MAX = 1.0
REDIAL_FACTOR = 1.6
STAND_IN_S = 3.0  # after this time without a connection the other side dials too
OPENINGS_MAX = 64  # limit on connections that are not authenticated yet


class Receiver(Protocol):
    """Receives all incoming frames (`PeerDispatcher`). It is called on the loop, but never inside `send` or `flush`."""

    def connected(self, peer: int) -> None: ...

    def disconnected(self, peer: int) -> None: ...

    def frame(self, peer: int, kind: int, body: memoryview) -> None:
        """Handle a frame. The view is valid during this call only. BadFrame closes the connection."""


class Admission(Protocol):
    """Introduces this member to its peers, and decides which of them may connect (`PeerDirectory`)."""

    def handshake_hello(self) -> Introduction: ...

    def check_admission(self, peer: Introduction) -> Rejection | None: ...

    def rejected_by(self, member: int, rejection: Rejection) -> None:
        """Handle a rejection by an authenticated member."""


@dataclass(frozen=True, slots=True)
class Link:
    """The connection parameters of a peer."""

    addresses: tuple[str, ...]  # "host:port"; they are tried in turn
    dials: bool  # whether this side dials


@dataclass(frozen=True, slots=True)
class TransportSettings:
    """The listen address, identity and credentials of this member."""

    identity: Identity
    listen_host: str
    listen_port: int  # 0 picks any free port
    secret: bytes = b""
    tls: PeerSecurity | None = None  # if None, peers use plain TCP


class PeerTransport:
    """The connections of this member to its peers."""

    def __init__(
        self, settings: TransportSettings, *, rng: random.Random, counters: Counters, edge: ExitOnError
    ) -> None:
        """`edge` guards the listening and dialling tasks: an unexpected error in one stops the member."""
        self._settings = settings
        self._receiver: Receiver  # `start` sets both, and nothing arrives before
        self._admission: Admission
        self._edge = edge
        self._rng = rng
        self._counters = counters
        self._links: dict[int, Link] = {}
        self._dialling: dict[int, asyncio.Task[None]] = {}
        self._live: dict[int, PeerConnection] = {}
        self._openings: dict[PeerConnection, asyncio.TimerHandle] = {}
        self._unflushed: set[PeerConnection] = set()
        self._flush_handle: asyncio.Handle | None = None
        self._acceptor: Acceptor | None = None
        self._accepting: dict[PeerConnection, asyncio.Task[None]] = {}
        self._tasks: list[asyncio.Task[None]] = []
        self._unauthenticated_warnings = RateLimitedWarnings()  # for unauthenticated connections
        self._member_warnings = (
            RateLimitedWarnings()
        )  # separate, so that unauthenticated clients cannot use up the quota
        self._is_stopping = False

    @property
    def port(self) -> int:
        """Return the port it listens on."""
        assert self._acceptor is not None
        return self._acceptor.port

    def is_connected(self, peer: int) -> bool:
        connection = self._live.get(peer)
        return connection is not None and not connection.is_closing

    def max_supported_state_version(self, peer: int) -> int:
        """Return the newest state version that a peer supports, or 0 if it is not connected."""
        connection = self._live.get(peer)
        if connection is None or connection.is_closing or connection.handshake.other is None:
            return 0
        return connection.handshake.other.known_state_version

    def unsent_bytes(self, peer: int) -> int:
        """Return how many bytes wait to be sent to a peer."""
        connection = self._live.get(peer)
        return 0 if connection is None else connection.unsent_bytes

    async def start(self, receiver: Receiver, admission: Admission) -> None:
        """Listen, and dial the peers that `set_links` names.

        Raises:
            OSError: it cannot listen on the address.
        """
        self._receiver, self._admission = receiver, admission
        loop = asyncio.get_running_loop()
        listener = await loop.run_in_executor(
            None, partial(listen, self._settings.listen_host, self._settings.listen_port, purpose="members")
        )
        self._acceptor = Acceptor(listener, accepted=self._on_accepted, failed=self._accept_failed)
        self._tasks.append(self._edge.spawn(self._check_keepalives()))

    def set_links(self, links: Mapping[int, Link]) -> None:
        """Set the peers. Connections to peers that are not among them are closed."""
        if self._is_stopping:
            return
        gone = self._links.keys() - links.keys()
        self._links = dict(links)
        for peer in gone:
            self._dialling.pop(peer).cancel()
            if peer in self._live:
                self._live[peer].flush()
                self._live[peer].close()
        for peer in sorted(links.keys() - self._dialling.keys()):
            self._dialling[peer] = self._edge.spawn(self._keep_connected(peer))

    async def identify(self, address: str) -> Introduction:
        """Return the member that listens at "host:port". The caller sets the timeout.

        Raises:
            Unreachable: no member of this cluster listens there.
        """
        probe = Probe()
        handshake = Handshake(self._handshake_parameters(), dials=True, is_probe=True)
        connection = PeerConnection(probe, handshake, self._settings.tls)
        try:
            await self._open_connection(address, connection)
            return await probe.response()
        except (OSError, ValueError) as error:
            raise Unreachable(str(error)) from error
        finally:
            connection.abort()

    async def stop(self) -> None:
        """Send queued frames and close all connections."""
        self._is_stopping = True
        self.flush()
        if self._acceptor is not None:
            self._acceptor.close()
        tasks = [*self._tasks, *self._dialling.values(), *self._accepting.values()]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        closing = [*self._live.values(), *self._openings]
        for connection in closing:
            connection.close()
        try:
            async with asyncio.timeout(CLOSE_TIMEOUT_S):
                for connection in closing:
                    await connection.closed.wait()
        except TimeoutError:
            for connection in closing:
                connection.abort()

    def send(self, peer: int, kind: int, *parts: bytes) -> bool:
        """Queue a frame for a peer; its body may come in parts. Return False if there is no connection.

        A peer that does not read its frames is disconnected, because they would fill this member's memory.
        """
        connection = self._live.get(peer)
        if connection is None or connection.is_closing:
            return False
        connection.queue(kind, *parts)
        if connection.unsent_bytes > limits.PEER_WRITE_BUFFER_BYTES_MAX:
            self._counters.peer_stalled += 1
            log.warning("peer_stalled", peer=peer, unsent_bytes=connection.unsent_bytes)
            connection.abort()
            return False
        self._unflushed.add(connection)
        if self._flush_handle is None:
            self._flush_handle = asyncio.get_running_loop().call_soon(self.flush)
        return True

    def flush(self) -> None:
        """Write the queued frames. This also happens at the end of each turn of the loop."""
        if self._flush_handle is None:
            return
        self._flush_handle.cancel()
        self._flush_handle = None
        unflushed, self._unflushed = self._unflushed, set()
        for connection in unflushed:
            connection.flush()

    # --- connection events (peer_connection.ConnectionOwner) ---
    def on_opened(self, connection: PeerConnection) -> None:
        """Use this connection for its peer from now on, and close an older one."""
        self._cancel_handshake_timer(connection)
        peer = connection.peer
        assert peer is not None
        older = self._live.pop(peer, None)
        if older is not None:
            log.info("peer_reconnected", peer=peer)
            older.abort()
            self._receiver.disconnected(peer)
        self._live[peer] = connection
        log.info("peer_connected", peer=peer, address=connection.remote_address)
        self._receiver.connected(peer)

    def on_rejected(self, connection: PeerConnection, error: HandshakeRejected) -> None:
        """Count and log a failed handshake. `Admission.rejected_by` decides what a rejection by a member means."""
        if isinstance(error, RejectedByPeer):
            self._log_rejection(self._member_warnings, connection.remote_address, str(error))
            self._admission.rejected_by(error.member, error.rejection)
        else:
            self._log_rejection(self._unauthenticated_warnings, connection.remote_address, str(error))

    def _log_rejection(self, warnings: RateLimitedWarnings, address: str, reason: str) -> None:
        """Count and log a rejection."""
        self._counters.handshakes_rejected += 1
        warnings.warn("peer_refused", address=address, reason=reason)

    def frame(self, connection: PeerConnection, kind: int, body: memoryview) -> None:
        """Pass on a frame, unless a newer connection has replaced this one."""
        peer = connection.peer
        if peer is not None and self._live.get(peer) is connection:
            self._receiver.frame(peer, kind, body)

    def on_bad_frame(self, connection: PeerConnection, reason: str) -> None:
        """Count and log a frame that could not be read."""
        self._counters.peer_frames_rejected += 1
        peer, address = connection.peer, connection.remote_address
        if peer is None:
            self._unauthenticated_warnings.warn("peer_frame_refused", address=address, reason=reason)
        else:
            log.warning("peer_frame_refused", peer=peer, address=address, reason=reason)

    def on_closed(self, connection: PeerConnection) -> None:
        """Forget a lost connection."""
        self._cancel_handshake_timer(connection)
        self._unflushed.discard(connection)
        peer = connection.peer
        if peer is None or self._live.get(peer) is not connection:
            return
        del self._live[peer]
        self._counters.peer_connections_lost += 1
        if not self._is_stopping:
            log.info("peer_disconnected", peer=peer)
            self._receiver.disconnected(peer)

    # --- listening ---
    def _on_accepted(self, accepted: socket.socket) -> None:
        with self._edge:
            if len(self._openings) >= OPENINGS_MAX:
                self._close_oldest_handshake()
            connection = self._new_connection(Handshake(self._handshake_parameters(), dials=False))
            task = self._edge.spawn(self._open_accepted_socket(accepted, connection))
            self._accepting[connection] = task
            task.add_done_callback(partial(self._on_open_done, accepted, connection))

    def _close_oldest_handshake(self) -> None:
        """Close the oldest unauthenticated connection. It is unlikely to be a peer, as peers authenticate quickly."""
        oldest = next((each for each in self._openings if not each.handshake.is_dialer), None)
        if oldest is None:
            return
        self._cancel_handshake_timer(oldest)
        oldest.abort()
        if oldest in self._accepting:  # during a TLS handshake there is no transport to abort yet
            self._accepting[oldest].cancel()

    async def _open_accepted_socket(self, accepted: socket.socket, connection: PeerConnection) -> None:
        tls = self._settings.tls
        address = remote_address(accepted)
        try:
            await asyncio.get_running_loop().connect_accepted_socket(
                lambda: connection,
                accepted,
                ssl=None if tls is None else tls.server_context(),
                ssl_handshake_timeout=None if tls is None else TLS_TIMEOUT_S,
            )
        except OSError as error:
            accepted.close()
            self._log_tls_failure(address, error)

    def _on_open_done(self, accepted: socket.socket, connection: PeerConnection, task: asyncio.Task[None]) -> None:
        del self._accepting[connection]
        self._discard_unopened_connection(connection)
        if task.cancelled():  # perhaps before its first step
            accepted.close()

    def _accept_failed(self, error: OSError) -> None:
        self._counters.peer_accept_errors += 1
        log.warning("peer_accept_failed", error=str(error))

    # --- dialling ---
    async def _keep_connected(self, peer: int) -> None:
        """Keep a connection to the peer until it is removed from the links."""
        delay_s, attempts = REDIAL_S_FIRST, 0
        while True:
            live = self._live.get(peer)
            if live is not None:
                await live.closed.wait()
                delay_s = REDIAL_S_FIRST
            elif self._links[peer].dials or await self._is_dial_overdue(peer):
                connection = await self._connect(peer, attempts)
                if connection is not None:
                    await connection.closed.wait()
                if connection is None or connection.peer is None:
                    attempts += 1
                else:
                    delay_s = REDIAL_S_FIRST
            await asyncio.sleep(delay_s * self._rng.uniform(0.5, 1.5))
            delay_s = min(delay_s * REDIAL_FACTOR, REDIAL_S_MAX)

    async def _is_dial_overdue(self, peer: int) -> bool:
        """Wait for the peer to connect, and return True if it has not: its configuration may lack this member."""
        await asyncio.sleep(STAND_IN_S * self._rng.uniform(0.7, 1.3))
        return peer not in self._live

    async def _connect(self, peer: int, attempt: int) -> PeerConnection | None:
        """Try the next address of the peer."""
        addresses = self._links[peer].addresses
        if not addresses:
            return None
        address = addresses[attempt % len(addresses)]
        connection = self._new_connection(Handshake(self._handshake_parameters(), dials=True, expected=peer))
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT_S):
                await self._open_connection(address, connection)
        except (OSError, ValueError) as error:  # TimeoutError is an OSError
            log.debug("peer_unreachable", peer=peer, address=address, error=repr(error))
            self._log_tls_failure(address, error)
            return None
        finally:
            self._discard_unopened_connection(connection)
        return connection

    async def _open_connection(self, address: str, connection: PeerConnection) -> None:
        """Connect to an address. The name is resolved again each time, outside the loop.

        Raises:
            OSError: the connection or TLS failed.
            ValueError: it is not an address.
        """
        host, port = host_and_port(address)
        tls = self._settings.tls
        await asyncio.get_running_loop().create_connection(
            lambda: connection,
            host,
            port,
            ssl=None if tls is None else tls.client_context(),
            server_hostname=None if tls is None else host.removesuffix("."),
        )

    # --- connections ---
    def _handshake_parameters(self) -> HandshakeParameters:
        return HandshakeParameters(
            self._settings.identity,
            self._admission.handshake_hello(),
            self._settings.secret,
            self._admission.check_admission,
            secrets.token_bytes(NONCE_BYTES),
        )

    def _new_connection(self, handshake: Handshake) -> PeerConnection:
        connection = PeerConnection(self, handshake, self._settings.tls)
        loop = asyncio.get_running_loop()
        self._openings[connection] = loop.call_later(HANDSHAKE_TIMEOUT_S, connection.abort)
        return connection

    def _log_tls_failure(self, address: str, error: Exception) -> None:
        """Count and log an error of TLS. Other errors mean only that the connection was lost."""
        if isinstance(error, ssl.SSLError):
            self._log_rejection(self._unauthenticated_warnings, address, f"TLS: {error.args[-1]}")

    def _discard_unopened_connection(self, connection: PeerConnection) -> None:
        """Drop a connection that never opened, so that it does not count toward the limit on pending handshakes."""
        if connection.is_closing:
            self._cancel_handshake_timer(connection)

    def _cancel_handshake_timer(self, connection: PeerConnection) -> None:
        timer = self._openings.pop(connection, None)
        if timer is not None:
            timer.cancel()

    async def _check_keepalives(self) -> None:
        """Send keepalives, and disconnect peers that are silent.

        The timeout is a number of consecutive checks without data, not a duration. Otherwise a pause of this process
        would disconnect healthy peers whose frames are still in the socket buffer.
        """
        while True:
            await asyncio.sleep(CHECK_INTERVAL_S)
            for peer, connection in list(self._live.items()):
                self.send(peer, KEEPALIVE_KIND, b"")
                if connection.count_idle_keepalive_checks() > SILENT_CHECKS_MAX:
                    log.warning("peer_silent", peer=peer, checks=SILENT_CHECKS_MAX)
                    connection.abort()
