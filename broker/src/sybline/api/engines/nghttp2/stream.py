"""One gRPC call: runs its handler, serves as the handler's context, and sends the responses and the status."""

import asyncio
from collections import deque
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Any, Final, NoReturn

import grpc
import structlog

from sybline import limits
from sybline.api.engines.interface import GoawayBlocker
from sybline.api.engines.nghttp2.compression import check_encoding
from sybline.api.engines.nghttp2.headers import (
    RESPONSE_FIELDS,
    TRANSPORT_FIELDS,
    Metadata,
    StatusError,
    check_request,
    encode_metadata,
    encode_status,
    parse_timeout_s,
)
from sybline.api.engines.nghttp2.requests import PREFIX, RequestReader
from sybline.api.engines.nghttp2.session import ErrorCode, Fields, HeaderBlock
from sybline.api.engines.nghttp2.shared import MethodRoute
from sybline.util.port_slots import PortSlot
from sybline.util.tasks import retrieve_exception

log = structlog.get_logger(__name__)

_UNSENT_BYTES_MAX: Final = 16 * limits.KIB  # A handler waits while its call has more to send.
_RESPONSE: Final = HeaderBlock(RESPONSE_FIELDS)
_OK: Final = HeaderBlock(((b"grpc-status", b"0"),))
_pack_prefix = PREFIX.pack


