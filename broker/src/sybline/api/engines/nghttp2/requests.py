"""The receiving half of a call: it cuts the request body into messages, and applies backpressure.

A client gets HTTP/2 flow-control credit only for what the handler has read or is waiting for.
"""

import asyncio
import struct
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Any, Final, Protocol

import grpc

from sybline import limits
from sybline.api.engines.interface import GoawayBlocker
from sybline.api.engines.nghttp2.compression import IDENTITY, request_too_large_error
from sybline.api.engines.nghttp2.headers import StatusError
from sybline.api.engines.nghttp2.session import INITIAL_WINDOW_BYTES, Http2Session
from sybline.api.engines.nghttp2.shared import PortState
from sybline.api.engines.nghttp2.wire import GrpcWire
from sybline.util.port_slots import PortSlot

PREFIX: Final = struct.Struct("!BI")  # Before each message: whether it is compressed, and its size.
_PREFIX_BYTES: Final = PREFIX.size
_unpack_prefix = PREFIX.unpack_from
_CREDIT_BYTES_MIN: Final = 16 * limits.KIB  # Less is not reported. It must stay below half of the smallest window.
_COPY_BYTES_MAX: Final = 4 * limits.KIB  # Up to this size, a second copy is cheaper than a view.


class StreamOwner(Protocol):
    """The interface through which a call uses its connection."""

    shared: PortState
    session: Http2Session
    wire: GrpcWire
    port_slot: PortSlot
    after_receive: list[Callable[[], None]]  # These are called once the library has returned.

    def request_flush(self) -> None: ...

    def reset_after_flush(self, stream_id: int) -> None: ...

    def postponing_goaway(self, blocker: GoawayBlocker) -> AbstractContextManager[None]: ...


