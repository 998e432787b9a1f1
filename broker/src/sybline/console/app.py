"""The console's pages and JSON API. API requests go to a cluster member, with the session token from the cookie."""

import asyncio
import contextlib
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any, Final
from urllib.parse import quote

import grpc
from google.protobuf.message_factory import GetMessageClass
from google.rpc import error_details_pb2, status_pb2  # type: ignore[import-untyped]  # ships no types
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.middleware import Middleware
from starlette.middleware.gzip import GZipMiddleware
from starlette.requests import Request
from starlette.responses import JSONResponse, RedirectResponse, Response
from starlette.routing import Route
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from sybline import limits
from sybline.auth.https import ProviderError
from sybline.client.errors import MEMBER_TOO_OLD_TEXT, read_reason
from sybline.client.job_views.scans import UNREPEATABLE
from sybline.client.listing import Calling
from sybline.clock import Clock
from sybline.console.assets import Assets
from sybline.console.browser import (
    SameOriginOnly,
    SessionCookie,
    StripPathPrefix,
    find_cookie,
    https_required_message,
    read_login_body,
)
from sybline.console.gateway import CALL_S, Gateway, UserSession
from sybline.console.history import Histories, History, ShownQueue, sum_series
from sybline.console.job_queues import add_job_fields, fetch_job_queue, fetch_retries, summarise_jobs
from sybline.console.managed import ManagedObjects
from sybline.console.members import fetch_members_overview
from sybline.console.responses import RecentResponses
from sybline.console.sign_on_routes import REFRESH_SUFFIX, SignOnRoutes, report_provider_error
from sybline.console.single_sign_on import SignOnOptions, SingleSignOn
from sybline.console.troubles import describe_vhost_limits, severity_sort_key
from sybline.console.users import change_user
from sybline.console.vhosts import VhostQueues, list_queues_in_all_vhosts, list_queues_in_selected_vhost, list_vhosts
from sybline.documents.document import DocumentError
from sybline.documents.json_reader import parse_json
from sybline.rest.calls import SERVICES, STATUSES, read_body
from sybline.rest.json_messages import read_message
from sybline.rest.operations import Operation, build_routes
from sybline.service.call import IDEMPOTENCY_KEY, REPEATED_KEY
from sybline.service.errors import CallError, TrustedText
from sybline.service.validation import check_idempotency_key, invalid
from sybline.util.protobuf_compat import message_to_json
from sybline.util.rate_limited_warnings import RateLimitedWarnings
from sybline.v1 import accounts_pb2, mq_pb2
from sybline.v1 import queues_pb2 as pb

# As in main.js.
_PAGES: Final = (
    "overview",
    "queues",
    "jobs",
    "job",
    "search",
    "exchanges",
    "policies",
    "dead-letters",
    "schedules",
    "sessions",
    "connections",
    "members",
    "users",
    "vhosts",
)
_ADD_SLASH: Final = 'if (!location.pathname.endsWith("/")) location.replace(`${location.origin}${location.pathname}/`);'
_POLICY: Final = (
    "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self'; form-action 'self'; "
    "base-uri 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"
)
_HEADERS: Final = (
    (b"content-security-policy", _POLICY.encode()),
    (b"x-content-type-options", b"nosniff"),
    (b"referrer-policy", b"no-referrer"),
)
_NO_CACHE: Final = (b"cache-control", b"no-cache")
_VHOST: Final = "vhost"  # A query parameter of every route. Without it, a call acts in the default virtual host.
_ALL: Final = "all"  # A query parameter of the listings. With it, they cover all virtual hosts.
_FIRST_PAGE_SIZE: Final = 100  # The queues page shows this many until the full list has loaded.
_SMALL_BYTES: Final = limits.UNAUTHENTICATED_REQUEST_BYTES_MAX  # Request body limit without a session.
_LOGIN_FIELDS: Final = {"user": str, "password": str}
_LOGIN_VALUES_MAX: Final = 100
_TROUBLED_MAX: Final = 5  # Number of queues that the overview lists.
_UNAVAILABLE: Final = "the cluster is unavailable: it has no leader, or cannot be reached"