class Stream(RequestReader):
    """One gRPC call. It is the `service.call.Context` of its handler, and receives the session's `StreamEvents`."""

    has_status = False
    _metadata: tuple[tuple[str, str], ...] = ()
    _ends_s: float | None = None
    _timer_slot = 0
    _task: "asyncio.Task[None] | None" = None
    _done_callbacks: tuple[Callable[[Any], None], ...] = ()
    _has_responded = False  # The response headers are queued.
    _is_closed = False
    _unsent: "deque[bytes | memoryview]"  # It exists from the first response on.
    _unsent_bytes = 0
    _trailers: HeaderBlock | None = None  # They wait for the unsent bytes.
    _writer: "asyncio.Future[None] | None" = None

    def start(self, fields: Fields | None) -> None:
        """Start the handler, or reject the call. `fields` is None if the headers exceed the size limit."""
        shared = self._owner.shared
        try:
            if fields is None:
                text = f"metadata exceeds the limit of {limits.REFUSED_METADATA_BYTES_MAX} bytes"
                raise StatusError(grpc.StatusCode.RESOURCE_EXHAUSTED, text)
            if len(shared.calls) >= limits.CALLS_AT_ONCE_MAX:
                raise StatusError(grpc.StatusCode.RESOURCE_EXHAUSTED, "Concurrent RPC limit exceeded!")
            route = self._read_headers(fields)
        except StatusError as error:
            self._fail(error)
            return
        shared.calls.add(self)
        self._task = shared.loop.create_task(self._serve(route))

    def _read_headers(self, fields: Fields) -> MethodRoute:
        shared, headers = self._owner.shared, dict(fields)
        check_request(headers)
        route = shared.find_route(headers.get(b":path", b""))
        self._window_bytes = route.window_bytes
        if (encoding := headers.get(b"grpc-encoding")) is not None:
            check_encoding(encoding)
            self._encoding = encoding
        if (timeout := headers.get(b"grpc-timeout")) is not None:
            self._ends_s = ends_s = shared.loop.time() + parse_timeout_s(timeout)
            self._timer_slot = shared.timers.add(ends_s, self._on_deadline)
        self._metadata = tuple(
            [
                (name.decode("latin-1"), value.decode(errors="replace"))
                for name, value in fields
                if name not in TRANSPORT_FIELDS
            ]
        )
        return route

    async def _serve(self, route: MethodRoute) -> None:
        try:
            response = await route.handle(None, self)
        except grpc.aio.AbortError, grpc.aio.InternalError:  # The call has ended.
            response = None
        except asyncio.CancelledError:
            self._end_with_status(encode_status(grpc.StatusCode.CANCELLED, "the call was cancelled"))
            raise
        except Exception:  # A bug in a handler ends only its call (C-9).
            log.exception("grpc_handler_failed")
            self._end_with_status(encode_status(grpc.StatusCode.INTERNAL, "internal error of this member"))
            response = None
        finally:
            self._task = None
        if not self._is_ended:
            if response is not None:
                self._queue_response(response)
            self._end_with_status(None)

    # --- for the handler ---
    def invocation_metadata(self) -> tuple[tuple[str, str], ...]:
        """Return the metadata. Binary values stay in base64, because no handler uses one."""
        return self._metadata

    def time_remaining(self) -> float | None:
        return None if self._ends_s is None else max(0.0, self._ends_s - self._owner.shared.loop.time())

    def auth_context(self) -> dict[str, list[bytes]]:
        return {"x509_pem_cert": [self._owner.wire.read_certificate()]}

    def peer(self) -> str:
        return self._owner.wire.peer

    @property
    def port_slot(self) -> PortSlot:
        """Return the record of which virtual host's connection quota this call's connection is charged to."""
        return self._owner.port_slot

    def postponing_goaway(self, blocker: GoawayBlocker) -> AbstractContextManager[None]:
        return self._owner.postponing_goaway(blocker)

    def add_done_callback(self, callback: Callable[[Any], None]) -> None:
        """Call back when the handler has ended, and the response is sent or the client has gone."""
        self._done_callbacks += (callback,)

    async def send_initial_metadata(self, metadata: Metadata) -> None:
        self._check_open()
        self._send_response_headers(HeaderBlock([*RESPONSE_FIELDS, *encode_metadata(metadata)]))
        self._owner.request_flush()

    def try_write(self, message: bytes) -> bool:
        """Queue a response unless the call has ended or the send buffer is full, and return whether it was queued."""
        if self._is_ended or self._unsent_bytes > _UNSENT_BYTES_MAX or self._owner.wire.is_blocked:
            return False
        self._queue_response(message)
        return True

    async def write(self, message: bytes) -> None:
        """Queue a response, and wait while the client is slow to read earlier ones.

        Raises:
            InternalError: the call has ended. grpcio raises the same.
        """
        self._check_open()
        self._queue_response(message)
        if self._unsent_bytes > _UNSENT_BYTES_MAX:
            self._writer = self._owner.shared.loop.create_future()
            await self._writer
            self._check_open()

    async def abort(self, code: grpc.StatusCode, details: str = "", trailing_metadata: Metadata = ()) -> NoReturn:
        """End the call with an error.

        Raises:
            AbortError: always.
        """
        self._end_with_status(encode_status(code, details, trailing_metadata))
        raise grpc.aio.AbortError

    def _check_open(self) -> None:
        if self._is_ended:
            raise grpc.aio.InternalError("the call has ended")

    # --- responses ---
    def _send_response_headers(self, headers: HeaderBlock) -> None:
        self._has_responded = True
        self._unsent = deque()
        self._owner.session.submit_headers(self._id, headers, is_last=False)

    def _queue_response(self, message: bytes) -> None:
        if not self._has_responded:
            self._send_response_headers(_RESPONSE)
        owner, size = self._owner, len(message)
        if not self._unsent_bytes:
            owner.session.submit_data(self._id)
        if size <= _UNSENT_BYTES_MAX:
            self._unsent.append(_pack_prefix(0, size) + message)
        else:
            self._unsent += (_pack_prefix(0, size), memoryview(message))
        self._unsent_bytes += PREFIX.size + size
        owner.request_flush()

    def fill(self, room: memoryview) -> tuple[int, bool]:
        unsent, filled, room_bytes = self._unsent, 0, len(room)
        while unsent and filled < room_bytes:
            part = unsent.popleft()
            end = filled + len(part)
            if end > room_bytes:
                view, end = memoryview(part), room_bytes
                unsent.appendleft(view[end - filled :])
                part = view[: end - filled]
            room[filled:end] = part
            filled = end
        self._unsent_bytes -= filled
        if unsent:
            return filled, True
        if self._writer is not None:
            self._wake_writer()
        if self._trailers is not None:
            self._send_trailers(self._trailers)
        return filled, False

    def _wake_writer(self) -> None:
        writer, self._writer = self._writer, None
        if writer is not None and not writer.cancelled():
            writer.set_result(None)

    # --- the end ---
    def _end_with_status(self, error: Fields | None, http_status: int = 200) -> None:
        """Send the status after the queued responses, unless the call has ended. An `error` of None sends OK."""
        if self._is_ended:
            return
        self._is_ended = self.has_status = True
        self._buffer.clear()
        if self._reader is not None:
            self._wake_reader()
        if self._has_responded:
            trailers = _OK if error is None else HeaderBlock(error)
        else:
            status = error or ((b"grpc-status", b"0"),)
            trailers = HeaderBlock([(b":status", b"%d" % http_status), *RESPONSE_FIELDS[1:], *status])
        if self._unsent_bytes:
            self._trailers = trailers
        else:
            self._send_trailers(trailers)
            self._owner.request_flush()

    def _send_trailers(self, trailers: HeaderBlock) -> None:
        self._owner.session.submit_headers(self._id, trailers, is_last=True)
        if not self._is_half_closed:
            self._owner.reset_after_flush(self._id)  # This tells the client to stop sending (RFC 9113 §8.1).

    def _fail(self, error: StatusError) -> None:
        self._end_with_status(error.trailers, error.http_status)
        if self._task is not None:
            _cancel_handler(self._task)

    def _on_deadline(self) -> None:
        if self._is_closed:
            return
        self._fail(StatusError(grpc.StatusCode.DEADLINE_EXCEEDED, "Deadline Exceeded"))
        if self._unsent_bytes:  # The status would wait behind responses that the client does not read.
            self._owner.session.reset(self._id, ErrorCode.CANCEL)
            self._owner.request_flush()

    def close(self) -> None:
        """Handle the end of the stream or of its connection. Requests that have arrived can still be read."""
        self._is_closed = self._is_ended = True
        if self._timer_slot:
            self._owner.shared.timers.discard(self._timer_slot, self._on_deadline)
        if self._reader is not None:
            self._wake_reader()
        if self._task is None:
            self._release()
        else:
            self._task.add_done_callback(self._release)
            _cancel_handler(self._task)
        if self._writer is not None:
            self._wake_writer()

    def _release(self, _: object = None) -> None:
        self._task = None
        self._owner.shared.calls.discard(self)
        if self._done_callbacks:
            callbacks, self._done_callbacks = self._done_callbacks, ()
            for callback in callbacks:
                callback(self)


def _cancel_handler(handler: "asyncio.Task[None]") -> None:
    handler.add_done_callback(retrieve_exception)
    handler.cancel()
