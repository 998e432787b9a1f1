"""A pure-Python gRPC channel over HTTP/2, for processes that fork, such as Celery workers, and for gevent.

The gRPC library has threads of its own. Its calls hang in a process that was forked from one that used it, and in one
whose threads are greenlets.
"""

import asyncio
import base64
import logging
import os
import ssl
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final, cast
from urllib.parse import unquote
from weakref import WeakSet

import grpc
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.errors import ErrorCodes
from h2.events import (
    DataReceived,
    Event,
    RemoteSettingsChanged,
    ResponseReceived,
    StreamEnded,
    StreamReset,
    TrailersReceived,
    WindowUpdated,
)
from h2.exceptions import ProtocolError
from h2.settings import SettingCodes

from sybline.addresses import host_and_port
from sybline.client import forks
from sybline.client.connections.access import Access, Certificates
from sybline.client.connections.calls import Call, Channel
from sybline.client.retries import NOT_CONNECTED
from sybline.tls.outgoing import outgoing_context

PING_S: Final = 15.0  # Members disconnect clients that ping more often than every 10 s.
PONG_S: Final = 5.0
WINDOW_BYTES: Final = 8 * 1024 * 1024  # The flow-control window for responses.
_FRAME_HEADER_BYTES: Final = 9
_GO_AWAY: Final = 7  # The frame type GOAWAY.
_PREFIX_BYTES: Final = 5  # before each message: whether it is compressed, and its size
_STATUS_KEY: Final = "grpc-status"
_CODES: Final = {code.value[0]: code for code in grpc.StatusCode}
_RESETS: Final = {
    ErrorCodes.REFUSED_STREAM: grpc.StatusCode.UNAVAILABLE,
    ErrorCodes.CANCEL: grpc.StatusCode.CANCELLED,
}
# As in gRPC's http-grpc-status-mapping.md, but a request that a proxy finds too large is not worth a retry.
_HTTP_CODES: Final = {
    "400": grpc.StatusCode.INTERNAL,
    "401": grpc.StatusCode.UNAUTHENTICATED,
    "403": grpc.StatusCode.PERMISSION_DENIED,
    "404": grpc.StatusCode.UNIMPLEMENTED,
    "413": grpc.StatusCode.INVALID_ARGUMENT,
}
_Headers = Sequence[tuple[str, str]]

logging.getLogger("hpack").setLevel(logging.INFO)  # its debug lines show each header, and with that the token


class Http2Channel(Channel):
    """A channel to one member. It connects at the first call, and reconnects after a failure."""

    def __init__(self, address: str, access: Access) -> None:
        self.address = address
        self._access = access
        self._tls = None if access.tls is None else _load_tls(access.tls)
        self._connections: set[_Connection] = set()
        self._opening = asyncio.Lock()
        self._is_closed = False

    def open_call(
        self,
        path: str,
        serialize: Callable[[Any], bytes],
        parse: Callable[[bytes], Any],
        metadata: tuple[tuple[str, str], ...],
        timeout_s: float | None,
    ) -> "Http2Call":
        """Start a call, connecting first if necessary."""
        headers = [
            (":method", "POST"),
            (":scheme", "http" if self._tls is None else "https"),
            (":path", path),
            (":authority", self.address),
            ("te", "trailers"),
            ("content-type", "application/grpc"),
            ("user-agent", "sybline-python"),
        ]
        if timeout_s is not None:
            headers.append(("grpc-timeout", f"{max(1, round(timeout_s * 1000))}m"))
        return Http2Call(self, [*headers, *metadata], serialize, parse)

    async def connection(self) -> "_Connection":
        """Return an HTTP/2 connection that accepts new calls, opening one if necessary.

        Raises:
            OSError: the member cannot be reached.
        """
        async with self._opening:
            for connection in self._connections:
                if connection.takes_calls:
                    return connection
            host, port = host_and_port(self.address)
            tls = self._access.tls
            name = None if tls is None else tls.server_name or host
            async with asyncio.timeout(self._access.connect_s):  # TimeoutError is an OSError
                _, connection = await asyncio.get_running_loop().create_connection(
                    lambda: _Connection(self._connections), host, port, ssl=self._tls, server_hostname=name
                )
                if not self._is_closed:
                    await connection.wait_for_settings()
            if self._is_closed:  # while the connection opened: nothing else would end it
                await connection.close()
                raise ConnectionAbortedError("the channel is closed")
            return connection

    async def close(self) -> None:
        """End all calls and connections."""
        self._is_closed = True
        await asyncio.gather(*(connection.close() for connection in list(self._connections)))


