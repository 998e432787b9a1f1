"""Limits the resources of unauthenticated clients, so that they cannot slow down the others.

A call's headers carry its token and arrive first, and the request is read only after the token is verified. An
unauthenticated client therefore cannot make a member buffer a large request, or wait for one that never arrives. For
methods that need no session, this module limits the number of pending requests and open calls.
"""

import asyncio
from collections import OrderedDict
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from functools import partial
from typing import Any

import grpc
from google.protobuf.message import DecodeError

from sybline import limits
from sybline.api.statuses import abort_call
from sybline.conventions.identities import is_jwt
from sybline.service.call import TOKEN_KEY
from sybline.service.errors import CallError, call_error
from sybline.service.validation import invalid, too_large


async def read_request(context: Any, scope: asyncio.Timeout) -> Any:
    """Return the request of a call.

    Raises:
        CallError: the request is missing, or did not arrive in time.
    """
    return _require_request(await _read_next(context, scope))


async def _read_next(context: Any, scope: asyncio.Timeout) -> Any:
    try:
        async with scope:
            return await context.read()
    except TimeoutError as error:
        text = "timed out waiting for the request body, nothing was done"
        raise call_error("DEADLINE_EXCEEDED", text, reason="NOT_APPLIED") from error


def _require_request(request: Any) -> Any:
    if request is grpc.aio.EOF:
        raise invalid("request", "request is missing")
    return request


def parse_request[RequestT](parse: Callable[[bytes], RequestT], raw: bytes) -> RequestT:
    """Return a decoded request.

    Raises:
        CallError: it is malformed.
    """
    try:
        return parse(raw)
    except DecodeError as error:
        raise invalid("request", "request is malformed") from error


def check_request_size(request: Any, bytes_max: int) -> None:
    """Check the size of a request.

    Raises:
        CallError: the request is too large.
    """
    if request is not grpc.aio.EOF and len(request) > bytes_max:
        raise too_large("request", "request of {} bytes exceeds the limit of {} bytes", len(request), bytes_max)


def check_metadata(metadata: Sequence[tuple[str, str]]) -> None:
    """Check the size of a call's metadata.

    Raises:
        CallError: the metadata is too large.
    """
    size = 0
    for key, value in metadata:
        size += len(key) + len(value)
    if size > limits.METADATA_BYTES_MAX and size - _count_jwt_bytes(metadata) > limits.METADATA_BYTES_MAX:
        text = "metadata of {} bytes exceeds the limit of {} bytes"
        raise invalid("metadata", text, size, limits.METADATA_BYTES_MAX)


def _count_jwt_bytes(metadata: Sequence[tuple[str, str]]) -> int:
    secrets = (value.rpartition(" ")[2] for key, value in metadata if key in ("authorization", TOKEN_KEY))
    return max(map(len, filter(is_jwt, secrets)), default=0)


