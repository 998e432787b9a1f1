"""The edge of the client API: turns one gRPC call into one call of a method, and every error into a status.

Owns the order of the checks (session, then shape, then the method) and the counting of calls. A bug is answered with
INTERNAL and does not break the connection (C-9). No interceptors: this is on the way of every message.
"""

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, Generic, TypeVar

import grpc
import structlog
from google.protobuf.message import DecodeError

from sybline import limits
from sybline.api.call import Call, Context
from sybline.api.context import ApiParts
from sybline.api.error_texts import CallError, forget_origin, refuse
from sybline.api.gate import Gate
from sybline.api.preauth import AwaitedRequests, Strangers, check_metadata, check_request_size, read_request
from sybline.api.statuses import describe, end_with
from sybline.api.validation import invalid
from sybline.errors import SyblineError

log = structlog.get_logger(__name__)

RequestT = TypeVar("RequestT")
OK_STATUS: Final = b"\x08\x01"  # any answer with `status: true` as its field 1
FALSE_STATUS: Final = b""
_LOOK_S: Final = 0.01  # busy clients call again sooner than this …
_QUIET_LOOKS: Final = 5  # … unless this process stood still, as on a busy machine: so it looks several times
_BUG: Final = refuse("INTERNAL", "internal error of this member", reason="INTERNAL")


@dataclass(frozen=True, slots=True)
class Method(Generic[RequestT]):
    """One method: encoded request in, encoded answer out."""

    name: str
    parse: Callable[[bytes], RequestT]
    serve: Callable[[Call, RequestT], Awaitable[bytes]]
    needs_session: bool = True
    takes_password: bool = False  # instead of a session, because a login needs a leader


class Edge:
    """Wraps methods for gRPC."""

    def __init__(self, parts: ApiParts, gate: Gate) -> None:
        self._clock = parts.clock
        self._metrics = parts.metrics
        self._gate = gate
        self._request_bytes_max = parts.request_bytes_max
        self.awaited = AwaitedRequests(parts.read_bytes_max)  # for all services of this port
        # Counted by method, because any client can leave answers of health checks unread. That must not block logins.
        self._strangers = defaultdict[str, Strangers](lambda: Strangers(self.awaited))
        self._may_answer = asyncio.Event()
        self._may_answer.set()
        self._begun = 0
        self._methods: dict[str, Method[Any]] = {}  # by path

    def handler(self, path: str, method: Method[Any]) -> "grpc.RpcMethodHandler[bytes, bytes]":
        """Return the gRPC handler of a method. `path` has the service, because two services may share a method's name.

        For gRPC the request is a stream, from which this reads one message after the session is known. gRPC would read
        a single request before that. Requests and answers are bytes, so that this class answers malformed requests.
        """
        self._methods[path] = method

        async def behave(_: AsyncIterator[bytes], context: Context) -> bytes:
            answer = await self.answer(path, context)
            if isinstance(answer, CallError):
                await end_with(context, answer)
                return b""  # not sent
            return answer

        return grpc.stream_unary_rpc_method_handler(behave)

    async def answer(self, path: str, context: Context) -> bytes | CallError:
        """Carry out the call of a method and return its answer or error. REST comes in here, too."""
        self._begun += 1
        answer = await self._guarded(path, context, partial(self._serve, path, self._methods[path]))
        if not self._may_answer.is_set():
            await self._may_answer.wait()
        return answer

    def stream_handler(
        self, path: str, serve: Callable[[Call], Awaitable[None]]
    ) -> "grpc.RpcMethodHandler[bytes, bytes]":
        """Return the gRPC handler of a method that streams in both directions. `serve` returns when the stream ends."""

        async def behave(_: AsyncIterator[bytes], context: Context) -> None:
            error = await self._guarded(path, context, partial(self._serve_stream, serve))
            if isinstance(error, CallError):
                await end_with(context, error)

        return grpc.stream_stream_rpc_method_handler(behave)

    async def _serve_stream(self, serve: Callable[[Call], Awaitable[None]], call: Call) -> bytes:
        check_metadata(call.metadata)
        call.caller = await self._gate.find_caller(call)
        try:
            await serve(call)
        except grpc.aio.InternalError as error:  # gRPC could not send: it tells this before it cancels the call
            raise asyncio.CancelledError from error
        return b""

    async def hold_answers(self) -> None:
        """Delay all answers until no new calls come, because all clients wait; for HOLD_ANSWERS_S_MAX at most."""
        self._may_answer.clear()
        ends_s = self._clock.monotonic_s() + limits.HOLD_ANSWERS_S_MAX
        quiet = 0
        while quiet < _QUIET_LOOKS and self._clock.monotonic_s() < ends_s:
            begun = self._begun
            await asyncio.sleep(_LOOK_S)
            quiet = quiet + 1 if begun == self._begun else 0

    def release_answers(self) -> None:
        """Send the delayed answers."""
        self._may_answer.set()

    async def _guarded(
        self, path: str, context: Context, serve: Callable[[Call], Awaitable[bytes]]
    ) -> bytes | CallError:
        """Serve a call, count it, and return its answer or the error for the client."""
        metrics, code = self._metrics, "OK"
        started_s = self._clock.monotonic_s()
        metrics.grpc_started(path)
        call = Call(context, self._clock, started_s)
        try:
            return await serve(call)
        except CallError as error:
            code = error.code
            return forget_origin(error)
        except SyblineError as error:
            described = describe(forget_origin(error), call.remaining_s())
            code = described.code
            return described
        except asyncio.CancelledError:
            code = "CANCELLED"  # the client left; its command may still be applied (C-4)
            raise
        except Exception:  # the edge: a bug is an answer (C-9)
            code = _BUG.code
            metrics.grpc_panicked()
            log.exception("call_failed", method=path)
            return _BUG
        finally:
            metrics.grpc_handled(path, code, self._clock.monotonic_s() - started_s)

    async def _serve(self, path: str, method: Method[Any], call: Call) -> bytes:
        check_metadata(call.metadata)
        if method.needs_session and not (method.takes_password and call.is_by_password):
            call.caller = await self._gate.find_caller(call)
            raw = await read_request(call.context, asyncio.timeout(call.remaining_s()))
            check_request_size(raw, self._request_bytes_max)
        else:
            strangers = self._strangers[path]
            raw = await strangers.read_request(call.context, deadline_s=call.remaining_s())
        try:
            request = method.parse(raw)
        except DecodeError as error:
            raise invalid("request", "request is malformed") from error
        return await method.serve(call, request)


class Service(grpc.GenericRpcHandler):
    """One gRPC service: finds the handler of a method by its full path. gRPC answers other paths with UNIMPLEMENTED."""

    def __init__(self, name: str, edge: Edge, methods: Iterable[Method[Any]]) -> None:
        paths = ((f"/{name}/{method.name}", method) for method in methods)
        self._handlers = {path: edge.handler(path, method) for path, method in paths}

    def service(self, handler_call_details: grpc.HandlerCallDetails) -> "grpc.RpcMethodHandler[bytes, bytes] | None":
        """Return the handler of a call; None: it calls another service."""
        return self._handlers.get(handler_call_details.method)
