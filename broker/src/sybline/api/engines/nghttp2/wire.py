"""The socket of a connection, with TLS. It keeps one client from holding the event loop for long."""

import asyncio
import contextlib
import math
import ssl
import time
from functools import partial
from typing import Final, Protocol, cast

import structlog

from sybline import limits
from sybline.tls.grpc_credentials import ALPN_HTTP2
from sybline.tls.streams import RECORD_BYTES, TlsStream
from sybline.util.operating_system import count_unacknowledged_bytes
from sybline.util.turn_budget import ConnectionWorkQueue

log = structlog.get_logger(__name__)

_SLICE_BYTES: Final = RECORD_BYTES
_TURN_S: Final = 0.005  # After this much work on large reads, the other connections and Raft get their turn.
_WRITE_BUFFER_BYTES: Final = 64 * limits.KIB  # Responses wait while the client has this much unread.
_LINGER_S: Final = 1.0  # The time for the client to read the last frames and close its side.


class WireEvents(Protocol):
    """The callbacks through which the socket notifies its connection."""

    def on_open(self) -> None:
        """Start the protocol. With TLS, the handshake is complete."""

    def on_bytes(self, data: bytes) -> None: ...

    def on_writable(self) -> None: ...

    def on_lost(self) -> None: ...


class GrpcWire(asyncio.Protocol):
    """The asyncio protocol of one gRPC socket."""

    _transport: asyncio.Transport

    def __init__(self, events: WireEvents, tls: ssl.SSLContext | None, lane: ConnectionWorkQueue) -> None:
        self._events = events
        self._loop = asyncio.get_running_loop()
        self.peer = ""  # The client's address, as gRPC writes it.
        self.is_blocked = False  # The client is not reading.
        self._is_open = False
        self.extra_linger_s = 0.0  # A proxy may still hold the last response when this side has sent all of it.
        self._context = tls
        self._lane = lane
        self._tls: TlsStream | None = None
        self._busy_s = 0.0
        self._linger: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        self._transport.set_write_buffer_limits(_WRITE_BUFFER_BYTES)
        self._is_open = True
        host, port, *_ = transport.get_extra_info("peername") or ("unknown", 0)
        host = host.removeprefix("::ffff:")
        self.peer = f"ipv6:%5B{host}%5D:{port}" if ":" in host else f"ipv4:{host}:{port}"
        if self._context is None:
            self._events.on_open()
        else:
            self._tls = TlsStream(self._context, self._transport, self._lane)

    def read_certificate(self) -> bytes:
        """Return the client's certificate as PEM, or b"" if it has sent none."""
        return b"" if self._tls is None else self._tls.read_certificate()

    def eof_received(self) -> None:
        self.abort()  # Otherwise the transport stays open until the client has read everything.

    def connection_lost(self, exc: Exception | None) -> None:
        self._is_open = False
        if self._linger is not None:
            self._linger.cancel()
        self._lane.run(self._events.on_lost)
        del self._events  # Without this cycle, the buffers are freed at once.

    # --- reading ---
    def data_received(self, data: bytes) -> None:
        if (tls := self._tls) is not None and tls.is_handshaking:
            tls.do_handshake(data, partial(self._on_handshake, tls))
        elif len(data) <= _SLICE_BYTES:
            self._process_received_bytes(data)
        elif not self._read_slices(data, 0):
            self._transport.pause_reading()

    def _read_slices(self, data: bytes, start: int) -> bool:
        """Process `data` in slices, and return whether all of it was handled.

        The remainder is processed in the next event loop iteration.
        """
        for at in range(start, len(data), _SLICE_BYTES):
            if self._busy_s > _TURN_S:
                self._busy_s = 0.0
                self._loop.call_soon(self._continue_reading, data, at)
                return False
            began_s = time.perf_counter()
            self._process_received_bytes(data[at : at + _SLICE_BYTES])
            self._busy_s += time.perf_counter() - began_s
        return True

    def _continue_reading(self, data: bytes, start: int) -> None:
        if self._read_slices(data, start) and not self._transport.is_closing():
            self._transport.resume_reading()

    def _process_received_bytes(self, data: bytes) -> None:
        if not self._is_open:
            return
        tls = self._tls
        if tls is None:
            self._events.on_bytes(data)
            return
        if plain := tls.decrypt(data):
            self._events.on_bytes(plain)
        if tls.has_ended:
            self.close()

    def _on_handshake(self, tls: TlsStream) -> None:
        if tls.failure or tls.session.selected_alpn_protocol() != ALPN_HTTP2:
            log.debug("grpc_tls_failed", client=self.peer, reason=tls.failure or "the client does not offer h2 by ALPN")
            self.close()
        else:
            self._events.on_open()
            self._process_received_bytes(b"")

    # --- writing ---
    def write(self, data: bytes | bytearray) -> None:
        """Write data without limiting the send buffer. For backpressure, the caller checks `is_blocked`."""
        if not self._is_open or self._transport.is_closing():
            return
        (self._tls or self._transport).write(data)

    def pause_writing(self) -> None:
        self.is_blocked = True

    def resume_writing(self) -> None:
        self.is_blocked = False
        self._events.on_writable()

    # --- closing ---
    def close(self) -> None:
        """Send what was written, and discard further input until the client closes, too.

        Closing a socket with unread input would reset it, and the client could lose the last responses.
        """
        if not self._is_open:
            return
        self._is_open = False
        self._linger = self._loop.call_later(_LINGER_S, self._abort_if_linger_expired, math.inf, 0.0)
        if self._tls is not None:
            self._tls.close()
        if not self._transport.is_closing():
            with contextlib.suppress(OSError):  # The client has gone.
                self._transport.write_eof()

    def _abort_if_linger_expired(self, earlier_bytes: float, stalled_s: float) -> None:
        transport = self._transport
        unsent_bytes = transport.get_write_buffer_size() + count_unacknowledged_bytes(
            transport.get_extra_info("socket")
        )
        is_reading = 0 < unsent_bytes < earlier_bytes
        stalled_s = 0.0 if is_reading else stalled_s + _LINGER_S
        if stalled_s <= self.extra_linger_s:
            self._linger = self._loop.call_later(_LINGER_S, self._abort_if_linger_expired, unsent_bytes, stalled_s)
        else:
            self._transport.abort()

    def abort(self) -> None:
        """Close the socket now."""
        self._is_open = False
        self._transport.abort()