class Http2Call(Call):
    """One call: a stream of an HTTP/2 connection."""

    def __init__(
        self,
        channel: Http2Channel,
        headers: _Headers,
        serialize: Callable[[Any], bytes],
        parse: Callable[[bytes], Any],
    ) -> None:
        super().__init__(serialize, parse)
        self._received = bytearray()
        self._connection: _Connection | None = None
        self._id = 0
        self._beginning = asyncio.create_task(self._connect_and_send_headers(channel, headers))

    async def _connect_and_send_headers(self, channel: Http2Channel, headers: _Headers) -> None:
        try:
            connection = await channel.connection()
            while not await connection.wait_for_stream_slot():
                connection = await channel.connection()
            self._id = connection.open_call(self, headers)
            self._connection = connection
        except (OSError, ProtocolError, ValueError) as error:  # ValueError: a target that only the gRPC library reads
            self.end(grpc.StatusCode.UNAVAILABLE, f"{NOT_CONNECTED} to {channel.address}: {str(error) or 'no answer'}")

    async def wait_for_connection(self) -> None:
        """Return once the call has reached a member, or raise InvalidStateError."""
        if not self._beginning.done():
            await asyncio.wait((self._beginning,))
        if self.code is not None:
            raise asyncio.InvalidStateError("the call has ended")

    async def _send(self, message: bytes | None) -> None:
        await self.wait_for_connection()
        if self._connection is not None:
            data = b"" if message is None else b"\0" + len(message).to_bytes(4, "big") + message
            await self._connection.send(self._id, data, is_last=message is None)
        if self.code is not None:
            raise asyncio.InvalidStateError("the call has ended")

    def cancel(self) -> None:
        """Cancel the call."""
        if self.code is None:
            self.end(grpc.StatusCode.CANCELLED, "cancelled here")
        self._beginning.cancel()
        if self._connection is not None:
            self._connection.reset(self._id)  # also after a timeout, which has ended the call only here

    # --- for the connection ---
    def on_response_headers(self, headers: _Headers) -> None:
        """Handle the response headers. In a trailers-only response, they also end the call."""
        values = dict(headers)
        status = values.get(":status", "")
        if _STATUS_KEY in values:
            self.on_response_trailers(headers)
        elif status != "200":
            text = f"HTTP status {status} from a proxy, or from a server that does not speak gRPC"
            self.end(_HTTP_CODES.get(status, grpc.StatusCode.UNAVAILABLE), text)
        else:
            self.headers = _metadata(headers)

    def on_response_data(self, data: bytes) -> None:
        """Handle a chunk of the response."""
        self._received += data
        while len(self._received) >= _PREFIX_BYTES:
            end = _PREFIX_BYTES + int.from_bytes(self._received[1:_PREFIX_BYTES], "big")
            if len(self._received) < end:
                return
            self.buffer_received_message(bytes(self._received[_PREFIX_BYTES:end]))
            del self._received[:end]

    def on_response_trailers(self, headers: _Headers) -> None:
        """End the call with the status that the member sent."""
        values = dict(headers)
        self.trailers = _metadata(headers)
        code = _CODES.get(int(values.get(_STATUS_KEY, "2")), grpc.StatusCode.UNKNOWN)
        self.end(code, unquote(values.get("grpc-message", "")))