class Console:
    """Serves the pages of the console, and the calls that they make."""

    def __init__(
        self, gateway: Gateway, clock: Clock, *, is_secure: bool, name: str = "", sign_on: SignOnOptions | None = None
    ) -> None:
        """Prepare the console.

        Args:
            gateway: Reaches the members.
            clock: Times the samples of the charts.
            is_secure: Logins need HTTPS, except on loopback.
            name: The name of the cluster on the pages. Default: the cluster id that the members report.
            sign_on: The provider for single sign-on, if there is one.
        """
        self._gateway = gateway
        self._clock = clock
        self._histories = Histories()
        self._responses = RecentResponses()
        self._scan_turn = asyncio.Lock()
        self._is_secure = is_secure
        self._name = name
        provider = None if sign_on is None else SingleSignOn(sign_on, clock)
        self._sign_on = None if provider is None else SignOnRoutes(provider, gateway, self._cookie_for_login)

    def build_app(self) -> Starlette:
        """Return the application."""
        assets, operation = Assets(), partial(Operation, query=(_VHOST,))
        api = {
            "/login": {"POST": operation(self._log_in, reads_body=True)},
            "/logout": {"POST": operation(self._log_out)},
            "/me": {"GET": operation(self._get_current_user)},
            "/members": {"GET": operation(self._get_members)},
            "/traffic": {"GET": operation(self._get_traffic, query=(_ALL, _VHOST))},
            "/queues": {"GET": operation(self._get_queues, query=(_ALL, _VHOST))},
            "/first-queues": {"GET": operation(self._first_queue_page)},
            "/dead-letters": {"GET": operation(self._get_dead_letter_queues, query=(_ALL, _VHOST))},
            "/queue": {"GET": operation(self._get_queue, query=("name", _VHOST))},
            "/job-queue": {"GET": operation(self._get_job_queue, query=("name", "tenant", "brief", _VHOST))},
            "/retries": {"GET": operation(self._get_retries, query=("name", _VHOST))},
            "/call/Users/{change}": {"POST": operation(self._change_user, reads_body=True)},
            "/call/{service}/{method}": {"POST": operation(self._forward_rpc, reads_body=True)},
        }
        if self._sign_on is not None:
            api["/sso-begin"] = {"POST": operation(self._sign_on.begin)}
            api["/sso-finish"] = {"POST": operation(self._sign_on.finish, reads_body=True)}
            api["/sso-refresh"] = {"POST": operation(self._sign_on.refresh)}
        return Starlette(
            middleware=[
                Middleware(_SecurityHeaders),
                Middleware(GZipMiddleware, minimum_size=1_000, compresslevel=5),
                Middleware(SameOriginOnly),
                Middleware(StripPathPrefix),
            ],
            exception_handlers={
                grpc.aio.AioRpcError: _on_rpc_error,
                CallError: _on_malformed_request,
                ProviderError: partial(report_provider_error, RateLimitedWarnings()),
                HTTPException: _on_http_error,
            },
            routes=[
                *build_routes({f"/api{path}": operations for path, operations in api.items()}),
                Route("/assets/{name}", assets.serve),
                Route("/assets-{digest}/{name}", assets.serve),
                Route("/{path:path}", partial(_serve_page, assets)),
            ],
        )

    # --- the session ---
    def _cookie_for_login(self, request: Request) -> SessionCookie:
        if problem := self._https_required_message(request):
            raise CallError("INVALID_ARGUMENT", TrustedText(problem), "HTTPS_REQUIRED")
        return find_cookie(request.headers)

    def _https_required_message(self, request: Request) -> str:
        return https_required_message(request.headers) if self._is_secure else ""

    async def _log_in(self, request: Request) -> Response:
        cookie = self._cookie_for_login(request)
        token = await self._gateway.log_in(*await _read_login(request))
        response = JSONResponse({})
        response.set_cookie(cookie.name, token, **cookie.attributes)
        _delete_refresh_cookie(request, response, cookie)
        return response

    async def _log_out(self, request: Request) -> Response:
        session = self._session(request).for_cluster()
        if session.token:
            # Without a leader, the session expires later. The browser must drop the cookie in any case.
            with contextlib.suppress(grpc.aio.AioRpcError):
                await session.call("LogOut", mq_pb2.LogOutRequest())
        response = JSONResponse({})
        cookie = find_cookie(request.headers)
        response.delete_cookie(cookie.name, **cookie.attributes)
        _delete_refresh_cookie(request, response, cookie)
        return response

    async def _get_current_user(self, request: Request) -> Response:
        """Return the cluster's name, and the session's user with its permissions and virtual hosts.

        Without a session, the user is "". If the user may not use the selected virtual host, the default one's
        permissions are returned.
        """
        session, vhosts = self._session(request), []
        try:
            vhosts = [{"name": each.name, "is_default": each.is_default} for each in await list_vhosts(session)]
            if all(each["name"] != session.vhost for each in vhosts):
                session = session.for_cluster()
            response = await session.call("Accounts.WhoAmI", accounts_pb2.WhoAmIRequest(with_denied=True))
        except grpc.aio.AioRpcError as error:
            if error.code() is not grpc.StatusCode.UNAUTHENTICATED:
                raise
            response = accounts_pb2.WhoAmIResponse(cluster_id=_read_cluster_id(error))
        cluster = self._name or response.cluster_id
        problem = self._https_required_message(request)
        return JSONResponse(
            {
                **message_to_json(response),
                "cluster": cluster,
                "problem": problem,
                "vhosts": vhosts,
                "has_sso": self._sign_on is not None,
            }
        )

    def _session(self, request: Request) -> UserSession:
        token = request.cookies.get(find_cookie(request.headers).name, "")
        vhost = request.query_params.get(_VHOST, "")
        return UserSession(self._gateway, token if token.isascii() and token.isprintable() else "", vhost)

    def _history(self, vhost: str) -> History:
        """Return the recent queue statistics of a virtual host.

        Call it only after a member has confirmed access to that virtual host.
        """
        return self._histories.for_vhost(vhost, self._clock.monotonic_s())

    # --- reads ---
    async def _get_members(self, request: Request) -> Response:
        session = self._session(request).for_cluster()
        try:
            return JSONResponse(await fetch_members_overview(session))
        except grpc.aio.AioRpcError as error:
            if error.code() is not grpc.StatusCode.PERMISSION_DENIED:
                raise
        await session.call("Accounts.WhoAmI", accounts_pb2.WhoAmIRequest())  # fails without a leader
        return JSONResponse({"members": [], "has_leader": True})

    async def _list_queues_by_vhost(self, request: Request) -> list[VhostQueues]:
        session = self._session(request)
        return (
            await list_queues_in_all_vhosts(session)
            if _ALL in request.query_params
            else [await list_queues_in_selected_vhost(session)]
        )

    async def _list_queue_rows(self, request: Request) -> list[ShownQueue]:
        return [
            row
            for each in await self._list_queues_by_vhost(request)
            for row in self._record_samples_and_build_rows(each.selector, each.queues)
        ]

    async def _get_queues(self, request: Request) -> Response:
        rows = await self._list_queue_rows(request)
        return JSONResponse({"queues": rows, "total": len(rows)})

    async def _first_queue_page(self, request: Request) -> Response:
        """Return the first page of queues, to show while the full list, which may take many calls, is loading."""
        session = self._session(request)
        call_request = pb.ListQueuesRequest(page_size=_FIRST_PAGE_SIZE, with_waits=True)
        page: pb.ListQueuesResponse = await session.call("Queues.ListQueues", call_request)
        return JSONResponse(
            {"queues": self._record_samples_and_build_rows(session.vhost, page.queues), "total": page.total}
        )

    def _record_samples_and_build_rows(self, vhost: str, queues: Sequence[pb.Queue]) -> list[ShownQueue]:
        """Record these queues' statistics in the history, and return their table rows."""
        history = self._history(vhost)
        history.record_samples(queues, self._clock.monotonic_s())
        rows = [history.build_row(queue) | {"vhost": vhost} for queue in queues]
        add_job_fields(rows, queues)
        return rows

    async def _get_dead_letter_queues(self, request: Request) -> Response:
        """Return the queues that hold dead letters."""
        shown = await self._list_queue_rows(request)
        holding = [each for each in shown if each["ready"] and (each["origin"] is not None or each["dead_letters"])]
        return JSONResponse({"queues": holding, "total": len(shown), "has_jobs": any("jobs" in each for each in shown)})

    async def _get_traffic(self, request: Request) -> Response:
        """Return the combined recent traffic, the queues with the worst problems, and a summary per virtual host."""
        listings = await self._list_queues_by_vhost(request)
        rows = [self._record_samples_and_build_rows(each.selector, each.queues) for each in listings]
        troubled = [shown for some in rows for shown in some if shown["trouble"]]
        troubled.sort(key=lambda shown: (severity_sort_key([shown["trouble"]]), -shown["ready"]))
        ready, rates_in, rates_out = sum_series(
            [self._history(each.selector).summed_series(each.queues) for each in listings]
        )
        queues = {"total": sum(map(len, rows)), "troubled": len(troubled), "first": troubled[:_TROUBLED_MAX]}
        queues["job_queues"] = summarise_jobs([shown for some in rows for shown in some])
        vhosts = list(map(_summarise_vhost, listings, rows))
        return JSONResponse({**queues, "vhosts": vhosts, "ready": ready, "ins": rates_in, "outs": rates_out})

    async def _get_queue(self, request: Request) -> Response:
        name = request.query_params.get("name", "")
        call_request = pb.GetQueueRequest(name=name, with_consumers=True, with_waits=True)
        session = self._session(request)
        response: pb.GetQueueResponse = await session.call("Queues.GetQueue", call_request)
        [shown] = self._record_samples_and_build_rows(session.vhost, [response.queue])
        ready, rates_in, rates_out = self._history(session.vhost).time_series(response.queue.name)
        queue = message_to_json(response.queue)
        return JSONResponse({"shown": shown, "queue": queue, "ready": ready, "ins": rates_in, "outs": rates_out})

    async def _get_job_queue(self, request: Request) -> Response:
        query, session = request.query_params, self._session(request)
        name, tenants = query.get("name", ""), query.getlist("tenant")
        return JSONResponse(await fetch_job_queue(session, name, tenants, is_brief="brief" in query))

    async def _get_retries(self, request: Request) -> Response:
        name = request.query_params.get("name", "")
        return JSONResponse(await fetch_retries(self._session(request), name, self._scan_turn))

    # --- changes ---
    async def _forward_rpc(self, request: Request) -> Response:
        """Call a method of the gRPC API with JSON, as REST does."""
        service = SERVICES.get(request.path_params["service"])
        method = None if service is None else service.methods_by_name.get(request.path_params["method"])
        if service is None or method is None:
            return JSONResponse({"message": "there is no such method"}, status_code=404)
        session = self._session(request)
        # Parsing a large body takes much memory, so a member checks the session first.
        if "transfer-encoding" in request.headers or int(request.headers.get("content-length", 0)) > _SMALL_BYTES:
            await session.call("Accounts.WhoAmI", accounts_pb2.WhoAmIRequest())
        call_request = read_message(await read_body(request), GetMessageClass(method.input_type)())
        name = method.name if service.name in ("MQEndpoints", "Admin") else f"{service.name}.{method.name}"

        async def forward(call: Calling) -> dict[str, Any]:
            if name in UNREPEATABLE and REPEATED_KEY in request.headers:
                raise CallError("ABORTED", TrustedText("the first response is lost"), "NOT_REPEATED")
            return message_to_json(await call(name, call_request))

        return await self._run_once(request, forward)

    async def _change_user(self, request: Request) -> Response:
        body, vhost = await read_body(request, limits.ROLE_DOCUMENT_BYTES_MAX), self._session(request).vhost
        return await self._run_once(request, partial(change_user, request.path_params["change"], body, vhost))

    async def _run_once(self, request: Request, work: Callable[[Calling], Awaitable[dict[str, Any]]]) -> Response:
        """Let `work` make its calls, once for the request's key, and warn of the managed objects that it changes."""
        session, key, warnings = self._session(request), request.headers.get(IDEMPOTENCY_KEY, ""), list[str]()
        managed = ManagedObjects(
            lambda rpc, asked, is_wide: (session.for_cluster() if is_wide else session).call(rpc, asked)
        )

        async def call(method: str, call_request: Any) -> Any:
            warnings.extend(await managed.warnings_for(call_request))
            return await session.call(method, call_request, within_s=CALL_S, key=key)

        async def run() -> dict[str, Any]:
            return await work(call) | ({"managed_warnings": warnings} if warnings else {})

        if not key:
            return JSONResponse(await run())
        check_idempotency_key(key)
        return JSONResponse(await self._responses.run_once((session, request.scope["path"], key), run))


