"""The REST API under `/api/v1`: every unary gRPC method, and the routes of the original Sybline.

`POST /api/v1/Queues/ListQueues` with a JSON request calls the gRPC method of that name, so each method's permissions,
limits and errors are defined once. `original.py` has the routes that the original's clients and web console use.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, Final, TypeAlias

from starlette.middleware import Middleware
from starlette.middleware.cors import CORSMiddleware
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import BaseRoute, Mount, Route

from sybline import limits
from sybline.http.admission import RequestsInFlight
from sybline.http.server import has_certificate
from sybline.rest.admission import RestAdmission
from sybline.rest.by_path import describe_path_routes, path_routes
from sybline.rest.calls import (
    SERVICES,
    ApiMethod,
    Dispatch,
    HttpCall,
    find_method,
)
from sybline.rest.json_messages import read_message
from sybline.rest.openapi import add_vhost_header, describe_api
from sybline.rest.operations import Operation, build_routes
from sybline.rest.original import original_routes
from sybline.rest.original_openapi import describe_original_routes
from sybline.rest.try_page import page_routes
from sybline.service.errors import CallError, call_error
from sybline.util.protobuf_compat import message_to_json

PREFIX: Final = "/api/v1"
# Returns the OpenAPI paths for a prefix, and adds the schemas that they refer to.
Describe: TypeAlias = Callable[[str, dict[str, Any]], dict[str, Any]]
_OPEN: Final = ("Login", "IsLeaderNode")  # These methods need no session.
_CORS_S: Final = 600  # How long a browser may cache a preflight response.


class RestApi:
    """A member's REST routes, shared by all ports that serve REST."""

    def __init__(
        self,
        dispatch: Dispatch,
        *,
        origins: Sequence[str],
        needs_certificate: bool = False,
        request_bytes_max: int = limits.MESSAGE_BYTES_MAX,
        more: Callable[[Dispatch], Iterable[Route]] = lambda _: (),
        describe_more: Describe = lambda *_: {},
    ) -> None:
        """Build the routes. They respond with 503 until `requests.open()` is called.

        Args:
            dispatch: Executes an API method.
            origins: The allowed CORS origins; `*` allows any.
            needs_certificate: Require a verified client certificate. gRPC enforces this in the handshake, but the HTTP
                port cannot, because probes use it too.
            request_bytes_max: The maximum size of a gRPC request.
            more: Returns additional routes from higher-level packages.
            describe_more: Returns the OpenAPI paths of those routes.
        """

        async def dispatch_with_checks(path: str, context: HttpCall) -> bytes | CallError:
            if needs_certificate and not has_certificate(context.request):
                return call_error("PERMISSION_DENIED", "a client certificate is required", reason="FORBIDDEN")
            context.request_bytes_max = request_bytes_max
            return await dispatch(path, context)

        self.requests = RequestsInFlight()
        self._cors = Middleware(
            CORSMiddleware,
            allow_origins=list(origins),
            allow_methods=["GET", "POST", "HEAD", "PUT", "DELETE", "PATCH"],
            allow_headers=["*"],
            max_age=_CORS_S,
        )
        self._routes = [
            *original_routes(dispatch_with_checks),
            *build_routes(
                {"/": _INDEX, "/openapi.json": {"GET": Operation(partial(_serve_json, _build_openapi(describe_more)))}}
            ),
            *page_routes(),
            *_method_routes(dispatch_with_checks),
            *path_routes(dispatch_with_checks, PREFIX),
            *more(dispatch_with_checks),
        ]

    def mount(self, closed_because: Callable[[], str] = lambda: "") -> list[BaseRoute]:
        """Return the routes for one port. `closed_because` returns why it does not serve REST now, or "" if it does."""
        admission = Middleware(RestAdmission, requests=self.requests, closed_because=closed_because)
        index = build_routes({"/": _INDEX, PREFIX: _INDEX})
        return [Mount(PREFIX, routes=self._routes, middleware=[self._cors, admission]), *index]


async def _serve_json(content: Mapping[str, Any], _: Request) -> Response:
    return JSONResponse(content)


_LINKS: Final = {
    "message": f"This is Sybline. Its REST API is under {PREFIX}.",
    "try": f"{PREFIX}/try",
    "openapi": f"{PREFIX}/openapi.json",
    "login": f"{PREFIX}/login",
}
_INDEX: Final = {"GET": Operation(partial(_serve_json, _LINKS))}


def _build_openapi(describe_more: Describe) -> dict[str, Any]:
    description = describe_api(SERVICES, PREFIX, without_session=_OPEN)
    for describe in (describe_original_routes, describe_path_routes, describe_more):
        for path, operations in describe(PREFIX, description["components"]["schemas"]).items():
            description["paths"].setdefault(path, {}).update(operations)
    add_vhost_header(description)
    return description


def _method_routes(dispatch: Dispatch) -> Iterator[Route]:
    for service, described in SERVICES.items():
        for name in described.methods_by_name:
            serve = partial(_serve_rpc, dispatch, find_method(service, name), needs_session=name not in _OPEN)
            yield from build_routes({f"/{service}/{name}": {"POST": Operation(serve, reads_body=True)}})


async def _serve_rpc(dispatch: Dispatch, method: ApiMethod, request: Request, *, needs_session: bool) -> Response:
    warnings: list[str] = []

    def build(body: bytes) -> bytes:
        return read_message(body, method.request(), warnings=warnings).SerializeToString()

    call = HttpCall(request, build, needs_session=needs_session)
    shown = message_to_json(method.response.FromString(await call.execute(dispatch, method.path)))
    if warnings:
        shown["warnings"] = [*shown.get("warnings", ()), *warnings]
    return JSONResponse({**shown, **({"token": call.sent["syb-token"]} if call.sent else {})})