class _Connection(asyncio.Protocol):
    """One HTTP/2 connection with its calls."""

    def __init__(self, connections: "set[_Connection]") -> None:
        self._h2 = H2Connection(H2Configuration(client_side=True, header_encoding="utf-8"))
        self._calls: dict[int, Http2Call] = {}
        self._connections = connections
        self._transport: asyncio.Transport
        self._received = bytearray()  # An incomplete frame.
        self._room = asyncio.Event()  # set whenever more may be sent
        self._may_write = True
        self._gone = asyncio.Event()
        self._timer: asyncio.TimerHandle | None = None
        self._has_settings = False  # The peer's SETTINGS prove that it is alive, and limit concurrent streams.
        self._heard = False  # whether data has arrived since the last ping
        self._inode = 0  # of the socket
        self.takes_calls = True

    # --- calls ---
    async def wait_for_settings(self) -> None:
        """Wait for the peer's SETTINGS frame, as proof of life: a TCP connect succeeds even to a frozen process."""
        try:
            while not self._has_settings:
                if not self.takes_calls:
                    raise ConnectionResetError("the server closed the connection, or does not speak HTTP/2")
                self._room.clear()
                await self._room.wait()
        except asyncio.CancelledError:
            self._transport.abort()
            raise

    async def wait_for_stream_slot(self) -> bool:
        """Wait until the peer's stream limit allows another call. Return whether the connection still accepts calls."""
        while self.takes_calls and self._h2.open_outbound_streams >= self._h2.remote_settings.max_concurrent_streams:
            self._room.clear()
            await self._room.wait()
        return self.takes_calls

    def open_call(self, call: Http2Call, headers: _Headers) -> int:
        """Start a call and return its stream id."""
        number: int = self._h2.get_next_available_stream_id()
        self._h2.send_headers(number, headers)
        self._calls[number] = call
        self._flush()
        return number

    async def send(self, number: int, body: bytes, *, is_last: bool) -> None:
        """Send data on a stream, subject to flow control. Return early if the call ends."""
        rest = memoryview(body)
        while number in self._calls:
            size = min(len(rest), self._h2.local_flow_control_window(number), self._h2.max_outbound_frame_size)
            if self._may_write and (size > 0 or not rest):
                self._h2.send_data(number, bytes(rest[:size]), end_stream=is_last)
                self._flush()
                rest = rest[size:]
                if not rest:
                    return
            else:
                self._room.clear()
                await self._room.wait()

    def reset(self, number: int) -> None:
        """Cancel a call with RST_STREAM."""
        if self._calls.pop(number, None) is not None:
            with suppress(ProtocolError):
                self._h2.reset_stream(number, ErrorCodes.CANCEL)
            self._flush()
            self._room.set()
        self._close_if_idle()

    async def close(self) -> None:
        """End the connection."""
        self._transport.abort()
        await self._gone.wait()

    # --- asyncio.Protocol ---
    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Send the connection preface and the settings."""
        self._transport = cast("asyncio.Transport", transport)
        self._connections.add(self)
        self._inode = os.fstat(transport.get_extra_info("socket").fileno()).st_ino
        _inherited.add(self)
        self._h2.initiate_connection()
        self._h2.update_settings({SettingCodes.ENABLE_PUSH: 0, SettingCodes.INITIAL_WINDOW_SIZE: WINDOW_BYTES})
        self._h2.increment_flow_control_window(WINDOW_BYTES)
        self._flush()
        self._timer = asyncio.get_running_loop().call_later(PING_S, self._ping)

    def data_received(self, data: bytes) -> None:
        """Handle received bytes, frame by frame."""
        self._heard = True
        self._received += data
        while len(self._received) >= _FRAME_HEADER_BYTES:
            end = _FRAME_HEADER_BYTES + int.from_bytes(self._received[:3], "big")
            if len(self._received) < end and end <= self._h2.max_inbound_frame_size + _FRAME_HEADER_BYTES:
                return
            frame = bytes(self._received[:end])
            del self._received[:end]
            if frame[3] == _GO_AWAY:
                self._handle_goaway(int.from_bytes(frame[_FRAME_HEADER_BYTES:][:4], "big"))
                continue
            try:
                events = self._h2.receive_data(frame)
            except ProtocolError:
                self._transport.abort()
                return
            for event in events:
                self._handle_event(event)
            self._flush()

    def pause_writing(self) -> None:
        """Pause sending, because the transport's write buffer is full."""
        self._may_write = False

    def resume_writing(self) -> None:
        """Resume sending."""
        self._may_write = True
        self._room.set()

    def connection_lost(self, error: Exception | None) -> None:
        """End all calls."""
        self.takes_calls = False
        self._connections.discard(self)
        _inherited.discard(self)
        if self._timer is not None:
            self._timer.cancel()
        for number in list(self._calls):
            self._end_call(number, grpc.StatusCode.UNAVAILABLE, "the connection broke")
        self._room.set()
        self._gone.set()

    # --- events ---
    def _handle_event(self, event: Event) -> None:
        if isinstance(event, WindowUpdated | RemoteSettingsChanged):
            self._has_settings = True
            self._room.set()
        elif isinstance(event, DataReceived):
            self._h2.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
        call = self._calls.get(getattr(event, "stream_id", 0))
        if call is None:
            return
        if isinstance(event, DataReceived):
            call.on_response_data(event.data)
        elif isinstance(event, ResponseReceived):
            call.on_response_headers(cast("_Headers", event.headers))
        elif isinstance(event, TrailersReceived):
            call.on_response_trailers(cast("_Headers", event.headers))
        elif isinstance(event, StreamReset):
            code = _RESETS.get(cast("ErrorCodes", event.error_code), grpc.StatusCode.INTERNAL)
            self._end_call(event.stream_id, code, "the member ended the call")
        elif isinstance(event, StreamEnded):
            self._end_call(event.stream_id, grpc.StatusCode.UNKNOWN, "the member ended the call without a status")
            with suppress(ProtocolError):  # it is closed already, unless there was more to send
                self._h2.reset_stream(event.stream_id, ErrorCodes.CANCEL)

    def _end_call(self, number: int, code: grpc.StatusCode, text: str) -> None:
        self._calls.pop(number).end(code, text)
        self._room.set()
        self._close_if_idle()

    def _handle_goaway(self, last: int) -> None:
        """Handle GOAWAY: accept no further calls, and let those in flight finish.

        The frame is hidden from h2, which would reject any further frame of these calls.
        """
        self.takes_calls = False
        self._room.set()
        for number in [number for number in self._calls if number > last]:
            self._end_call(number, grpc.StatusCode.UNAVAILABLE, "the member accepts no more calls on this connection")
        self._close_if_idle()

    def _close_if_idle(self) -> None:
        if not (self.takes_calls or self._calls):
            self._transport.close()

    def _flush(self) -> None:
        data = self._h2.data_to_send()
        if data:
            self._transport.write(data)

    def _ping(self) -> None:
        """Send a keepalive ping, to detect a peer that died without closing the connection."""
        if self._calls:
            self._heard = False
            self._h2.ping(bytes(8))
            self._flush()
            self._timer = asyncio.get_running_loop().call_later(PONG_S, self._check_pong)
        else:
            self._schedule_ping()

    def _check_pong(self) -> None:
        """Abort the connection if nothing has arrived since the last ping.

        Any received data counts, because on a slow link the ping's ack waits behind a large message.
        """
        if self._heard:
            self._schedule_ping()
        else:
            self._transport.abort()

    def _schedule_ping(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(PING_S, self._ping)

    def release_socket(self) -> None:
        """Release this process's copy of a socket that the parent process uses."""
        socket = self._transport.get_extra_info("socket")
        with suppress(OSError):
            if os.fstat(socket.fileno()).st_ino == self._inode:  # otherwise the child has reused the number
                forks.release_descriptor(socket.fileno())


_inherited: "WeakSet[_Connection]" = WeakSet()


@forks.on_fork
def _release_inherited_sockets() -> None:
    """Release inherited sockets, so that a member notices the parent's exit while this child lives on."""
    for connection in list(_inherited):
        connection.release_socket()
    _inherited.clear()


def _load_tls(certificates: Certificates) -> ssl.SSLContext:
    context = outgoing_context(ca_pem=certificates.ca.decode())
    context.set_alpn_protocols(["h2"])
    if certificates.cert:
        from sybline.tls.material import load_key_pair

        load_key_pair(context, certificates.cert, certificates.key)
    return context


def _metadata(headers: _Headers) -> grpc.aio.Metadata:
    pairs: list[tuple[str, Any]] = []
    for key, value in headers:
        if key.endswith("-bin"):
            pairs.append((key, base64.b64decode(value + "=" * (-len(value) % 4))))
        elif not key.startswith(":"):
            pairs.append((key, value))
    return grpc.aio.Metadata(*pairs)
