"""One HTTP/2 session of libnghttp2. Only this module calls the library or touches its memory.

Three rules keep a bug from crashing the process:
- No exception enters the library. A callback stores it, and `receive` or `send` raises it afterwards.
- A closed session has no handle, so any later use raises AttributeError.
- A callback never reads, sends, terminates or closes. Terminating in one aborts older libraries (CVE-2026-27135).
"""

import ctypes
import struct
import sys
from collections.abc import Callable, Mapping, Sequence
from ctypes import c_char_p, c_int, c_int32, c_size_t, c_ssize_t, c_uint8, c_uint32, c_void_p
from enum import IntEnum
from typing import Any, Final, Protocol, TypeAlias

from sybline import limits
from sybline.api.engines.nghttp2.library import DataProvider, Field, Setting, load_library

Fields: TypeAlias = Sequence[tuple[bytes, bytes]]

INITIAL_WINDOW_BYTES: Final = 65_535  # HTTP/2's window of a new stream.
# Only streams apply backpressure. The window of the connection is renewed on arrival, so no stream blocks another.
_CONNECTION_WINDOW_BYTES: Final = 16 * limits.MIB
_CONTINUATIONS_MAX: Final = 8  # With frames of 16 KiB, this is twice REFUSED_METADATA_BYTES_MAX.
_FIELD_OVERHEAD_BYTES: Final = 32  # RFC 9113 §6.5.2
# HPACK can repeat a large field with one byte. Beyond this size, a header block is an attack rather than a mistake.
_FIELDS_BYTES_MAX: Final = 4 * limits.REFUSED_METADATA_BYTES_MAX
# The burst and the rate of suspicious frames. Versions 1.67 and 1.68 count the DATA of calls that were rejected early.
_GLITCHES_MAX: Final = 100_000
MALFORMED: Final = b":malformed"  # It replaces the name of a field that has a zero byte.

_HEADERS, _SETTINGS, _PING, _WINDOW_UPDATE = 1, 4, 6, 8  # DATA is 0.
_END_STREAM = _ACK = 1
_MAX_CONCURRENT_STREAMS, _MAX_HEADER_LIST_SIZE = 3, 6
_EOF_WITHOUT_END_STREAM: Final = 3
_ERR_CALLBACK_FAILURE: Final = -902
_FRAME_HEAD: Final = struct.Struct("NiBB")  # nghttp2_frame_hd: length, stream, type, flags
_PING_DATA_AT: Final = 16  # In nghttp2_ping.
_unpack_head = _FRAME_HEAD.unpack_from
_pack_flags = struct.Struct("I").pack_into
# The address space as one buffer. Slicing it at the library's pointers is several times as fast as ctypes' helpers.
_MEMORY: Final = memoryview((ctypes.c_char * sys.maxsize).from_address(0)).cast("B")
_lib: Final = load_library()


class ErrorCode(IntEnum):
    """The error codes of RFC 9113 §7 that are sent."""

    NO_ERROR = 0
    CANCEL = 8
    ENHANCE_YOUR_CALM = 11


class SessionError(Exception):
    """The session cannot continue, usually because the client has violated the protocol."""


class HeaderBlock:
    """Header fields as a C array for libnghttp2. A block can be sent any number of times."""

    __slots__ = ("_array", "address", "count")

    def __init__(self, fields: Fields) -> None:
        self.count = len(fields)
        self._array = (Field * self.count)(*[Field(name, value, len(name), len(value)) for name, value in fields])
        self.address = ctypes.addressof(self._array)


class StreamEvents(Protocol):
    """The session's callbacks to a stream. They run inside libnghttp2."""

    def on_data(self, chunk: memoryview) -> None:
        """Copy a part of the request body. The view is valid only during the call."""

    def on_half_close(self) -> None: ...

    def fill(self, room: memoryview) -> tuple[int, bool]:
        """Copy the next response bytes into `room`. Return the byte count, and whether more bytes are pending."""