class PendingRequests:
    """Bounds the unauthenticated requests that have not fully arrived, across all methods.

    Each can buffer up to the maximum request size. Legitimate requests arrive quickly, so the oldest is evicted first,
    but only after UNAUTHENTICATED_REQUEST_S_MIN, because a busy member may be slow to read it.
    """

    def __init__(self, request_bytes_max: int) -> None:
        """`request_bytes_max` is the size of the largest request that gRPC accepts."""
        self._capacity = max(1, limits.UNAUTHENTICATED_AWAITED_MAX * limits.MESSAGE_BYTES_MAX // request_bytes_max)
        # The timeout of each request, oldest first, with the earliest time at which it may be evicted.
        self._timeouts: OrderedDict[asyncio.Timeout, float] = OrderedDict()

    async def read_next(self, context: Any, *, deadline_s: float) -> Any:
        """Return the next request of a call, or EOF. If too many are pending, evict the oldest.

        Raises:
            CallError: the request did not arrive in time, or is too large.
        """
        if len(self._timeouts) >= self._capacity:
            oldest, keeps_until_s = self._timeouts.popitem(last=False)
            if not oldest.expired():
                oldest.reschedule(keeps_until_s)
        now_s = asyncio.get_running_loop().time()
        scope = asyncio.timeout_at(now_s + min(deadline_s, limits.UNAUTHENTICATED_REQUEST_S_MAX))
        self._timeouts[scope] = now_s + min(deadline_s, limits.UNAUTHENTICATED_REQUEST_S_MIN)
        try:
            request = await _read_next(context, scope)
        finally:
            self._timeouts.pop(scope, None)
        # The request stays in memory while the call lasts.
        check_request_size(request, limits.UNAUTHENTICATED_REQUEST_BYTES_MAX)
        return request


class UnauthenticatedCalls:
    """Bounds the number of open calls that need no session."""

    def __init__(self, pending: PendingRequests) -> None:
        self._calls = 0
        self._pending = pending

    def admit(self, context: Any) -> None:
        """Count a call toward the limit of open calls, until its client has read the response.

        Raises:
            CallError: UNAUTHENTICATED_CALLS_MAX calls are open already.
        """
        if self._calls >= limits.UNAUTHENTICATED_CALLS_MAX:
            text = "number of concurrent unauthenticated calls has reached the limit of {}"
            most = limits.UNAUTHENTICATED_CALLS_MAX
            raise call_error("RESOURCE_EXHAUSTED", text, most, reason="LIMIT", retry_after_s=1.0)
        self._calls += 1
        context.add_done_callback(self._on_call_done)

    def _on_call_done(self, _: Any) -> None:
        self._calls -= 1

    async def read_request(self, context: Any, *, deadline_s: float) -> Any:
        """Admit a call and return its request.

        Raises:
            CallError: as `admit` and `PendingRequests.read_next`, or the request is missing.
        """
        self.admit(context)
        return _require_request(await self._pending.read_next(context, deadline_s=deadline_s))

    async def read_requests(self, context: Any) -> AsyncIterator[Any]:
        """Admit a call and yield its requests. An idle client times out and has to call again.

        Raises:
            CallError: as `admit` and `PendingRequests.read_next`.
        """
        self.admit(context)
        timeout_s = limits.UNAUTHENTICATED_REQUEST_S_MAX
        while True:
            request = await self._pending.read_next(context, deadline_s=timeout_s)
            if request is grpc.aio.EOF:
                return
            yield request


class UnauthenticatedServices(grpc.GenericRpcHandler):
    """Applies the limits for unauthenticated clients to gRPC's health and reflection services.

    Pass this object instead of the server to their `add_…_to_server` functions.
    """

    def __init__(self, pending: PendingRequests) -> None:
        self._unauthenticated = UnauthenticatedCalls(pending)
        self._services: list[grpc.GenericRpcHandler] = []

    def add_generic_rpc_handlers(self, services: Iterable[grpc.GenericRpcHandler]) -> None:
        """Register services, whose calls then get the limits for unauthenticated clients."""
        self._services += services

    def add_registered_method_handlers(self, *_: object) -> None:
        """Do nothing: the generic handlers suffice, and the server would scan registered methods on every call."""

    def service(self, handler_call_details: grpc.HandlerCallDetails) -> Any:
        """Return the handler of a call, or None if it is for another service."""
        found = (service.service(handler_call_details) for service in self._services)
        handler = next(filter(None, found), None)
        return None if handler is None else self._wrap_with_limits(handler)

    def _wrap_with_limits(self, handler: Any) -> Any:
        """Wrap a handler to enforce the limits. The wrapper is a stream-stream handler, which can serve any RPC."""

        async def handle(_: AsyncIterator[Any], context: Any) -> None:
            try:
                await self._serve(handler, context)
            except CallError as error:
                await abort_call(context, error)

        return grpc.stream_stream_rpc_method_handler(handle)

    async def _serve(self, handler: Any, context: Any) -> None:
        check_metadata(context.invocation_metadata() or ())
        parse, encode = partial(parse_request, handler.request_deserializer), handler.response_serializer
        if handler.request_streaming:
            request: Any = (parse(raw) async for raw in self._unauthenticated.read_requests(context))
        else:
            request = parse(
                await self._unauthenticated.read_request(context, deadline_s=limits.CALL_DEADLINE_S_DEFAULT)
            )
        if not handler.response_streaming:
            await context.write(encode(await handler.unary_unary(request, context)))
            return
        async for response in (handler.unary_stream or handler.stream_stream)(request, context):
            await context.write(encode(response))
