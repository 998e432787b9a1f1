"""Dispatches each gRPC call to its method, records its metrics, and converts every error to a status.

A call is authenticated first, then parsed, then served. A bug results in INTERNAL and does not break the connection
(C-9). gRPC interceptors are avoided, because this is on the path of every message.
"""

import asyncio
import re
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

import grpc
import structlog
from google.protobuf.message import Message

from sybline import limits
from sybline.api.direct import try_read
from sybline.api.preauth import PendingRequests, UnauthenticatedCalls, check_metadata, check_request_size, read_request
from sybline.api.statuses import abort_call
from sybline.delivery.in_flight import LARGE_BYTES, Reservation
from sybline.errors import SyblineError
from sybline.service.call import Call, Context, HttpContext
from sybline.service.context import ApiContext
from sybline.service.error_mapping import to_call_error
from sybline.service.errors import CallError, call_error, strip_traceback
from sybline.service.gate import Gate
from sybline.service.request_counts import decode_request, decode_weighed_request, weigh_request

log = structlog.get_logger(__name__)

OK_STATUS: Final = b"\x08\x01"  # Any response whose field 1 is `status: true`.
FALSE_STATUS: Final = b""
_UNADMITTED_BYTES_MAX: Final = limits.MIB  # The largest batch of acks takes less when decoded.
# These methods change nothing, so their large responses may be dropped for lack of memory.
_READS: Final = re.compile(r"List|Peek|Find|Count|Trace|Get(?!Messages)")
# These hold much memory while they wait for the disk or for other members.
_COSTLY_READS: Final = frozenset({"PeekMessages", "ListSessions", "ListJobFigures"})
_BUG: Final = call_error("INTERNAL", "internal error of this member", reason="INTERNAL")


@dataclass(frozen=True, slots=True)
class Method[RequestT: Message]:
    """A unary method, which takes an encoded request and returns an encoded response."""

    name: str
    request: type[RequestT]
    serve: Callable[[Call, RequestT], Awaitable[bytes]]
    needs_session: bool = True
    takes_password: bool = False  # It accepts a password instead of a session, because a login needs a leader.
    is_publish: bool = False  # It waits for memory (Z-7). Others do only above the size of any ack.

    @property
    def is_read(self) -> bool:
        return _READS.match(self.name) is not None