def _summarise_vhost(listing: VhostQueues, rows: Sequence[ShownQueue]) -> dict[str, object]:
    """Return a virtual host's queue totals, problem counts and nearly reached limits."""
    return {
        "name": listing.vhost.name,
        "queues": len(rows),
        **{key: sum(row[key] or 0 for row in rows) for key in ("ready", "blocked", "in", "out")},
        "troubles": Counter(each["kind"] for row in rows for each in row["troubles"]),
        "limits": describe_vhost_limits(listing.vhost),
    }


def _delete_refresh_cookie(request: Request, response: Response, cookie: SessionCookie) -> None:
    if cookie.name + REFRESH_SUFFIX in request.cookies:
        response.delete_cookie(cookie.name + REFRESH_SUFFIX, **cookie.attributes)


async def _read_login(request: Request) -> tuple[str, str]:
    """Return the user and the password."""
    try:
        given = parse_json(await read_login_body(request), values_max=_LOGIN_VALUES_MAX)
    except DocumentError as error:
        raise invalid("request", "the body must be JSON: {}", TrustedText(str(error))) from error
    if not isinstance(given, dict) or {name: type(value) for name, value in given.items()} != _LOGIN_FIELDS:
        raise invalid("request", "a login must have exactly two fields, the strings user and password")
    return given["user"], given["password"]