class SessionEvents(Protocol):
    """The session's callbacks to its connection. They run inside libnghttp2."""

    def on_request(self, stream_id: int, fields: Fields | None) -> StreamEvents:
        """Open a stream for a new request. `fields` is None if the headers exceed REFUSED_METADATA_BYTES_MAX."""

    def on_stream_closed(self, stream_id: int) -> None: ...

    def on_settings(self) -> None: ...

    def on_ping(self, payload: bytes, *, is_ack: bool) -> None: ...

    def on_overhead_frame(self) -> None:
        """Count a frame that carries no call data, for flood protection."""


class Http2Session:
    """The server side of one connection. Its owner must call `close`."""

    def __init__(self, events: SessionEvents, streams: Mapping[int, StreamEvents]) -> None:
        """Create the session and queue its SETTINGS frame. The caller keeps `streams` up to date."""
        self._events = events
        self._streams = streams
        self._error: BaseException | None = None
        self._fields: list[tuple[bytes, bytes]] = []  # Of the header block that is arriving.
        self._fields_bytes = 0
        self._unconsumed_bytes = 0
        self._out = (c_size_t * 1)()  # The library stores a pointer to its output here.
        self.sent = 0  # It grows with each header block, and by the size of all response data.
        self._handle = _create_handle(lambda out: _lib.nghttp2_session_server_new2(out, _CALLBACKS, self, _OPTIONS))
        settings = (Setting * 2)(
            Setting(_MAX_CONCURRENT_STREAMS, limits.CALLS_PER_CONNECTION_MAX),
            Setting(_MAX_HEADER_LIST_SIZE, limits.REFUSED_METADATA_BYTES_MAX),
        )
        _raise_on_error(_lib.nghttp2_submit_settings(self._handle, 0, settings, len(settings)))
        self.set_window(0, _CONNECTION_WINDOW_BYTES)

    def close(self) -> None:
        """Free the session. No callback runs afterwards."""
        handle = self._handle
        del self._handle, self._events
        _lib.nghttp2_session_del(handle)

    # --- bytes ---
    def receive(self, data: bytes) -> bool:
        """Process bytes from the client, and return whether there is something to send.

        Raises:
            SessionError: the session has failed. After this or a callback's exception, only `close` may be called.
        """
        if (result := _mem_recv(self._handle, data, len(data))) < 0:
            raise self._take_error(result)
        return bool(_want_write(self._handle))

    def send(self, bytes_max: int) -> bytearray:
        """Return the frames that can be sent. It stops after the frame that reaches `bytes_max`.

        Raises:
            SessionError: the session has failed, and only `close` may be called.
        """
        handle, out, frames = self._handle, self._out, bytearray()
        while (size := _mem_send(handle, out)) > 0:
            start = out[0]
            frames += _MEMORY[start : start + size]
            if len(frames) >= bytes_max:
                break
        if size < 0:
            raise self._take_error(size)
        return frames

    def _take_error(self, result: int) -> BaseException:
        error, self._error = self._error, None
        return error or _to_session_error(result)

    def is_finished(self) -> bool:
        """Return whether GOAWAY has ended the session, and everything has been sent."""
        return not (_want_read(self._handle) or _want_write(self._handle))

    def count_queued_frames(self) -> int:
        """Return the number of frames other than DATA that wait to be sent."""
        return int(_lib.nghttp2_session_get_outbound_queue_size(self._handle))

    # --- streams ---
    def submit_headers(self, stream_id: int, block: HeaderBlock, *, is_last: bool) -> None:
        """Queue headers or trailers. They are sent ahead of any data that `fill` has not yet supplied."""
        self.sent += 1
        _raise_on_error(_submit_headers(self._handle, is_last, stream_id, None, block.address, block.count, None))

    def submit_data(self, stream_id: int) -> None:
        """Queue DATA frames. libnghttp2 pulls their bytes from the stream's `fill` as flow control allows."""
        _raise_on_error(_submit_data(self._handle, 0, stream_id, _PROVIDER_ADDRESS))

    def reset(self, stream_id: int, code: ErrorCode) -> None:
        """Queue RST_STREAM. Frames of the stream that are still queued are dropped."""
        _raise_on_error(_lib.nghttp2_submit_rst_stream(self._handle, 0, stream_id, code))

    def consume(self, stream_id: int, size: int) -> None:
        """Mark `size` received bytes as consumed, which reopens the stream's flow-control window."""
        _raise_on_error(_lib.nghttp2_session_consume_stream(self._handle, stream_id, size))

    def set_window(self, stream_id: int, size: int) -> None:
        """Set the receive window of a stream, or of the connection if `stream_id` is 0."""
        _raise_on_error(_lib.nghttp2_session_set_local_window_size(self._handle, 0, stream_id, size))

    # --- the connection ---
    def ping(self, payload: bytes, *, is_ack: bool) -> None:
        """Queue a PING frame with an eight-byte payload. It is sent ahead of other queued frames.

        Raises:
            SessionError: the client has left a thousand acks unread.
        """
        _raise_on_error(_lib.nghttp2_submit_ping(self._handle, is_ack, payload))

    def begin_graceful_shutdown(self) -> None:
        """Queue a GOAWAY that asks the client to reconnect, and still accepts the calls that are on their way."""
        _raise_on_error(_lib.nghttp2_submit_shutdown_notice(self._handle))

    def go_away(self, code: ErrorCode, reason: bytes) -> None:
        """Queue a GOAWAY after which no further call is accepted."""
        last = _lib.nghttp2_session_get_last_proc_stream_id(self._handle)
        _raise_on_error(_lib.nghttp2_submit_goaway(self._handle, 0, last, code, reason, len(reason)))