class RequestReader(ABC):
    """Reads the requests of a call, for one task at a time."""

    # The defaults are class attributes, because most calls never change them.
    _encoding = IDENTITY
    _window_bytes = INITIAL_WINDOW_BYTES  # The window from the first credit on.
    _is_window_set = False
    _is_half_closed = False  # The client has sent everything.
    _is_ended = False  # The call has a status, or its stream is closed.
    _owed_bytes = 0  # Credit that the client is owed for removed bytes. It is negative if buffered bytes have credit.
    _reader: "asyncio.Future[bool] | None" = None
    _take: Callable[[bytes], bool] | None = None

    def __init__(self, owner: StreamOwner, stream_id: int) -> None:
        self._owner = owner
        self._id = stream_id
        self._buffer = bytearray()

    @abstractmethod
    def _fail(self, error: StatusError) -> None:
        """End the call with this status, and cancel its handler."""

    # --- for the handler ---
    def try_read(self) -> bytes | None:
        """Return the next request if it is complete, uncompressed and within the size limit; otherwise None."""
        buffer = self._buffer
        if len(buffer) < _PREFIX_BYTES:
            return None
        is_compressed, size = _unpack_prefix(buffer)
        if is_compressed or len(buffer) < _PREFIX_BYTES + size:
            return None
        return self._pop_message(size) if size <= self._owner.shared.listener.request_bytes_max else None

    async def read(self) -> Any:
        """Return the next request, or EOF. A request that cannot be read ends the call."""
        while (request := self.try_read()) is None:
            if not self._needs_more_bytes():
                return await self._read_slow_path()
            await self._wait_for_data()
        return request

    async def read_each(self, take: Callable[[bytes], bool]) -> bool:
        """Pass each request to `take` as it arrives, without waking the task, until `take` returns False.

        Returns:
            True if `take` returned False, and False at the end of the requests.
        """
        while True:
            if self._needs_more_bytes():
                if await self._wait_for_data(take):
                    return True
            elif (request := await self.read()) is grpc.aio.EOF:
                return False
            elif take(request):
                del request  # It may be large, and the next one may come much later.
            else:
                return True

    # --- for the session ---
    def on_data(self, chunk: memoryview) -> None:
        if self._is_ended:
            return
        self._buffer += chunk
        if self._reader is None:
            return
        if self._take is not None:
            self._owner.after_receive.append(self._deliver_buffered_requests)
        elif not self._needs_more_bytes():
            self._wake_reader()

    def on_half_close(self) -> None:
        self._is_half_closed = True
        if self._reader is not None:
            self._wake_reader()

    # --- waiting ---
    def _needs_more_bytes(self) -> bool:
        """Return whether the reader must wait for more bytes. If so, extend the flow-control window as needed."""
        if self._is_half_closed or self._is_ended:
            return False
        buffer = self._buffer
        if len(buffer) >= _PREFIX_BYTES:
            size = _unpack_prefix(buffer)[1]
            if len(buffer) >= _PREFIX_BYTES + size or size > self._owner.shared.listener.request_bytes_max:
                return False
        if self._owed_bytes + len(buffer) >= _CREDIT_BYTES_MIN:
            self._extend_receive_window(self._owed_bytes + len(buffer))
        return True

    async def _wait_for_data(self, take: Callable[[bytes], bool] | None = None) -> bool:
        """Wait until the buffer needs to be checked again. Return whether `take` returned False meanwhile."""
        self._reader, self._take = self._owner.shared.loop.create_future(), take
        try:
            return await self._reader
        finally:
            self._reader = self._take = None

    def _wake_reader(self, *, has_stopped: bool = False) -> None:
        reader, self._reader = self._reader, None
        if reader is not None and not reader.cancelled():
            reader.set_result(has_stopped)

    def _deliver_buffered_requests(self) -> None:
        take, reader = self._take, self._reader
        if take is None or reader is None or reader.cancelled():
            return
        try:
            while (request := self.try_read()) is not None:
                if not take(request):
                    self._wake_reader(has_stopped=True)
                    return
        except Exception as error:  # noqa: BLE001 - `read_each` raises it in the handler's task
            if not reader.done():
                self._reader = None
                reader.set_exception(error)
            return
        if self._buffer and not self._needs_more_bytes():
            self._wake_reader()

    # --- the buffer ---
    def _pop_message(self, size: int) -> bytes:
        buffer, end = self._buffer, _PREFIX_BYTES + size
        if size <= _COPY_BYTES_MAX:
            message = bytes(buffer[_PREFIX_BYTES:end])
        else:
            message = memoryview(buffer)[_PREFIX_BYTES:end].tobytes()
        del buffer[:end]
        self._owed_bytes += end
        if self._owed_bytes >= _CREDIT_BYTES_MIN and not (self._is_half_closed or self._is_ended):
            self._extend_receive_window(self._owed_bytes)
        return message

    def _extend_receive_window(self, size: int) -> None:
        session = self._owner.session
        self._owed_bytes -= size
        session.consume(self._id, size)
        if not self._is_window_set:
            self._is_window_set = True
            session.set_window(self._id, self._window_bytes)
        self._owner.request_flush()

    async def _read_slow_path(self) -> Any:
        """Return a decompressed request or EOF, or fail the call if the buffered data is invalid."""
        buffer, shared = self._buffer, self._owner.shared
        if not buffer or self._is_ended:
            return grpc.aio.EOF
        try:
            flag, size = _unpack_prefix(buffer) if len(buffer) >= _PREFIX_BYTES else (0, 0)
            if size > shared.listener.request_bytes_max:
                raise request_too_large_error(shared.listener.request_bytes_max)
            if flag != 1 or len(buffer) < _PREFIX_BYTES + size:
                raise StatusError(
                    grpc.StatusCode.INTERNAL, "the request is truncated, or its gRPC length prefix is malformed"
                )
            return await shared.decompressor.decompress(self._pop_message(size), self._encoding)
        except StatusError as error:
            self._fail(error)
        await asyncio.sleep(0)  # The handler's own task is cancelled here.
        return grpc.aio.EOF
