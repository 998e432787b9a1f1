"""Relays one client connection to grpcio's server, so that the member decides when it gets a GOAWAY (ADR-0076).

The relay changes no frame. It reads their headers to know where it may insert its own, and which calls are open.
"""

import asyncio
import socket
import struct
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Final, cast

import structlog

from sybline.api.engines.client_connection import GOAWAY_PING, ClientConnection, Port
from sybline.api.engines.private_address import PrivateAddress

log = structlog.get_logger(__name__)

# RFC 9113 §3.4, §4.1 and §6.
_PREFACE_BYTES: Final = 24
_FRAME_HEADER: Final = struct.Struct("!IBI")  # The length and the type, the flags, and the stream.
_HEADER_BYTES: Final = _FRAME_HEADER.size
_HEADERS, _RST_STREAM, _PING, _GOAWAY, _CONTINUATION = 1, 3, 6, 7, 9
_END_STREAM, _ACK, _END_HEADERS = 1, 1, 4
_LAST_STREAM: Final = 2**31 - 1


def _encode_frame(kind: int, payload: bytes, flags: int = 0) -> bytes:
    return _FRAME_HEADER.pack(len(payload) << 8 | kind, flags, 0) + payload


def _encode_goaway(last_stream: int) -> bytes:
    return _encode_frame(_GOAWAY, struct.pack("!II", last_stream, 0))


_GOAWAY_PING_ACK: Final = _encode_frame(_PING, GOAWAY_PING, _ACK)


class _FrameScanner:
    """Follows the frames in one direction of a connection."""

    def __init__(self, preface_bytes: int = 0) -> None:
        self._left_bytes = preface_bytes  # Until the current frame ends.
        self._header = b""  # The first bytes of the next frame's header.

    @property
    def is_between_frames(self) -> bool:
        return not (self._left_bytes or self._header)

    def scan(self, data: bytes) -> Iterator[tuple[int, int, int]]:
        """Yield (type, flags, stream) for each frame whose header ends in `data`."""
        data, at = self._header + data, self._left_bytes
        while at + _HEADER_BYTES <= len(data):
            length_and_kind, flags, stream = _FRAME_HEADER.unpack_from(data, at)
            at += _HEADER_BYTES + (length_and_kind >> 8)
            yield length_and_kind & 0xFF, flags, stream & _LAST_STREAM
        self._left_bytes, self._header = max(0, at - len(data)), data[at:]


class Relay(ClientConnection, asyncio.Protocol):
    """A client connection of the grpcio engine, and the asyncio protocol of its socket to grpcio's server."""

    def __init__(self, port: Port, server: PrivateAddress, relays: dict[str, "Relay"]) -> None:
        """It is listed in `relays` under the name of its socket, while that is open."""
        super().__init__(port)
        self._server = server
        self._relays = relays
        self._name = ""
        self._connecting: asyncio.Task[None] | None = None
        self._transport: asyncio.Transport | None = None
        self._early = b""  # What the client has sent before `_transport` exists.
        self._requests, self._responses = _FrameScanner(_PREFACE_BYTES), _FrameScanner()
        self._open_streams: set[int] = set()
        self._last_stream = 0
        self._own_frames = b""  # These wait for a place between the server's frames.
        self._may_insert = False  # No frame may precede the server's first one, or interrupt a header block.
        self._is_closing = False  # It closes when no stream is open.

    # --- the client's socket ---
    def on_open(self) -> None:
        super().on_open()
        self._timers.pop("alive").cancel()  # From here on, grpcio times the handshake and sends keepalives.
        self._connecting = asyncio.create_task(self._connect())

    def on_bytes(self, data: bytes) -> None:
        if self._transport is None:
            self._early += data
            self.wire.hold_reading(True)
            return
        for kind, _, stream in self._requests.scan(data):
            if kind == _HEADERS and stream > self._last_stream and stream % 2:  # grpcio ignores even numbers.
                self._last_stream = stream
                self._open_streams.add(stream)
            elif kind == _RST_STREAM:
                self._open_streams.discard(stream)
        if not self._transport.is_closing():
            self._transport.write(data)
        if self._is_leaving:
            if _GOAWAY_PING_ACK in data:  # If two reads split it, the timer of `go_away` takes its place.
                self._on_goaway_seen()
            self._continue_leaving()

    def on_writable(self) -> None:
        if self._transport is not None and not self._transport.is_closing():
            self._transport.resume_reading()

    def _close(self) -> None:
        super()._close()
        self._relays.pop(self._name, None)
        if self._transport is not None:
            self._transport.abort()

    # --- the socket to the server ---
    async def _connect(self) -> None:
        try:
            with ExitStack() as undo:
                own = undo.enter_context(socket.socket(socket.AF_UNIX))
                self._name = self._server.connect(own)
                await self._loop.create_unix_connection(lambda: self, sock=own)
                undo.pop_all()
        except OSError as error:  # The client tries again.
            log.warning("grpc_accept_failed", error=str(error))
            self._close()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        if not self._is_serving:
            self._transport.abort()
            return
        self._relays[self._name] = self
        self.wire.hold_reading(False)
        early, self._early = self._early, b""
        self.on_bytes(early)

    def data_received(self, data: bytes) -> None:
        for kind, flags, stream in self._responses.scan(data):
            if flags & _END_STREAM or kind == _RST_STREAM:
                self._open_streams.discard(stream)
            self._may_insert = kind not in (_HEADERS, _CONTINUATION) or bool(flags & _END_HEADERS)
        self.wire.write(data)
        if self.wire.is_blocked and self._transport is not None:
            self._transport.pause_reading()
        if self._is_leaving:
            self._continue_leaving()

    def pause_writing(self) -> None:
        self.wire.hold_reading(True)

    def resume_writing(self) -> None:
        self.wire.hold_reading(False)

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._close()

    # --- GOAWAY ---
    def _send_goaway_and_ping(self) -> None:
        self._own_frames = _encode_goaway(_LAST_STREAM) + _encode_frame(_PING, GOAWAY_PING)
        self._continue_leaving()

    def _close_after_last_call(self) -> None:
        self._is_closing = True
        self._continue_leaving()

    def _continue_leaving(self) -> None:
        if not (self._may_insert and self._responses.is_between_frames):
            return
        if self._own_frames:
            self.wire.write(self._own_frames)
            self._own_frames = b""
        # grpcio would serve calls that follow the final GOAWAY, and their clients would repeat them. So it comes last.
        if self._is_closing and not self._open_streams:
            self.wire.write(_encode_goaway(self._last_stream))
            self._close()
