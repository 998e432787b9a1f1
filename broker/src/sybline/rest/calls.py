"""Adapts an HTTP request to an API call, so that REST has the same checks, limits and errors as gRPC.

`HttpCall` exposes the headers, the deadline and the body. The body is read lazily, after the API has authenticated the
caller.
"""

import asyncio
from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple, Protocol

from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass
from starlette.requests import ClientDisconnect, Request

from sybline import limits
from sybline.http.admission import read_content_length
from sybline.http.authorization import Authorization, read_authorization
from sybline.http.server import find_port_slot
from sybline.rest.operations import API_HEADERS
from sybline.service.call import HttpContext
from sybline.service.errors import BYTES_MAX, CallError, call_error
from sybline.service.validation import too_large
from sybline.v1 import accounts_pb2, admin_pb2, exchanges_pb2, messaging_pb2, mq_pb2, queues_pb2, vhosts_pb2

Build = Callable[[bytes], bytes]  # Converts an HTTP body to an encoded protobuf request.
STATUSES: Final = {
    "INVALID_ARGUMENT": 400,
    "UNAUTHENTICATED": 401,
    "PERMISSION_DENIED": 403,
    "NOT_FOUND": 404,
    "ALREADY_EXISTS": 409,
    "FAILED_PRECONDITION": 409,
    "ABORTED": 409,
    "RESOURCE_EXHAUSTED": 429,
    "CANCELLED": 499,
    "UNAVAILABLE": 503,
    "DEADLINE_EXCEEDED": 504,
}
_NOT_JSON: Final = "NOT_JSON"
_STATUSES_OF_REASONS: Final = {"DISK_FULL": 507, _NOT_JSON: 415}
_BEFORE_JSON: Final = b"\xef\xbb\xbf \t\r\n"  # A byte order mark and whitespace.
_TOO_LARGE_STATUS: Final = 413
_ESCAPE_BYTES: Final = len(r"\u0000")  # The longest JSON encoding of one byte of text.
AFTER_RESPONSE: Final = "sybline.after_response"  # The ASGI scope has an ExitStack that closes once it is sent.
_FETCHES: Final = ("/MQ.MQEndpoints/GetMessages", "/sybline.v1.Messaging/FetchMessages")
SERVICES: Final = {
    "Messages": mq_pb2.DESCRIPTOR.services_by_name["MQEndpoints"],
    "Messaging": messaging_pb2.DESCRIPTOR.services_by_name["Messaging"],
    "Queues": queues_pb2.DESCRIPTOR.services_by_name["Queues"],
    "Exchanges": exchanges_pb2.DESCRIPTOR.services_by_name["Exchanges"],
    "Vhosts": vhosts_pb2.DESCRIPTOR.services_by_name["Vhosts"],
    "Accounts": accounts_pb2.DESCRIPTOR.services_by_name["Accounts"],
    "Admin": admin_pb2.DESCRIPTOR.services_by_name["Admin"],
}


class ApiMethod(NamedTuple):
    """A gRPC method with its request and response types."""

    path: str
    request: type[Message]
    response: type[Any]


def find_method(service: str, name: str) -> ApiMethod:
    """Return a method of one of the SERVICES."""
    described = SERVICES[service].methods_by_name[name]
    request, response = GetMessageClass(described.input_type), GetMessageClass(described.output_type)
    return ApiMethod(f"/{SERVICES[service].full_name}/{name}", request, response)


class Dispatch(Protocol):
    """Executes an API method. `ApiServer.dispatch` implements it."""

    async def __call__(self, path: str, context: Any) -> bytes | CallError: ...


