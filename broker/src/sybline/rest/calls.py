"""One HTTP request as a call of the API: the same checks, limits and errors as by gRPC.

`HttpCall` is what the API sees of a request: headers, deadline, body. The body is read only when the API asks for it,
which it does after it has checked the token.
"""

import base64
import binascii
from collections.abc import Awaitable, Callable, Iterator, Mapping
from functools import partial
from typing import Any, Final, NamedTuple, Protocol, TypeAlias

from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from sybline import limits
from sybline.api.error_texts import BYTES_MAX, CallError, refuse
from sybline.api.validation import too_large
from sybline.rest.operations import API_HEADERS
from sybline.v1 import accounts_pb2, admin_pb2, mq_pb2, queues_pb2

Endpoint: TypeAlias = Callable[[Request], Awaitable[Response]]
Build = Callable[[bytes], bytes]  # the body of the request in, the encoded request of the method out
STATUSES: Final = {
    "INVALID_ARGUMENT": 400,
    "UNAUTHENTICATED": 401,
    "PERMISSION_DENIED": 403,
    "NOT_FOUND": 404,
    "ALREADY_EXISTS": 409,
    "FAILED_PRECONDITION": 409,
    "ABORTED": 409,
    "RESOURCE_EXHAUSTED": 429,
    "UNAVAILABLE": 503,
    "DEADLINE_EXCEEDED": 504,
}
_NOT_JSON: Final = "NOT_JSON"
_STATUSES_OF_REASONS: Final = {"DISK_FULL": 507, _NOT_JSON: 415}
_BEFORE_JSON: Final = b"\xef\xbb\xbf \t\r\n"  # a byte order mark, white space
_TOO_LARGE_STATUS: Final = 413
SERVICES: Final = {
    "Messages": mq_pb2.DESCRIPTOR.services_by_name["MQEndpoints"],
    "Queues": queues_pb2.DESCRIPTOR.services_by_name["Queues"],
    "Accounts": accounts_pb2.DESCRIPTOR.services_by_name["Accounts"],
    "Admin": admin_pb2.DESCRIPTOR.services_by_name["Admin"],
}


class ApiMethod(NamedTuple):
    """A method of gRPC."""

    path: str
    request: type[Message]
    answer: type[Any]


def find_method(service: str, name: str) -> ApiMethod:
    """Return a method of one of the SERVICES."""
    described = SERVICES[service].methods_by_name[name]
    request, answer = GetMessageClass(described.input_type), GetMessageClass(described.output_type)
    return ApiMethod(f"/{SERVICES[service].full_name}/{name}", request, answer)


class Answering(Protocol):
    """Carries out the call of a method. `ApiServer.answer` implements it."""

    async def __call__(self, path: str, context: Any) -> bytes | CallError: ...


def build_routes(paths: Mapping[str, Mapping[str, Endpoint]]) -> Iterator[Route]:
    """Yield one route for each path, so that a wrong method is told all methods that the path has.

    A slash at the end does not matter.
    """
    for path, endpoints in paths.items():
        yield Route(path, partial(_serve, endpoints), methods=list(endpoints))
        if not path.endswith(":path}"):
            yield Route(path + "/", partial(_serve, endpoints), methods=list(endpoints))


async def _serve(endpoints: Mapping[str, Endpoint], request: Request) -> Response:
    return await endpoints["GET" if request.method == "HEAD" else request.method](request)


class Unauthorised(Exception):
    """The request does not show in a known way which session it belongs to. The texts are the original's."""


class HttpCall:
    """A request with the methods of gRPC's context that the API uses."""

    request_bytes_max = limits.MESSAGE_BYTES_MAX  # as `read_body` takes it

    def __init__(self, request: Request, asked: bytes | Build, metadata: tuple[tuple[str, str], ...] = ()) -> None:
        """`asked`: the encoded request, or a function that makes it from the body. `metadata`: shows the session."""
        self.sent: Mapping[str, str] = {}  # headers before the answer: the token of a login
        self.request = request
        self._asked = asked
        passed_on = ((key, request.headers[key]) for key in API_HEADERS if key in request.headers)
        self._metadata = (*metadata, *passed_on)
        self._done: list[Callable[[Any], None]] = []

    async def answer(self, answering: Answering, path: str) -> bytes:
        """Return the answer of the method.

        Raises:
            CallError: it was refused.
        """
        try:
            answer = await answering(path, self)
        finally:
            for done in self._done:
                done(self)
        if isinstance(answer, CallError):
            raise answer
        return answer

    # --- what the API uses ---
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
        if isinstance(self._asked, bytes):
            return self._asked
        body = await read_body(self.request, self.request_bytes_max)
        _check_media_type(self.request.headers.get("content-type", ""), body)
        return self._asked(body)


def _check_media_type(media_type: str, body: bytes) -> None:
    """Refuse a form, XML and the like. JSON may have any type, because `curl -d` calls it a form."""
    kind = media_type.partition(";")[0].strip().lower()
    may_be_json = not kind or kind.endswith("json") or body.lstrip(_BEFORE_JSON)[:1] in (b"", b"{")
    if not may_be_json:
        raise refuse("INVALID_ARGUMENT", "the body must be JSON, not {}", kind, reason=_NOT_JSON, field="request")


async def read_body(request: Request, request_bytes_max: int = limits.MESSAGE_BYTES_MAX) -> bytes:
    """Return the body of a request.

    Raises:
        CallError: it is larger than the largest request of gRPC, `request_bytes_max`, as base64.
    """
    json_bytes_max = request_bytes_max * 4 // 3 + 4
    parts, size = [], 0
    async for part in request.stream():
        parts.append(part)
        size += len(part)
        if size > json_bytes_max:
            raise too_large("request", "request exceeds the limit of {} bytes", json_bytes_max)
    return b"".join(parts)


async def call_method(answering: Answering, request: Request, method: str, asked: Any) -> Any:
    """Call a method, named `Service.Method`, for the session that a request shows.

    Raises:
        CallError: it was refused.
    """
    found = find_method(*method.split("."))
    call = HttpCall(request, asked.SerializeToString(), read_session(request))
    return found.answer.FromString(await call.answer(answering, found.path))


def read_session(request: Request) -> tuple[tuple[str, str], ...]:
    """Return the metadata for the session that a request shows: `Basic username:token`, or `Bearer token`.

    Raises:
        Unauthorised: it shows none.
    """
    shown = request.headers.get("authorization")
    if shown is None:
        raise Unauthorised("Unauthorized")
    scheme, _, value = shown.partition(" ")
    if scheme.lower() == "bearer" and value:
        return (("authorization", f"Bearer {value.strip()}"),)
    if scheme.lower() != "basic":
        raise Unauthorised("Invalid Authorization header")
    try:
        pair = base64.b64decode(value.strip(), validate=True).decode()
    except (binascii.Error, UnicodeDecodeError) as error:
        raise Unauthorised("Invalid base64 encoding") from error
    username, colon, token = pair.partition(":")
    if not colon:
        raise Unauthorised("Invalid credentials format")
    return (("username", username), ("syb-token", token))


def status_of(error: CallError) -> int:
    """Return the HTTP status of an error."""
    if BYTES_MAX in error.facts:
        return _TOO_LARGE_STATUS
    return _STATUSES_OF_REASONS.get(error.reason) or STATUSES.get(error.code, 500)


def missing(name: str) -> CallError:
    """Return the error of a request without a parameter."""
    return refuse("INVALID_ARGUMENT", f"{name} parameter is required", reason="INVALID_ARGUMENT", field=name)
