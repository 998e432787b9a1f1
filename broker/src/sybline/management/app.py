"""The routes under `/api`, and the steps that every request takes: admission, authentication, handler, error."""

from collections.abc import Awaitable, Callable, Mapping
from typing import Final, TypeAlias, cast

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route
from starlette.types import ASGIApp, Receive, Scope, Send

from sybline.errors import SyblineError
from sybline.http.admission import RequestsInFlight
from sybline.http.authorization import Authorization, AuthorizationError, read_authorization
from sybline.http.server import has_certificate
from sybline.management import clients, exchanges, nodes, overview
from sybline.management.context import ManagementContext, ManagementRequest
from sybline.management.errors import ManagementError, error_response
from sybline.management.queues import QueueRoutes
from sybline.management.rates import MessageRates
from sybline.service.call import Call, Context, HttpContext
from sybline.service.error_mapping import describe
from sybline.service.errors import CallError, Word

Handler: TypeAlias = Callable[[ManagementRequest], Awaitable[Response]]
_NEVER_PRESENT: Final = ("policies", "operator-policies", "shovels", "federation-links")
# The first segments of RabbitMQ's other routes. They get 501, because tools take 404 for an object that was deleted.
_UNSUPPORTED: Final = frozenset(
    {
        *_NEVER_PRESENT,
        *("all-configuration", "auth", "channels", "consumers", "definitions", "deprecated-features", "extensions"),
        *("global-parameters", "health", "healthchecks", "parameters", "permissions", "rebalance", "reset", "stream"),
        *("topic-permissions", "user-limits", "users", "vhost-limits", "vhosts", "queues", "connections", "nodes"),
        *("exchanges", "bindings", "cluster-name", "feature-flags"),
    }
)


def _list_handlers(rates: MessageRates) -> Mapping[str, Handler]:
    """Return the handler of each path that can be read."""
    queues = QueueRoutes(rates)
    sums = overview.OverviewRoutes(queues)
    return {
        "/overview": sums.get_overview,
        "/cluster-name": overview.get_cluster_name,
        "/feature-flags": overview.list_feature_flags,
        "/vhosts": sums.list_vhosts,
        "/vhosts/{vhost}": sums.get_vhost,
        "/queues": queues.list_queues,
        "/queues/detailed": queues.list_queues,
        "/queues/{vhost}": queues.list_queues,
        "/queues/{vhost}/{queue}": queues.get_queue,
        "/queues/{vhost}/{queue}/bindings": exchanges.list_bindings_to,
        "/exchanges": exchanges.list_exchanges,
        "/exchanges/{vhost}": exchanges.list_exchanges,
        "/exchanges/{vhost}/{exchange}": exchanges.get_exchange,
        "/exchanges/{vhost}/{exchange}/bindings/source": exchanges.list_bindings_from,
        "/exchanges/{vhost}/{exchange}/bindings/destination": exchanges.list_bindings_to,
        "/bindings": exchanges.list_bindings,
        "/bindings/{vhost}": exchanges.list_bindings,
        "/bindings/{vhost}/e/{source}/q/{queue}": exchanges.list_bindings_to,
        "/bindings/{vhost}/e/{source}/e/{exchange}": exchanges.list_bindings_to,
        "/bindings/{vhost}/e/{source}/q/{queue}/{key}": exchanges.get_binding,
        "/bindings/{vhost}/e/{source}/e/{exchange}/{key}": exchanges.get_binding,
        "/connections": clients.list_connections,
        "/connections/{connection}": clients.get_connection,
        "/vhosts/{vhost}/connections": clients.list_connections,
        "/whoami": clients.who_am_i,
        "/users": clients.list_users,
        "/users/{user}": clients.get_user,
        "/nodes": nodes.list_nodes,
        "/nodes/{node}": nodes.get_node,
        "/nodes/{node}/memory": nodes.get_memory,
        "/aliveness-test/{vhost}": nodes.check_service,
        "/health/checks/is-in-service": nodes.check_service,
        "/health/checks/virtual-hosts": nodes.check_service,
        "/health/checks/alarms": nodes.check_alarms,
        "/health/checks/local-alarms": nodes.check_local_alarms,
        **{f"/{kind}{scope}": overview.list_nothing for kind in _NEVER_PRESENT for scope in ("", "/{vhost}")},
        **{f"/{kind}/{{vhost}}/{{policy}}": overview.get_policy for kind in ("policies", "operator-policies")},
    }