# --- errors ---
def _read_cluster_id(error: grpc.aio.AioRpcError) -> str:
    """Return the cluster id that members send with UNAUTHENTICATED."""
    details = dict(tuple(error.trailing_metadata() or ())).get("grpc-status-details-bin", b"")
    info = error_details_pb2.ErrorInfo()
    for detail in status_pb2.Status.FromString(details).details:
        detail.Unpack(info)  # Details of other types leave it unchanged.
    return str(info.metadata.get("cluster_id", ""))


async def _on_http_error(_: Request, error: Exception) -> Response:
    assert isinstance(error, HTTPException)
    return JSONResponse({"message": error.detail}, status_code=error.status_code, headers=error.headers)


async def _on_malformed_request(_: Request, error: Exception) -> Response:
    assert isinstance(error, CallError)
    return JSONResponse({"message": error.text, "reason": error.reason}, status_code=400)


async def _on_rpc_error(_: Request, error: Exception) -> Response:
    assert isinstance(error, grpc.aio.AioRpcError)
    reason = read_reason(error)
    if error.code() is grpc.StatusCode.UNIMPLEMENTED:
        return JSONResponse({"message": MEMBER_TOO_OLD_TEXT, "reason": "MEMBERS_TOO_OLD"}, status_code=501)
    text = _UNAVAILABLE if reason in ("", "NO_LEADER") else " ".join((error.details() or "").split())
    return JSONResponse({"message": text, "reason": reason}, status_code=STATUSES.get(error.code().name, 502))


# --- pages ---
async def _serve_page(assets: Assets, request: Request) -> Response:
    """Serve index.html. Its URLs are relative, so the console's own address must end with a slash."""
    path = request.scope["path"]
    if path.startswith("/api/") and path.count("/") == 2 and not path.endswith("/"):
        raise HTTPException(404, "there is no such route")
    last = path.rpartition("/")[2]
    if request.scope["query_string"] == b"add-slash":
        # A proxy that strips its prefix turns `/prefix` into `/`, and only the browser knows that the slash is missing.
        return Response("" if last else _ADD_SLASH, media_type="text/javascript")
    if last and last not in _PAGES:
        return RedirectResponse(f"./{quote(last)}/")
    return assets.index()


class _SecurityHeaders:
    """Middleware that adds the security headers to every response."""

    def __init__(self, app: ASGIApp) -> None:
        self._app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        async def send_with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                is_cached = _NO_CACHE[0] in dict(message["headers"])
                message["headers"] = [*message["headers"], *_HEADERS, *([] if is_cached else [_NO_CACHE])]
            await send(message)

        await self._app(scope, receive, send_with_headers)
