"""The socket of a connection: it splits incoming bytes into frames, and applies backpressure in both directions."""

import asyncio
import socket
from collections.abc import Callable, Hashable
from contextlib import ExitStack
from typing import Final, Protocol, cast

from sybline import limits
from sybline.addresses import join_address
from sybline.amqp_codec.frames import FRAME_END, FRAME_HEAD, METHOD_FRAME, PROTOCOL_HEADER
from sybline.service.amqp_model.errors import AmqpError, ReplyCode

_WRITE_BUFFER_BYTES: Final = 128 * limits.KIB  # Deliveries wait while the client has this much unread.
# Replies may exceed it by this much before reading stops. A blocking client reads nothing until it has written all.
_REPLY_BYTES_MAX: Final = 256 * limits.KIB
_METHODS_PER_TURN: Final = 128  # While virtual hosts take turns.
_NEXT_METHOD: Final = bytes((FRAME_END, METHOD_FRAME))  # This is rare in bodies.
_TURN_BYTES_MIN: Final = 8 * limits.KIB  # A smaller read never waits for its turn.
_HEAD_BYTES: Final = FRAME_HEAD.size
_unpack_head = FRAME_HEAD.unpack_from


class WireListener(Protocol):
    """The callbacks through which the socket notifies its connection."""

    def on_protocol_header(self) -> None: ...

    def on_frame(self, kind: int, channel: int, payload: bytes) -> None: ...

    def on_read_end(self) -> None:
        """Handle the end of a socket read, after all its frames."""

    def defer_read_for_vhost_fairness(self, read: Callable[[], None]) -> bool:
        """If other virtual hosts need the event loop, defer `read` and return True."""

    def on_framing_error(self, error: AmqpError) -> None:
        """Handle a malformed frame. Reading stops."""

    def on_lost(self) -> None: ...