class HttpCall(HttpContext):
    """An HTTP request that implements the part of gRPC's servicer context that the API uses."""

    request_bytes_max = limits.MESSAGE_BYTES_MAX  # Passed to `read_body`.

    def __init__(self, request: Request, asked: bytes | Build, *, needs_session: bool = True) -> None:
        """`asked` is the encoded request, or a function that builds it from the body.

        Raises:
            AuthorizationError: The method needs a session, and the `Authorization` header is missing or malformed.
        """
        shown = read_authorization(request) if needs_session else Authorization()
        super().__init__(shown.password, read_content_length(request))
        self.sent: Mapping[str, str] = {}  # The initial metadata, which carries the token of a login.
        self.request = request
        self.port_slot = find_port_slot(request)
        self._asked = asked
        self._needs_session = needs_session
        passed_on = ((key, request.headers[key]) for key in API_HEADERS if key in request.headers)
        self._metadata = (*shown.metadata, *passed_on)
        self._done: list[Callable[[Any], None]] = []
        self._was_read = asyncio.Event()

    async def execute(self, dispatch: Dispatch, path: str, *, is_last: bool = True) -> bytes:
        """Execute the method and return its encoded response. Without `is_last`, the request goes on afterwards.

        Raises:
            CallError: The call failed.
        """
        try:
            response = await (self._execute_fetch(dispatch, path) if path in _FETCHES else dispatch(path, self))
        finally:
            # A response takes memory until the client has read it.
            after_response = self.request.scope.get(AFTER_RESPONSE) if is_last else None
            for done in self._done:
                if after_response is None:
                    done(self)
                else:
                    after_response.callback(done, self)
        if isinstance(response, CallError):
            raise response
        return response

    async def _execute_fetch(self, dispatch: Dispatch, path: str) -> bytes | CallError:
        """Execute a fetch, and cancel it if the client disconnects (L-2). Other calls always run to completion."""
        try:
            async with asyncio.timeout(None) as scope:
                watching = asyncio.create_task(self._cancel_on_disconnect(scope))
                try:
                    response = await dispatch(path, self)
                finally:
                    watching.cancel()
        except TimeoutError:
            response = _disconnect_error()
        # The client may have just disconnected. Nothing is awaited between this check and writing the response.
        if self.on_undelivered and await self.request.is_disconnected():
            for requeue in self.on_undelivered:
                requeue()
            return _disconnect_error()
        return response

    async def _cancel_on_disconnect(self, scope: asyncio.Timeout) -> None:
        await self._was_read.wait()  # The body arrives through the same `receive`.
        while (await self.request.receive())["type"] != "http.disconnect":
            pass
        scope.reschedule(0)

    # --- the servicer context ---
    def invocation_metadata(self) -> tuple[tuple[str, str], ...]:
        return self._metadata

    def time_remaining(self) -> float:
        return limits.CALL_DEADLINE_S_DEFAULT

    def peer(self) -> str:
        client = self.request.client
        return "http:unknown:0" if client is None else f"http:{client.host}:{client.port}"

    def add_done_callback(self, done: Callable[[Any], None]) -> None:
        self._done.append(done)

    async def send_initial_metadata(self, metadata: tuple[tuple[str, str], ...]) -> None:
        self.sent = dict(metadata)

    async def read(self) -> bytes:
        asked = self._asked
        if not isinstance(asked, bytes):
            bytes_max = self.request_bytes_max if self._needs_session else limits.UNAUTHENTICATED_REQUEST_BYTES_MAX
            body = await read_body(self.request, bytes_max)
            _check_media_type(self.request.headers.get("content-type", ""), body)
            asked = asked(body)
        self._was_read.set()
        return asked


def _disconnect_error() -> CallError:
    """Return the error for a disconnected client. It appears only in the metrics."""
    return call_error("CANCELLED", "the caller closed the connection", reason="CANCELLED")


def _check_media_type(media_type: str, body: bytes) -> None:
    """Reject forms, XML and the like. JSON is accepted under any media type, because `curl -d` labels it a form."""
    kind = media_type.partition(";")[0].strip().lower()
    may_be_json = not kind or kind.endswith("json") or body.lstrip(_BEFORE_JSON)[:1] in (b"", b"{")
    if not may_be_json:
        raise call_error("INVALID_ARGUMENT", "the body must be JSON, not {}", kind, reason=_NOT_JSON, field="request")


async def read_body(request: Request, request_bytes_max: int = limits.MESSAGE_BYTES_MAX) -> bytes:
    """Return the body of a request.

    Raises:
        CallError: The client disconnected, or the body exceeds the base64 size of `request_bytes_max`. A JSON escape
            counts as one byte.
    """
    json_bytes_max = request_bytes_max * 4 // 3 + 4
    chunks, size, unescaped_size, escape_bytes = [], 0, 0, _ESCAPE_BYTES
    try:
        async for chunk in request.stream():
            chunks.append(chunk)
            size += len(chunk)
            unescaped_size += len(chunk) - chunk.count(b"\\") - 4 * chunk.count(b"\\u")
            if not chunk.isascii():  # One wide character quadruples the memory of the whole text.
                escape_bytes = _ESCAPE_BYTES // 2
            if unescaped_size > json_bytes_max or size > escape_bytes * request_bytes_max:
                raise too_large("request", "request exceeds the limit of {} bytes", json_bytes_max)
    except ClientDisconnect as error:
        raise _disconnect_error() from error
    return b"".join(chunks)


async def call_method(dispatch: Dispatch, request: Request, method: str, asked: Any) -> Any:
    """Call a method, named `Service.Method`, with the credentials of a request.

    Raises:
        CallError: The call failed.
    """
    found = find_method(*method.split("."))
    call = HttpCall(request, asked.SerializeToString())
    return found.response.FromString(await call.execute(dispatch, found.path, is_last=False))


def status_of(error: CallError) -> int:
    """Return the HTTP status of an error."""
    if BYTES_MAX in error.metadata:
        return _TOO_LARGE_STATUS
    return _STATUSES_OF_REASONS.get(error.reason) or STATUSES.get(error.code, 500)


def missing_parameter_error(name: str) -> CallError:
    """Return the error for a missing parameter."""
    return call_error("INVALID_ARGUMENT", f"{name} parameter is required", reason="INVALID_ARGUMENT", field=name)
