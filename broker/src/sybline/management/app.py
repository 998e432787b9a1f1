"""The routes under `/api`, and the steps that every request takes: admission, authentication, handler, error."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import ExitStack
from functools import partial
from typing import Final, TypeAlias, cast

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route
from starlette.types import ASGIApp, Receive, Scope, Send

from sybline.errors import SyblineError
from sybline.http.admission import RequestsInFlight, send_in_chunks
from sybline.http.authorization import Authorization, AuthorizationError, read_authorization
from sybline.http.server import find_port_slot, has_certificate
from sybline.management import (
    bindings,
    channels,
    clients,
    definitions,
    exchanges,
    messages,
    nodes,
    overview,
    parameters,
    permissions,
    policies,
    queues,
    users,
    vhosts,
)
from sybline.management.context import ManagementContext, ManagementRequest
from sybline.management.errors import ManagementError, error_response, no_permissions_error
from sybline.management.rates import MessageRates
from sybline.service.amqp_model.errors import AmqpError
from sybline.service.call import Call, Context, HttpContext
from sybline.service.error_mapping import to_call_error
from sybline.service.errors import CallError, TrustedText
from sybline.state_machine.permissions.privileges import SEE_CLUSTER
from sybline.state_machine.vhosts.names import DEFAULT_VHOST

Handler: TypeAlias = Callable[[ManagementRequest], Awaitable[Response]]
_NEVER_PRESENT: Final = ("shovels", "federation-links")
_LISTS: Final = ("list_", "export_")  # Such handlers hold the keys of all items until the client has read the last.
_BINDINGS: Final = ("/bindings/{vhost}/e/{source}/q/{queue}", "/bindings/{vhost}/e/{source}/e/{exchange}")
# The first segments of RabbitMQ's other routes. They get 501, because tools take 404 for an object that was deleted.
_UNSUPPORTED: Final = frozenset(
    {
        *_NEVER_PRESENT,
        *("auth", "bindings", "channels", "cluster-name", "connections", "deprecated-features", "exchanges"),
        *("extensions", "feature-flags", "global-parameters", "health", "healthchecks", "nodes", "parameters"),
        *("queues", "rebalance", "reset", "stream", "user-limits", "users", "vhosts"),
    }
)
_CLIENT_READS: Final[Mapping[str, Handler]] = {
    "/connections": clients.list_connections,
    "/connections/{connection}": clients.get_connection,
    "/vhosts/{vhost}/connections": clients.list_connections,
    "/connections/username/{user}": clients.list_connections,
    "/channels": channels.list_channels,
    "/channels/{channel}": channels.get_channel,
    "/connections/{connection}/channels": channels.list_channels,
    "/vhosts/{vhost}/channels": channels.list_channels,
    "/consumers": clients.list_consumers,
    "/consumers/{vhost}": clients.list_consumers,
}
_ACCOUNT_READS: Final[Mapping[str, Handler]] = {
    "/whoami": users.who_am_i,
    "/users": users.list_users,
    "/users/without-permissions": users.list_users_without_permissions,
    "/users/{user}": users.get_user,
    "/permissions": permissions.list_permissions,
    "/permissions/{vhost}/{user}": permissions.get_permissions,
    "/users/{user}/permissions": permissions.list_permissions,
    "/vhosts/{vhost}/permissions": permissions.list_permissions,
    "/topic-permissions": permissions.list_topic_permissions,
    "/topic-permissions/{vhost}": permissions.list_topic_permissions,
    "/topic-permissions/{vhost}/{user}": permissions.get_topic_permissions,
    "/topic-permissions/{vhost}/{user}/{exchange}": permissions.get_topic_permissions,
    "/users/{user}/topic-permissions": permissions.list_topic_permissions,
    "/vhosts/{vhost}/topic-permissions": permissions.list_topic_permissions,
    "/user-limits": overview.respond_with_empty_list,
    "/user-limits/{user}": overview.respond_with_empty_list,
}
# A monitor gets these also of a virtual host in which it has no permissions.
_MONITORED: Final = (clients.list_consumers, vhosts.list_limits)
_NODE_READS: Final[Mapping[str, Handler]] = {
    "/nodes": nodes.list_nodes,
    "/nodes/{node}": nodes.get_node,
    "/nodes/{node}/memory": nodes.get_memory,
    "/aliveness-test/{vhost}": nodes.check_aliveness,
    "/health/checks/is-in-service": nodes.check_service,
    "/health/checks/ready-to-serve-clients": nodes.check_service,
    "/health/checks/metadata-store/initialized": nodes.check_service,
    "/health/checks/node-is-quorum-critical": nodes.check_quorum,
    "/healthchecks/node": nodes.check_service,
    "/healthchecks/node/{node}": nodes.check_node,
    "/health/checks/virtual-hosts": nodes.check_service,
    "/health/checks/port-listener/{port}": nodes.check_listener,
    "/health/checks/protocol-listener/{protocol}": nodes.check_listener,
    "/health/checks/alarms": nodes.check_alarms,
    "/health/checks/local-alarms": nodes.check_local_alarms,
}


def _list_get_handlers(rates: MessageRates) -> Mapping[str, Handler]:
    """Return the handlers of GET. A request runs in the virtual host that the parameter `vhost` names."""
    listed = queues.QueueRoutes(rates)
    sums = overview.OverviewRoutes(rates)
    return {
        "/overview": sums.get_overview,
        "/cluster-name": overview.get_cluster_name,
        "/feature-flags": overview.list_feature_flags,
        "/vhosts": sums.list_vhosts,
        "/vhosts/{vhost}": sums.get_vhost,
        "/queues": listed.list_queues,
        "/queues/detailed": listed.list_queues,
        "/queues/{vhost}": listed.list_queues,
        "/queues/{vhost}/{queue}": listed.get_queue,
        "/queues/{vhost}/{queue}/bindings": bindings.list_bindings_to,
        "/exchanges": exchanges.list_exchanges,
        "/exchanges/{vhost}": exchanges.list_exchanges,
        "/exchanges/{vhost}/{exchange}": exchanges.get_exchange,
        "/exchanges/{vhost}/{exchange}/bindings/source": bindings.list_bindings_from,
        "/exchanges/{vhost}/{exchange}/bindings/destination": bindings.list_bindings_to,
        "/bindings": bindings.list_bindings,
        "/bindings/{vhost}": bindings.list_bindings,
        **dict.fromkeys(_BINDINGS, bindings.list_bindings_to),
        **{f"{path}/{{key}}": bindings.get_binding for path in _BINDINGS},
        **_CLIENT_READS,
        **_ACCOUNT_READS,
        "/vhost-limits": vhosts.list_limits,
        "/vhost-limits/{vhost}": vhosts.list_limits,
        **{f"/parameters{scope}": parameters.list_parameters for scope in ("", "/{component}", "/{component}/{vhost}")},
        "/global-parameters": parameters.list_global_parameters,
        **{f"/deprecated-features{scope}": overview.respond_with_empty_list for scope in ("", "/used")},
        "/definitions": definitions.export_definitions,
        "/definitions/{vhost}": definitions.export_definitions,
        **_NODE_READS,
        **{
            f"/{kind}{scope}": overview.respond_with_empty_list for kind in _NEVER_PRESENT for scope in ("", "/{vhost}")
        },
        **{f"/{kind}{scope}": policies.list_policies for kind in policies.KINDS for scope in ("", "/{vhost}")},
        **{f"/{kind}/{{vhost}}/{{policy}}": policies.get_policy for kind in policies.KINDS},
    }


def _list_write_handlers(import_definitions: Handler) -> Mapping[str, Mapping[str, Handler]]:
    """Return the handlers of non-GET requests, by HTTP method and path.

    A `{vhost}` in the path is resolved before the handler runs. A path uses `{name}` instead if its handler must deal
    with a nonexistent virtual host itself.
    """
    return {
        "PUT": {
            "/vhosts/{name}": vhosts.put_vhost,
            "/vhost-limits/{vhost}/{limit}": vhosts.put_limit,
            "/feature-flags/{flag}/enable": overview.enable_feature_flag,
            "/users/{user}": users.put_user,
            "/permissions/{name}/{user}": permissions.put_permissions,
            "/topic-permissions/{name}/{user}": permissions.put_topic_permissions,
            "/queues/{vhost}/{queue}": queues.put_queue,
            "/exchanges/{vhost}/{exchange}": exchanges.put_exchange,
            **{f"/{kind}/{{vhost}}/{{policy}}": policies.put_policy for kind in policies.KINDS},
        },
        "DELETE": {
            "/vhosts/{vhost}": vhosts.delete_vhost,
            "/vhost-limits/{vhost}/{limit}": vhosts.delete_limit,
            "/users/{user}": users.delete_user,
            "/permissions/{vhost}/{user}": permissions.delete_permissions,
            "/topic-permissions/{vhost}/{user}": permissions.delete_topic_permissions,
            "/topic-permissions/{vhost}/{user}/{exchange}": permissions.delete_topic_permissions,
            "/queues/{vhost}/{queue}": queues.delete_queue,
            "/queues/{vhost}/{queue}/contents": queues.purge_queue,
            "/exchanges/{vhost}/{exchange}": exchanges.delete_exchange,
            **{f"{path}/{{key}}": bindings.delete_binding for path in _BINDINGS},
            **{f"/{kind}/{{vhost}}/{{policy}}": policies.delete_policy for kind in policies.KINDS},
            "/connections/{connection}": clients.close_connection,
            "/connections/username/{user}": clients.close_connections_of_user,
        },
        "POST": {
            **dict.fromkeys(_BINDINGS, bindings.post_binding),
            "/users/bulk-delete": users.delete_users,
            "/exchanges/{vhost}//publish": messages.publish,
            "/exchanges/{vhost}/{exchange}/publish": messages.publish,
            "/queues/{vhost}/{queue}/get": messages.get_messages,
            "/definitions": import_definitions,
            "/definitions/{vhost}": import_definitions,
        },
    }


def build_routes(
    context: ManagementContext, rates: MessageRates, requests: RequestsInFlight, import_definitions: Handler
) -> list[BaseRoute]:
    """Return the routes. The application that has them must be wrapped by `route_by_raw_path`.

    `import_definitions` is injected because it belongs to a higher layer, which this package may not import.
    """
    served = [
        Route(f"/api{path}", _Endpoint(context, requests, handler), methods=[method])
        for method, handlers in {"GET": _list_get_handlers(rates), **_list_write_handlers(import_definitions)}.items()
        for path, handler in handlers.items()
    ]
    return [*served, Route("/{path:path}", _Endpoint(context, requests, None, served))]


def route_by_raw_path(app: ASGIApp) -> ASGIApp:
    """Let an application see paths before they are decoded, because the default virtual host is `%2F`."""

    async def serve(scope: Scope, receive: Receive, send: Send) -> None:
        scope["path"] = "/" + scope["raw_path"].decode("latin-1").strip("/")
        await app(scope, receive, send)

    return serve


class _Endpoint:
    """The ASGI endpoint for one HTTP method and path.

    With no handler, it is the fallback for requests that match none of the routes in `others`, and returns an error.
    """

    def __init__(
        self,
        context: ManagementContext,
        requests: RequestsInFlight,
        handler: Handler | None,
        others: Sequence[Route] = (),
    ) -> None:
        self._others = others
        self._context = context
        self._requests = requests
        self._handler = handler

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        request = Request(scope, receive)
        with self._requests, ExitStack() as request.state.after_response:
            try:
                response = await self._serve(request)
            except (ManagementError, CallError, AmqpError) as error:
                response = error_response(request, error)
            if response.status_code == 405:
                response.headers["allow"] = ", ".join(self._list_methods(request))
            await response(scope, receive, partial(send_in_chunks, send))

    def _list_methods(self, request: Request) -> list[str]:
        matching = (each for each in self._others if each.path_regex.match(request.scope["path"]))
        return sorted({method for each in matching for method in each.methods or ()})

    async def _serve(self, request: Request) -> Response:
        if (obstacle := self._requests.find_rejection(request)) is not None:
            raise obstacle
        if self._context.needs_certificate and not has_certificate(request):
            raise ManagementError(401, "a client certificate is required")
        if self._handler is None:
            raise _unmatched_route_error(request, self._list_methods(request))
        call, services = self._new_call(request), self._context.services
        try:
            call.caller = (await services.gate.find_caller(call)).in_vhost(DEFAULT_VHOST)  # Only the path names one.
            asked = ManagementRequest(self._context, request, call)
            await asked.authorize_api_access()
            if "vhost" in asked.path:
                await asked.catch_up()  # Another member may just have deleted it.
                asked = await asked.enter_vhost(asked.path["vhost"])
                if not (asked.may_see_vhost_contents() or (self._handler in _MONITORED and asked.may(SEE_CLUSTER))):
                    raise no_permissions_error(asked.user, asked.vhost)
            services.gate.shares.admit(asked.call)
            if getattr(self._handler, "__name__", "").startswith(_LISTS):
                holder = services.api_context.memory_holder(asked.call.caller, by_user=True)
                turn = await services.api_context.in_flight.management_lists.reserve(holder, 1, within_s=call.wait_s())
                call.on_done(turn.release)
            return await self._handler(asked)
        except SyblineError as error:
            raise to_call_error(error, call.remaining_s()) from error

    def _new_call(self, request: Request) -> Call:
        try:
            context = _RequestContext(request, read_authorization(request))
        except AuthorizationError as error:
            raise ManagementError(401, "{}; send a user name and a password", TrustedText(error)) from error
        clock = self._context.services.api_context.clock
        return Call(cast("Context", context), clock, clock.monotonic_s())


def _unmatched_route_error(request: Request, methods: Sequence[str]) -> ManagementError:
    path = request.scope["path"]
    if not path.startswith("/api/"):
        return ManagementError(404, "this is Sybline's management API, under /api; `sybline console` has a web UI")
    if path.split("/")[2] in _UNSUPPORTED:
        text = "Sybline does not support {} {}; docs/management-api.md lists the routes"
        return ManagementError(501, text, TrustedText(request.method), path)
    if methods:
        return ManagementError(405, "{} allows only the methods {}", path, TrustedText(", ".join(methods)))
    return ManagementError(404, "there is no route {}", path)


class _RequestContext(HttpContext):
    """The minimal `Context` implementation that a `Call` needs for a management request."""

    def __init__(self, request: Request, authorization: Authorization) -> None:
        super().__init__(authorization.password)
        self._metadata = authorization.metadata
        self._client = request.client
        self.port_slot = find_port_slot(request)
        self._after_response: ExitStack = request.state.after_response

    def add_done_callback(self, callback: Callable[[object], None]) -> None:
        self._after_response.callback(callback, self)

    def invocation_metadata(self) -> tuple[tuple[str, str], ...]:
        return self._metadata

    def time_remaining(self) -> None:
        return None

    def peer(self) -> str:
        return "http:unknown:0" if self._client is None else f"http:{self._client.host}:{self._client.port}"
