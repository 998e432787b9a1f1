"""The REST API, `/api/v1` on the HTTP port: every call of the gRPC API, and the routes of the original Sybline.

`POST /api/v1/Queues/ListQueues` with the request as JSON calls the method of that name. So each method is defined once,
with its rights, limits and errors. `original.py` has the routes that programs and the web console of the original know.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from typing import Any, Final, TypeAlias

from starlette.middleware import Middleware
from starlette.middleware.cors import CORSMiddleware
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import BaseRoute, Mount, Route

from sybline import limits
from sybline.api.error_texts import CallError, refuse
from sybline.http.server import has_certificate
from sybline.rest.by_path import describe_path_routes, path_routes
from sybline.rest.calls import (
    SERVICES,
    Answering,
    ApiMethod,
    HttpCall,
    Unauthorised,
    find_method,
    read_session,
    status_of,
)
from sybline.rest.json_messages import read_message, show_message
from sybline.rest.openapi import describe_api
from sybline.rest.operations import Operation, build_routes
from sybline.rest.original import original_routes
from sybline.rest.original_openapi import describe_original
from sybline.rest.try_page import page_routes

PREFIX: Final = "/api/v1"
# Returns OpenAPI paths for a prefix, and adds what they refer to to the schemas.
Describe: TypeAlias = Callable[[str, dict[str, Any]], dict[str, Any]]
_OPEN: Final = ("Login", "IsLeaderNode")  # need no session
_CORS_S: Final = 600  # how long a browser remembers that it may call


def rest_routes(
    answering: Answering,
    *,
    origins: Sequence[str],
    needs_certificate: bool = False,
    request_bytes_max: int = limits.MESSAGE_BYTES_MAX,
    more: Callable[[Answering], Iterable[Route]] = lambda _: (),
    describe_more: Describe = lambda *_: {},
) -> list[BaseRoute]:
    """Return the routes.

    `origins`: the pages that browsers let call them; `*` is any. `needs_certificate`: only connections with a verified
    client certificate may call. gRPC refuses the others in the handshake, but probes use this port, too.
    `request_bytes_max`: the largest request of gRPC. `more`: returns routes of packages that use this one, and
    `describe_more` describes them.
    """

    async def answer(path: str, context: HttpCall) -> bytes | CallError:
        if needs_certificate and not has_certificate(context.request):
            return refuse("PERMISSION_DENIED", "a client certificate is required", reason="FORBIDDEN")
        context.request_bytes_max = request_bytes_max
        return await answering(path, context)

    cors = Middleware(
        CORSMiddleware,
        allow_origins=list(origins),
        allow_methods=["GET", "POST", "HEAD", "PUT", "DELETE", "PATCH"],
        allow_headers=["*"],
        max_age=_CORS_S,
    )
    description = describe_api(SERVICES, PREFIX, without_session=_OPEN)
    for describe in (describe_original, describe_path_routes, describe_more):
        for path, operations in describe(PREFIX, description["components"]["schemas"]).items():
            description["paths"].setdefault(path, {}).update(operations)

    async def openapi(_: Request) -> Response:
        return JSONResponse(description)

    described = build_routes({"/openapi.json": {"GET": Operation(openapi)}})
    own = [*described, *page_routes(), *_generic(answer), *path_routes(answer, PREFIX), *more(answer)]
    return [Mount(PREFIX, routes=[*original_routes(answer), *own], middleware=[cors])]


def _generic(answering: Answering) -> Iterator[Route]:
    for service, described in SERVICES.items():
        for name in described.methods_by_name:
            serve = partial(_serve, answering, find_method(service, name), needs_session=name not in _OPEN)
            yield from build_routes({f"/{service}/{name}": {"POST": Operation(serve, reads_body=True)}})


async def _serve(answering: Answering, method: ApiMethod, request: Request, *, needs_session: bool) -> Response:
    def build(body: bytes) -> bytes:
        return read_message(body, method.request()).SerializeToString()

    call = HttpCall(request, build, read_session(request) if needs_session else ())
    shown = show_message(method.answer.FromString(await call.answer(answering, method.path)))
    return JSONResponse({**shown, **({"token": call.sent["syb-token"]} if call.sent else {})})


async def refused(request: Request, error: Exception) -> Response:
    """Return the answer for an error of the API."""
    assert isinstance(error, CallError)
    if error.reason == "UNAUTHENTICATED":
        return await unauthorised(request, Unauthorised("Unauthorized, no consumer token found"))
    headers = {} if error.retry_after_s is None else {"retry-after": str(max(1, round(error.retry_after_s)))}
    return JSONResponse(
        {"message": error.text, "reason": error.reason, **({"field": error.field} if error.field else {})},
        status_code=status_of(error),
        headers=headers,
    )


async def unauthorised(_: Request, error: Exception) -> Response:
    """Return the answer for a request that shows no session."""
    return JSONResponse({"message": str(error)}, status_code=401, headers={"www-authenticate": "Basic"})


ERROR_HANDLERS: Final = {CallError: refused, Unauthorised: unauthorised}