class Dispatcher:
    """Wraps methods as gRPC handlers."""

    def __init__(self, api_context: ApiContext, gate: Gate) -> None:
        self._clock = api_context.clock
        self._metrics = api_context.metrics
        self._gate = gate
        self._holder = api_context.memory_holder
        self._in_flight = api_context.in_flight
        self._request_bytes_max = api_context.request_bytes_max
        self.pending = PendingRequests(api_context.read_bytes_max)  # Shared by all services of this port.
        # Counted per method, so that a client that leaves health check responses unread cannot block logins.
        self._unauthenticated = defaultdict[str, UnauthenticatedCalls](lambda: UnauthenticatedCalls(self.pending))
        self._methods: dict[str, Method[Any]] = {}  # Keyed by path.

    def handler(self, path: str, method: Method[Any]) -> "grpc.RpcMethodHandler[bytes, bytes]":
        """Return the gRPC handler of a method. `path` includes the service, because method names are not unique.

        The method is registered as client-streaming, so that its request is read only after authentication; gRPC would
        read a unary request first. Requests and responses stay bytes, so that this class reports malformed requests.
        """
        self._methods[path] = method

        async def handle(_: AsyncIterator[bytes], context: Context) -> bytes:
            response = await self.dispatch(path, context)
            if isinstance(response, CallError):
                await abort_call(context, response)
                return b""  # This is never sent.
            return response

        return grpc.stream_unary_rpc_method_handler(handle)

    async def dispatch(self, path: str, context: Context) -> bytes | CallError:
        """Execute a call and return its response or error. REST calls enter here too."""
        method = self._methods[path]
        return await self._serve_with_metrics_and_error_mapping(path, context, partial(self._serve_unary, path, method))

    def stream_handler(
        self, path: str, serve: Callable[[Call], Awaitable[None]]
    ) -> "grpc.RpcMethodHandler[bytes, bytes]":
        """Return the gRPC handler of a bidirectional streaming method. `serve` returns when the stream ends."""

        async def handle(_: AsyncIterator[bytes], context: Context) -> None:
            error = await self._serve_with_metrics_and_error_mapping(path, context, partial(self._serve_stream, serve))
            if isinstance(error, CallError):
                await abort_call(context, error)

        return grpc.stream_stream_rpc_method_handler(handle)

    async def _serve_stream(self, serve: Callable[[Call], Awaitable[None]], call: Call) -> bytes:
        check_metadata(call.metadata)
        call.caller = await self._gate.find_caller(call)
        self._gate.shares.admit(call)
        try:
            await serve(call)
        except grpc.aio.InternalError as error:  # A failed write is reported before gRPC cancels the call.
            raise asyncio.CancelledError from error
        return b""

    async def _serve_with_metrics_and_error_mapping(
        self, path: str, context: Context, serve: Callable[[Call], Awaitable[bytes]]
    ) -> bytes | CallError:
        """Serve a call, record its metrics, and return its response or error."""
        metrics, code = self._metrics, "OK"
        started_s = self._clock.monotonic_s()
        metrics.grpc_started(path)
        call = Call(context, self._clock, started_s)
        try:
            return await serve(call)
        except CallError as error:
            code = error.code
            return strip_traceback(error)
        except SyblineError as error:
            described = to_call_error(strip_traceback(error), call.remaining_s())
            code = described.code
            return described
        except asyncio.CancelledError:
            code = "CANCELLED"  # The client has gone, but its command may still be applied (C-4).
            raise
        except Exception:  # This is the error boundary: a bug becomes INTERNAL (C-9).
            code = _BUG.code
            metrics.grpc_panicked()
            log.exception("call_failed", method=path)
            return _BUG
        finally:
            metrics.grpc_handled(path, code, self._clock.monotonic_s() - started_s)

    async def _serve_unary(self, path: str, method: Method[Any], call: Call) -> bytes:
        check_metadata(call.metadata)
        if not method.needs_session or (method.takes_password and call.uses_password_auth):
            unauthenticated = self._unauthenticated[path]
            request = await unauthenticated.read_request(call.context, deadline_s=call.remaining_s())
            return await method.serve(call, decode_request(method.request, request))
        call.caller = await self._gate.find_caller(call)
        self._gate.shares.admit(call)
        raw, memory = try_read(call.context), None
        decode = decode_request
        if raw is None or len(raw) > LARGE_BYTES:  # Otherwise it needs neither a timer nor a reservation.
            (raw, memory), decode = (
                await self._read_request_and_reserve_memory(method, call, raw),
                decode_weighed_request,
            )
        try:
            request = decode(method.request, raw)
            del raw
            return await (self._serve_read(method, call, request) if method.is_read else method.serve(call, request))
        finally:
            if memory is not None:
                memory.release()

    async def _serve_read(self, method: Method[Any], call: Call, request: Message) -> bytes:
        """Serve a read, and reserve the memory of a large response until the client has it."""
        memory, holder = self._in_flight, self._holder(call.caller)
        with ExitStack() as turn:
            if method.name in _COSTLY_READS:
                turn.enter_context(await memory.costly_reads.reserve(holder, 1, within_s=call.wait_s()))
            response = await method.serve(call, request)
        if len(response) > LARGE_BYTES:
            call.on_done((await memory.unread_listings.reserve(holder, len(response), within_s=call.wait_s())).release)
        return response

    async def _read_request_and_reserve_memory(
        self, method: Method[Any], call: Call, raw: bytes | None
    ) -> tuple[bytes, Reservation | None]:
        """Return the request, whose counts are checked, and the memory reservation of a large one.

        A request of unknown size is assumed to have the maximum size.
        """
        context, session, stage = call.context, self._holder(call.caller), self._in_flight.receiving
        size = (isinstance(context, HttpContext) and context.content_bytes) or self._request_bytes_max
        receiving: Reservation | None = None
        try:
            if method.is_publish and size > LARGE_BYTES:
                receiving = stage.try_reserve(session, size) or await stage.reserve(
                    session, size, within_s=call.wait_s()
                )
            request: bytes = raw or await read_request(context, asyncio.timeout(call.remaining_s()))
            check_request_size(request, self._request_bytes_max)
            size, decoded = len(request), weigh_request(method.request, request)
            if receiving is not None and size > LARGE_BYTES:
                receiving.shrink(size)
                stage = self._gate.publisher.memory
            elif size + decoded <= _UNADMITTED_BYTES_MAX:
                return request, None
            return request, await stage.reserve(session, size, within_s=call.wait_s(), decoded_bytes=decoded)
        finally:
            if receiving is not None:
                receiving.release()


class Service(grpc.GenericRpcHandler):
    """A gRPC service that finds handlers by their full path. gRPC responds to unknown paths with UNIMPLEMENTED."""

    def __init__(self, name: str, dispatcher: Dispatcher, methods: Iterable[Method[Any]]) -> None:
        paths = ((f"/{name}/{method.name}", method) for method in methods)
        self._handlers = {path: dispatcher.handler(path, method) for path, method in paths}

    def service(self, handler_call_details: grpc.HandlerCallDetails) -> "grpc.RpcMethodHandler[bytes, bytes] | None":
        """Return the handler of a call, or None if it is for another service."""
        return self._handlers.get(handler_call_details.method)
