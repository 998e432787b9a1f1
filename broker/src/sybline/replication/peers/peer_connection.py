"""One TCP connection to a peer: framing, buffers, and the member at the other end.

A connection has its receive buffer, the frames queued for the next write, and its handshake. The transport decides what
a frame means, and which of a peer's connections is the live one. A `Probe` opens a connection only to ask which member
is there.
"""

import asyncio
import socket
import ssl
import struct
from collections.abc import Mapping
from typing import Any, Protocol, cast

from sybline import limits
from sybline.addresses import join_address
from sybline.errors import Unreachable
from sybline.membership.admission import Introduction
from sybline.replication.peers.handshake import HANDSHAKE_FRAME_BYTES_MAX, Handshake, HandshakeKind, HandshakeRejected
from sybline.replication.raft.messages import BadFrame
from sybline.util.binary import join_small_buffers


class PeerSecurity(Protocol):
    """The certificates of this member.

    They are requested for each connection, so a renewed certificate is used from the next one on.
    """

    def server_context(self) -> ssl.SSLContext:
        """Return the context for an accepted connection. It requires a certificate."""

    def client_context(self) -> ssl.SSLContext:
        """Return the context for dialling a member. It checks the host name."""

    def rejection_reason(self, certificate: Mapping[str, Any] | None) -> str:
        """Return why a valid certificate does not belong to a member, or "" if it does."""


KEEPALIVE_KIND = 0
RECEIVE_BUFFER_BYTES = limits.APPEND_BYTES_MAX + 64 * limits.KIB  # a full append message with its frame
FREE_BYTES_MIN = 16 * limits.KIB  # free space that each read gets at least
_LENGTH = struct.Struct("<I")
_HEADER = struct.Struct("<IB")


class ConnectionOwner(Protocol):
    """Receives the frames and lifecycle events of a `PeerConnection`."""

    def on_opened(self, connection: "PeerConnection") -> None:
        """The handshake succeeded, and `connection.peer` is set."""

    def on_rejected(self, connection: "PeerConnection", error: HandshakeRejected) -> None:
        """The handshake failed. The connection closes itself."""

    def frame(self, connection: "PeerConnection", kind: int, body: memoryview) -> None:
        """A frame arrived after the handshake. The view is valid during this call only. May raise BadFrame."""

    def on_bad_frame(self, connection: "PeerConnection", reason: str) -> None:
        """A frame could not be read. The connection closes itself."""

    def on_closed(self, connection: "PeerConnection") -> None:
        """The connection is closed."""