def _raise_on_error(result: int) -> None:
    if result < 0:
        raise _to_session_error(result)


def _to_session_error(result: int) -> SessionError:
    return SessionError(_lib.nghttp2_strerror(result).decode())


def _create_handle(create: Callable[[Any], int]) -> c_void_p:
    handle = c_void_p()
    _raise_on_error(create(ctypes.byref(handle)))
    return handle


# --- callbacks; the first parameter of each is the handle, and the last is the Http2Session ---
def _c_callback(result: Any, *parameters: Any) -> Callable[[Callable[..., int]], Any]:
    def wrap(function: Callable[..., int]) -> Any:
        def guarded(*arguments: Any) -> int:
            try:
                return function(*arguments)
            except BaseException as error:  # noqa: BLE001 - ctypes would print it and return an undefined value
                arguments[-1]._error = error
                return _ERR_CALLBACK_FAILURE

        return ctypes.PYFUNCTYPE(result, c_void_p, *parameters, ctypes.py_object)(guarded)

    return wrap


@_c_callback(c_int, c_void_p)
def _on_begin_headers(_handle: int, _frame: int, session: Http2Session) -> int:
    session._fields.clear()  # The last block has no end if the library rejected it.
    session._fields_bytes = 0
    return 0


# The library ends names and values with a zero byte. One that contains a zero byte arrives here cut short.
@_c_callback(c_int, c_void_p, c_char_p, c_size_t, c_char_p, c_size_t, c_uint8)
def _on_header(
    _handle: int, _frame: int, name: bytes, name_size: int, value: bytes, value_size: int, _: int, session: Http2Session
) -> int:
    session._fields_bytes = size = session._fields_bytes + name_size + value_size + _FIELD_OVERHEAD_BYTES
    if size <= limits.REFUSED_METADATA_BYTES_MAX:
        session._fields.append((name if len(name) + len(value) == name_size + value_size else MALFORMED, value))
    elif size > _FIELDS_BYTES_MAX:
        raise SessionError("the header block is too large")
    return 0


@_c_callback(c_int, c_void_p)
def _on_frame(_handle: int, frame: int, session: Http2Session) -> int:
    size, stream_id, kind, flags = _unpack_head(_MEMORY, frame)
    if kind <= _HEADERS:
        stream = session._streams.get(stream_id)
        if kind == _HEADERS:
            fields, session._fields = session._fields, []
            if stream is None:  # Otherwise these are trailers, which mean nothing in a gRPC request.
                fits = session._fields_bytes <= limits.REFUSED_METADATA_BYTES_MAX
                stream = session._events.on_request(stream_id, fields if fits else None)
            else:
                session._events.on_overhead_frame()
        if flags & _END_STREAM and stream is not None:
            stream.on_half_close()
        elif not size:
            session._events.on_overhead_frame()
    elif kind == _PING:
        payload = bytes(_MEMORY[frame + _PING_DATA_AT : frame + _PING_DATA_AT + size])
        session._events.on_ping(payload, is_ack=bool(flags & _ACK))
    elif kind == _SETTINGS:
        session._events.on_settings()
    elif kind != _WINDOW_UPDATE:
        session._events.on_overhead_frame()
    return 0