def build_routes(context: ManagementContext, rates: MessageRates, requests: RequestsInFlight) -> list[BaseRoute]:
    """Return the routes. The application that has them must be wrapped by `route_by_raw_path`."""
    handlers = {f"/api{path}": handler for path, handler in _list_handlers(rates).items()}
    routes = [Route(path, _Endpoint(context, requests, handler)) for path, handler in handlers.items()]
    return [*routes, Route("/{path:path}", _Endpoint(context, requests, None))]


def route_by_raw_path(app: ASGIApp) -> ASGIApp:
    """Let an application see paths before they are decoded, because the default virtual host is `%2F`."""

    async def serve(scope: Scope, receive: Receive, send: Send) -> None:
        scope["path"] = "/" + scope["raw_path"].decode("latin-1").strip("/")
        await app(scope, receive, send)

    return serve


class _Endpoint:
    """Serves all methods of one path. Without a handler, it says that the path is not served."""

    def __init__(self, context: ManagementContext, requests: RequestsInFlight, handler: Handler | None) -> None:
        self._context = context
        self._requests = requests
        self._handler = handler

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        request = Request(scope, receive)
        with self._requests:
            try:
                response = await self._serve(request)
            except (ManagementError, CallError) as error:
                response = error_response(request, error)
            await response(scope, receive, send)

    async def _serve(self, request: Request) -> Response:
        if (obstacle := self._requests.find_obstacle(request)) is not None:
            raise obstacle
        if self._context.needs_certificate and not has_certificate(request):
            raise ManagementError(401, "a client certificate is required")
        if self._handler is None or request.method not in ("GET", "HEAD"):
            raise _unsupported(request, can_read=self._handler is not None)
        call, services = self._new_call(request), self._context.services
        try:
            call.caller = await services.gate.find_caller(call)
            return await self._handler(ManagementRequest(self._context, request, call))
        except SyblineError as error:
            raise describe(error, call.remaining_s()) from error

    def _new_call(self, request: Request) -> Call:
        try:
            context = _RequestContext(request, read_authorization(request))
        except AuthorizationError as error:
            raise ManagementError(401, "{}; send a user name and a password", Word(error)) from error
        clock = self._context.services.parts.clock
        return Call(cast("Context", context), clock, clock.monotonic_s())


def _unsupported(request: Request, *, can_read: bool) -> ManagementError:
    path = request.scope["path"]
    if not path.startswith("/api/"):
        return ManagementError(404, "this is Sybline's management API, under /api; `sybline console` has a web UI")
    if path.split("/")[2] in _UNSUPPORTED:
        text = "Sybline does not support {} {}; its management API only reads (docs/management-api.md)"
        return ManagementError(501, text, Word(request.method), path)
    if can_read:
        return ManagementError(405, "{} can only be read", path)
    return ManagementError(404, "there is no route {}", path)


class _RequestContext(HttpContext):
    """The part of a `Context` that a `Call` reads."""

    def __init__(self, request: Request, authorization: Authorization) -> None:
        super().__init__(authorization.password)
        self._metadata = authorization.metadata
        self._client = request.client

    def invocation_metadata(self) -> tuple[tuple[str, str], ...]:
        return self._metadata

    def time_remaining(self) -> None:
        return None

    def peer(self) -> str:
        return "http:unknown:0" if self._client is None else f"http:{self._client.host}:{self._client.port}"