class AmqpWire(asyncio.Protocol):
    """The asyncio protocol of one AMQP socket."""

    _transport: asyncio.Transport

    def __init__(self, listener: WireListener) -> None:
        self._listener = listener  # It exists until `detach`.
        self._is_detached = False
        self.address = ""
        self.has_certificate = False
        self.frame_bytes_max = limits.AMQP_LOGIN_FRAME_BYTES_MAX
        self.is_open = False
        self.is_admitted = False  # The client has logged in, and may send without limit.
        self._login_bytes = 0
        self.has_read = self.has_written = False  # The heartbeat timer resets them.
        self.lost = asyncio.Event()
        self.writable = asyncio.Event()
        self.writable.set()
        self._partial = bytearray()  # The beginning of a frame.
        self._unread = b""  # It waits for its turn.
        self._needed = len(PROTOCOL_HEADER)  # How many bytes it takes to go on.
        self._is_greeted = self._is_out_of_step = False
        self._reply_bytes = 0  # Written since the client stopped reading.
        self._pauses: set[Hashable] = set()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        self._transport.set_write_buffer_limits(_WRITE_BUFFER_BYTES)
        self.is_open = True
        if self._is_detached:
            self.abort()
        host, port, *_ = transport.get_extra_info("peername") or ("unknown", 0)
        self.address = join_address(host.removeprefix("::ffff:"), port)
        self.has_certificate = bool(transport.get_extra_info("peercert"))

    def read_certificate(self) -> bytes:
        """Return the client's certificate as PEM, or b"" if it has sent none."""
        return self._transport.get_extra_info("peercert_pem") or b""

    def eof_received(self) -> None:
        """Close the connection when the client half-closes it.

        Otherwise the transport would stay open until the client has read everything, and drop deliveries meanwhile.
        """
        asyncio.get_running_loop().call_soon(self.abort)  # TLS does not expect an abort within this callback.

    def connection_lost(self, exc: Exception | None) -> None:
        self.is_open = False
        self.lost.set()
        self.writable.set()
        if not self._is_detached:
            self._read_buffered(len(self._unread))
            self._listener.on_lost()

    def detach(self) -> None:
        """Close the socket, and drop the references to the connection, which has ended."""
        self.abort()
        self._is_detached = self._is_out_of_step = True
        self._unread = b""
        self._pauses.clear()
        del self._listener

    # --- reading ---
    def data_received(self, data: bytes) -> None:
        self.has_read = True
        if self._is_out_of_step:
            return
        if not self.is_admitted:
            self._read_handshake_bytes(data)
        elif len(data) > _TURN_BYTES_MIN and self._listener.defer_read_for_vhost_fairness(self._read_when_scheduled):
            self._unread = data
            self.set_paused("turn", is_paused=True)
        else:
            self._process_received_bytes(data)

    def _read_when_scheduled(self) -> None:
        methods = self._unread.count(_NEXT_METHOD, 0, _TURN_BYTES_MIN)  # The work depends on them, not on the bytes.
        self._read_buffered(max(_TURN_BYTES_MIN, _TURN_BYTES_MIN * _METHODS_PER_TURN // (methods or 1)))
        if not (self._unread and self._listener.defer_read_for_vhost_fairness(self._read_when_scheduled)):
            self._read_buffered(len(self._unread))
            self.set_paused("turn", is_paused=False)

    def _read_buffered(self, size: int) -> None:
        data, self._unread = self._unread[:size], self._unread[size:]
        if data and not self._is_out_of_step:
            with ExitStack() as on_error:
                on_error.callback(self.abort)  # The transport does the same after a bug in `data_received`.
                self._process_received_bytes(data)
                on_error.pop_all()

    def _read_handshake_bytes(self, data: bytes) -> None:
        room = limits.AMQP_LOGIN_BYTES_MAX - self._login_bytes
        self._login_bytes += len(data)
        self._process_received_bytes(data[:room])
        if len(data) > room and not self._is_out_of_step:
            self._fail_framing(f"the handshake exceeds the limit of {limits.AMQP_LOGIN_BYTES_MAX} bytes")

    def _process_received_bytes(self, data: bytes) -> None:
        if self._partial or len(data) < self._needed:
            self._partial += data
            if len(self._partial) < self._needed:
                return
            data = bytes(self._partial)
            self._partial.clear()
        if self._is_greeted:
            self._read_frames(data, 0)
        elif data.startswith(PROTOCOL_HEADER):
            self._is_greeted = True
            self._listener.on_protocol_header()
            self._read_frames(data, len(PROTOCOL_HEADER))
        else:  # This is how AMQP tells a client which version to speak.
            self._is_out_of_step = True
            self.write(PROTOCOL_HEADER)
            self.close()

    def _read_frames(self, data: bytes, at: int) -> None:
        on_frame, length, needed = self._listener.on_frame, len(data), _HEAD_BYTES
        while at + _HEAD_BYTES <= length:
            kind, channel, size = _unpack_head(data, at)
            # Like RabbitMQ, this tolerates clients that count only the payload.
            if size > self.frame_bytes_max:
                self._fail_framing(f"frame of {size} bytes exceeds the limit of {self.frame_bytes_max} bytes")
                return
            end = at + _HEAD_BYTES + size
            if end >= length:
                needed = end + 1 - at
                break
            if data[end] != FRAME_END:
                self._fail_framing("the frame-end marker is missing after the declared frame size")
                return
            on_frame(kind, channel, data[end - size : end])
            at = end + 1
        self._needed = needed
        if at < length:
            self._partial += memoryview(data)[at:]
        self._listener.on_read_end()

    def _fail_framing(self, why: str) -> None:
        self._is_out_of_step = True
        self._listener.on_read_end()
        self._listener.on_framing_error(AmqpError(ReplyCode.FRAME_ERROR, why))

    def set_paused(self, reason: Hashable, *, is_paused: bool) -> None:
        """Add or remove a reason to pause reading. The socket is read only while no reason is set."""
        if self._is_detached:
            return
        was_paused = bool(self._pauses)
        if is_paused:
            self._pauses.add(reason)
        else:
            self._pauses.discard(reason)
        if was_paused == bool(self._pauses) or not self.is_open:
            return
        if is_paused:
            self._transport.pause_reading()
        else:
            self._transport.resume_reading()

    @property
    def has_partial_frame(self) -> bool:
        return bool(self._partial)

    @property
    def is_reading_paused_by_broker(self) -> bool:
        """Return whether this member has paused reading, so that missed heartbeats are not the client's fault."""
        return bool(self._pauses - {self})

    # --- writing ---
    def write(self, data: bytes) -> None:
        """Write data without limiting the send buffer. For backpressure, the caller waits for `writable`."""
        if self.is_open and not self._transport.is_closing():
            self.has_written = True
            self._transport.write(data)

    def reply(self, data: bytes) -> None:
        """Write a response to the client's frames. Reading pauses if the client does not read its responses."""
        self.write(data)
        if not self.writable.is_set():
            self._reply_bytes += len(data)
            if self._reply_bytes > _REPLY_BYTES_MAX:
                self.set_paused(self, is_paused=True)

    def pause_writing(self) -> None:
        self.writable.clear()

    def resume_writing(self) -> None:
        self.writable.set()
        self._reply_bytes = 0
        self.set_paused(self, is_paused=False)

    def close(self) -> None:
        """Close the socket after everything is written."""
        if self.is_open:
            self._transport.close()

    def abort(self) -> None:
        """Close the socket now."""
        if self.is_open:
            self._transport.abort()


def enable_keepalive(accepted: socket.socket) -> None:
    """Have the kernel detect a dead client within two minutes, even if it has turned heartbeats off."""
    accepted.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for name, value in (("TCP_KEEPIDLE", 60), ("TCP_KEEPINTVL", 10), ("TCP_KEEPCNT", 6)):
        if hasattr(socket, name):  # macOS lacks the first.
            accepted.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