@_c_callback(c_int, c_uint8, c_int32, c_void_p, c_size_t)
def _on_data(handle: int, _flags: int, stream_id: int, data: int, size: int, session: Http2Session) -> int:
    session._unconsumed_bytes += size
    if session._unconsumed_bytes >= _CONNECTION_WINDOW_BYTES // 8:
        _raise_on_error(_lib.nghttp2_session_consume_connection(handle, session._unconsumed_bytes))
        session._unconsumed_bytes = 0
    if (stream := session._streams.get(stream_id)) is not None:
        stream.on_data(_MEMORY[data : data + size])
    return 0


@_c_callback(c_int, c_int32, c_uint32)
def _on_stream_close(_handle: int, stream_id: int, _code: int, session: Http2Session) -> int:
    session._events.on_stream_closed(stream_id)
    return 0


@_c_callback(c_ssize_t, c_int32, c_void_p, c_size_t, c_void_p, c_void_p)
def _read_response(
    _handle: int, stream_id: int, buffer: int, room: int, flags: int, _: int, session: Http2Session
) -> int:
    size, has_more = session._streams[stream_id].fill(_MEMORY[buffer : buffer + room])
    if not has_more:
        _pack_flags(_MEMORY, flags, _EOF_WITHOUT_END_STREAM)
    session.sent += size
    return size


def _build_callbacks() -> c_void_p:
    callbacks = _create_handle(_lib.nghttp2_session_callbacks_new)
    _lib.nghttp2_session_callbacks_set_on_begin_headers_callback(callbacks, _on_begin_headers)
    _lib.nghttp2_session_callbacks_set_on_header_callback(callbacks, _on_header)
    _lib.nghttp2_session_callbacks_set_on_frame_recv_callback(callbacks, _on_frame)
    _lib.nghttp2_session_callbacks_set_on_data_chunk_recv_callback(callbacks, _on_data)
    _lib.nghttp2_session_callbacks_set_on_stream_close_callback(callbacks, _on_stream_close)
    return callbacks


def _build_options() -> c_void_p:
    options = _create_handle(_lib.nghttp2_option_new)
    _lib.nghttp2_option_set_no_auto_window_update(options, 1)
    _lib.nghttp2_option_set_no_auto_ping_ack(options, 1)
    _lib.nghttp2_option_set_no_closed_streams(options, 1)
    # gRPC clients send what HTTP forbids and grpcio accepts, such as an empty `:authority`. No request is forwarded.
    _lib.nghttp2_option_set_no_http_messaging(options, 1)
    _lib.nghttp2_option_set_max_continuations(options, _CONTINUATIONS_MAX)
    burst, rate = limits.GRPC_OVERHEAD_FRAMES_MAX, limits.GRPC_OVERHEAD_FRAMES_PER_S
    _lib.nghttp2_option_set_stream_reset_rate_limit(options, burst, rate)
    if hasattr(_lib, "nghttp2_option_set_glitch_rate_limit"):
        _lib.nghttp2_option_set_glitch_rate_limit(
            options, ctypes.c_uint64(_GLITCHES_MAX), ctypes.c_uint64(_GLITCHES_MAX)
        )
    return options


_CALLBACKS: Final = _build_callbacks()
_OPTIONS: Final = _build_options()
_PROVIDER: Final = DataProvider(None, ctypes.cast(_read_response, c_void_p))
_PROVIDER_ADDRESS: Final = ctypes.addressof(_PROVIDER)
_mem_recv, _mem_send = _lib.nghttp2_session_mem_recv, _lib.nghttp2_session_mem_send
_want_read, _want_write = _lib.nghttp2_session_want_read, _lib.nghttp2_session_want_write
_submit_headers, _submit_data = _lib.nghttp2_submit_headers, _lib.nghttp2_submit_data
