"""The liveness, readiness and metrics endpoints of the HTTP port. The package `rest` adds the API routes.

These endpoints are read-only and need no login. Any other path or method gets 404 or 405 with the error body of the
wire contract, `{"message": "<text>"}`. Responses are built on the event loop, because only it may read member state.
"""

import asyncio
import contextlib
import time
from collections.abc import Mapping, Sequence
from types import MappingProxyType
from typing import Any, Final, Protocol

from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.middleware import Middleware
from starlette.requests import Request
from starlette.responses import JSONResponse, PlainTextResponse, Response
from starlette.routing import BaseRoute, Route
from starlette.types import ASGIApp, ExceptionHandler, Message, Receive, Scope, Send

from sybline import limits
from sybline.http.server import has_certificate
from sybline.telemetry.exposition import CONTENT_TYPE
from sybline.telemetry.metrics import Metrics

UNMATCHED: Final = "unmatched"  # The metrics label of every path without a route.
_READY_POLL_S: Final = 0.1
_NO_STORE: Final = {"cache-control": "no-store"}
# Prometheus and compatible agents send it. The operator, which reads the page too, does not.
_SCRAPE_HEADER: Final = "x-prometheus-scrape-timeout-seconds"
_SLOW_RENDER_S: Final = 0.005  # A metrics page that takes at least this long to render is cached.
_CACHE_FACTOR: Final = 9  # It is cached for this multiple of its rendering time.
_CACHE_S_MAX: Final = 5.0  # It is never cached for longer than this.


class Health(Protocol):
    """The health of a member. Each method returns "" if all is well, otherwise the reason in one line."""

    def live(self) -> str:
        """Return why the process should be restarted."""

    def ready(self) -> str:
        """Return why clients should not be sent to this member."""


def build_app(
    *,
    metrics: Metrics,
    health: Health,
    serves_metrics: bool = True,
    metrics_need_certificate: bool = False,
    more: Sequence[BaseRoute] = (),
    error_handlers: Mapping[Any, ExceptionHandler] = MappingProxyType({}),
) -> Starlette:
    """Return the application that serves /livez, /readyz and /metrics, and the `more` routes.

    `metrics_need_certificate` requires a verified client certificate for /metrics only, because probes have none.
    `serves_metrics` is False for the REST port, which keeps the health endpoints for load balancers.
    """

    async def livez(request: Request) -> Response:
        if request.query_params.get("wait") == "ready":
            await _wait_until_ready(health)
        return _health_response(health.live())

    async def readyz(_request: Request) -> Response:
        return _health_response(health.ready())

    async def metrics_page(request: Request) -> Response:
        if metrics_need_certificate and not has_certificate(request):
            raise HTTPException(403, "a client certificate is required")
        if _SCRAPE_HEADER in request.headers:
            metrics.count_scrape()
        return Response(page.read(), headers={"content-type": CONTENT_TYPE})

    page = _MetricsCache(metrics)

    app = Starlette(
        routes=[
            Route("/livez", livez, methods=["GET"]),
            Route("/readyz", readyz, methods=["GET"]),
            *([Route("/metrics", metrics_page, methods=["GET"])] if serves_metrics else []),
            *more,
        ],
        middleware=[Middleware(_MetricsMiddleware, metrics=metrics)],
        exception_handlers={HTTPException: _on_http_error, 500: _on_server_error, **error_handlers},
    )
    app.router.redirect_slashes = False
    return app


async def _wait_until_ready(health: Health) -> None:
    """Wait until the member is ready, for at most HTTP_READY_S.

    This lets a startup probe succeed on its first try; a failed probe would leave a Warning event at every start. A
    member without a quorum is alive and must not be restarted, so a timeout is not an error.
    """
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(limits.HTTP_READY_S):
            while True:
                if not health.ready() or health.live():
                    return
                await asyncio.sleep(_READY_POLL_S)


class _MetricsCache:
    """Caches the rendered metrics briefly, because rendering thousands of queues is slow."""

    def __init__(self, metrics: Metrics) -> None:
        self._metrics = metrics
        self._text = b""
        self._good_until_s = 0.0

    def read(self) -> bytes:
        began_s = time.monotonic()
        if began_s >= self._good_until_s:
            self._text = self._metrics.render()
            ended_s = time.monotonic()
            if ended_s - began_s >= _SLOW_RENDER_S:
                self._good_until_s = ended_s + min(_CACHE_FACTOR * (ended_s - began_s), _CACHE_S_MAX)
        return self._text


def _health_response(reason: str) -> Response:
    if reason:
        return JSONResponse({"message": reason}, status_code=503, headers=_NO_STORE)
    return PlainTextResponse("ok\n", headers=_NO_STORE)


async def _on_http_error(_request: Request, error: Exception) -> Response:
    assert isinstance(error, HTTPException)
    return JSONResponse({"message": error.detail}, status_code=error.status_code, headers=error.headers)


async def _on_server_error(_request: Request, _error: Exception) -> Response:
    return JSONResponse({"message": "internal error"}, status_code=500)


class _MetricsMiddleware:
    """ASGI middleware that records the route, status and duration of every request."""

    def __init__(self, app: ASGIApp, *, metrics: Metrics) -> None:
        self._app = app
        self._metrics = metrics

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        method = scope["method"]
        status = 500  # Stays 500 if no response is started.

        async def send_and_record(message: Message) -> None:
            nonlocal status
            if message["type"] == "http.response.start":
                status = message["status"]
            await send(message)

        started_s = self._metrics.http_started(method)
        try:
            await self._app(scope, receive, send_and_record)
        finally:
            route = scope.get("route")
            path = route.path if isinstance(route, Route) else UNMATCHED
            self._metrics.http_ended(method, path, status, started_s=started_s)