class PeerConnection(asyncio.BufferedProtocol):
    """One connection, dialled or accepted."""

    def __init__(self, owner: ConnectionOwner, handshake: Handshake, security: PeerSecurity | None = None) -> None:
        """With `security`, the handshake begins only if the other side has a member's certificate."""
        self._owner = owner
        self.handshake = handshake
        self._security = security
        self._transport: asyncio.Transport | None = None
        self._buffer = bytearray(limits.KIB * 4)  # it grows after the handshake
        self._view = memoryview(self._buffer)
        self._start = 0  # offset of the first unconsumed byte
        self._end = 0  # offset after the last received byte
        self._frame_bytes_max = HANDSHAKE_FRAME_BYTES_MAX
        self._queued: list[bytes] = []
        self._queued_bytes = 0
        self.peer: int | None = None  # set by the handshake
        self.closed = asyncio.Event()
        self._is_aborted = False
        self._received_something = True  # since the last call of `count_idle_keepalive_checks`
        self._silent_checks = 0

    @property
    def is_closing(self) -> bool:
        return self._transport is None or self._transport.is_closing()

    @property
    def unsent_bytes(self) -> int:
        """Return how many bytes wait to be sent."""
        written = 0 if self._transport is None else self._transport.get_write_buffer_size()
        return self._queued_bytes + written

    @property
    def remote_address(self) -> str:
        return _format_socket_address(None if self._transport is None else self._transport.get_extra_info("peername"))

    def queue(self, kind: int, *parts: bytes) -> None:
        """Queue a frame for the next `flush`."""
        size = sum(map(len, parts))
        self._queued.append(_HEADER.pack(size + 1, kind))
        self._queued += parts
        self._queued_bytes += size + _HEADER.size

    def flush(self) -> None:
        """Write the queued frames.

        Small buffers are concatenated, so that each does not become its own TLS record. Large buffers are written
        separately: TLS allocates one output buffer per write, and allocations of `LARGE_BUFFER_BYTES` or more incur a
        page fault per memory page.
        """
        parts, transport = self._queued, self._transport
        self._queued, self._queued_bytes = [], 0
        if parts and transport is not None:
            for part in join_small_buffers(parts):
                if transport.is_closing():  # A write that fails closes it.
                    break
                transport.write(part)

    def count_idle_keepalive_checks(self) -> int:
        """Record a keepalive check, and return the number of consecutive checks with no data received."""
        self._silent_checks = 0 if self._received_something else self._silent_checks + 1
        self._received_something = False
        return self._silent_checks

    def close(self) -> None:
        """Close the connection after the written bytes were sent."""
        if self._transport is not None:
            self._transport.close()
        else:
            self.closed.set()

    def abort(self) -> None:
        """Close the connection immediately and drop unsent bytes.

        If it is still connecting, it is closed once established.
        """
        self._is_aborted = True
        if self._transport is not None:
            self._transport.abort()

    # --- asyncio.BufferedProtocol ---
    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        if self._is_aborted:
            self._transport.abort()
            return
        try:
            self._check_certificate(self._transport)
        except HandshakeRejected as error:
            self._reject(error)
        else:
            self._send_handshake_frames(self.handshake.first_frames())

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._queued = []
        self.closed.set()
        self._owner.on_closed(self)

    def get_buffer(self, sizehint: int) -> memoryview:
        if len(self._buffer) - self._end < FREE_BYTES_MIN and self._start:
            self._compact_buffer(len(self._buffer))
        return self._view[self._end :]

    def buffer_updated(self, nbytes: int) -> None:
        self._end += nbytes
        self._received_something = True
        try:
            self._dispatch_frames()
        except BadFrame as error:
            self._owner.on_bad_frame(self, str(error))
            self.abort()
        except HandshakeRejected as error:
            self._reject(error)

    # --- reading ---
    def _dispatch_frames(self) -> None:
        while (unread := self._end - self._start) >= _LENGTH.size and not self.is_closing:
            (length,) = _LENGTH.unpack_from(self._buffer, self._start)
            if not 1 <= length <= self._frame_bytes_max:
                raise BadFrame(f"invalid frame length: {length} bytes, expected 1 to {self._frame_bytes_max}")
            if unread < _LENGTH.size + length:
                self._ensure_buffer_capacity(_LENGTH.size + length)
                return
            at = self._start + _LENGTH.size
            self._start = at + length
            kind, body = self._buffer[at], self._view[at + 1 : self._start]
            if self.peer is None:
                self._continue_handshake(kind, body)
            elif kind != KEEPALIVE_KIND:
                self._owner.frame(self, kind, body)
        if self._start == self._end:
            self._reset_buffer()

    def _continue_handshake(self, kind: int, body: memoryview) -> None:
        self._send_handshake_frames(self.handshake.on_frame(kind, bytes(body)))
        if self.handshake.is_done:
            self.peer = self.handshake.peer
            self._frame_bytes_max = limits.FRAME_BYTES_MAX
            self._owner.on_opened(self)

    def _reset_buffer(self) -> None:
        """Rewind the buffer after every byte was consumed. An oversized buffer is replaced by a normal one."""
        self._start = self._end = 0
        if self.peer is not None and len(self._buffer) != RECEIVE_BUFFER_BYTES:
            self._reallocate_buffer(RECEIVE_BUFFER_BYTES)

    def _ensure_buffer_capacity(self, frame_bytes: int) -> None:
        if self._start + frame_bytes > len(self._buffer):
            self._compact_buffer(max(frame_bytes, len(self._buffer)))

    def _compact_buffer(self, capacity: int) -> None:
        """Move the remaining bytes to the front of a buffer of `capacity` bytes."""
        unread = self._end - self._start
        if capacity == len(self._buffer):
            self._view[:unread] = self._view[self._start : self._end]
        else:
            self._reallocate_buffer(capacity)
        self._start, self._end = 0, unread

    def _reallocate_buffer(self, capacity: int) -> None:
        """Allocate a new buffer, because the old one cannot be resized while the event loop may reference it."""
        buffer = bytearray(capacity)
        view = memoryview(buffer)
        view[: self._end - self._start] = self._view[self._start : self._end]
        self._buffer, self._view = buffer, view

    # --- the handshake ---
    def _check_certificate(self, transport: asyncio.Transport) -> None:
        if self._security is None:
            return
        reason = self._security.rejection_reason(transport.get_extra_info("peercert"))
        if reason:
            raise HandshakeRejected(reason)

    def _send_handshake_frames(self, frames: list[tuple[HandshakeKind, bytes]]) -> None:
        for kind, body in frames:
            self.queue(kind, body)
        self.flush()

    def _reject(self, error: HandshakeRejected) -> None:
        self._send_handshake_frames(error.frames)
        self._owner.on_rejected(self, error)
        self.close()


class Probe:
    """A `ConnectionOwner` that only identifies the member at an address, and then disconnects."""

    def __init__(self) -> None:
        self._response: asyncio.Future[Introduction] = asyncio.get_running_loop().create_future()

    async def response(self) -> Introduction:
        """Return the member that responded.

        Raises:
            Unreachable: no member of this cluster responded.
        """
        return await self._response

    # --- peer_connection.ConnectionOwner ---
    def on_opened(self, connection: PeerConnection) -> None:
        """Store the identity that the peer announced in the handshake, and close the connection."""
        introduction = connection.handshake.other
        if introduction is not None and not self._response.done():
            self._response.set_result(introduction)
        connection.close()

    def on_rejected(self, connection: PeerConnection, error: HandshakeRejected) -> None:
        """Fail with the reason for the rejection."""
        self._fail(str(error))

    def frame(self, connection: PeerConnection, kind: int, body: memoryview) -> None:
        """Ignore frames, because a probe sends no request."""

    def on_bad_frame(self, connection: PeerConnection, reason: str) -> None:
        """Fail, because the response is not in the peer protocol."""
        self._fail(reason)

    def on_closed(self, connection: PeerConnection) -> None:
        """Fail, because the connection was closed."""
        self._fail("the connection was closed")

    def _fail(self, reason: str) -> None:
        if not self._response.done():
            self._response.set_exception(Unreachable(reason))


def remote_address(accepted: socket.socket) -> str:
    """Return the address of the other side, for the log."""
    try:
        return _format_socket_address(accepted.getpeername())
    except OSError:  # it was closed before
        return _format_socket_address(None)


def _format_socket_address(name: tuple[Any, ...] | None) -> str:
    """Format a socket address."""
    if name is None:
        return "unknown"
    host, port, *_ = name
    # A dual-stack socket reports an IPv4 address with this prefix.
    return join_address(host.removeprefix("::ffff:"), port)
