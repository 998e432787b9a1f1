"""Builds a member's HTTP listeners: the port for health and metrics, and the optional ones for REST and management."""

import ssl
from collections.abc import Callable, Coroutine
from functools import partial

import structlog

from sybline import limits
from sybline.api.server import ApiServer
from sybline.app.management_listener import build_management
from sybline.config.reload import LiveSettings
from sybline.config.settings import Settings
from sybline.definitions.routes import definition_routes, definitions_openapi_paths
from sybline.http.app import Health, build_app
from sybline.http.server import HttpServer
from sybline.replication.resource_watch import ResourceUse
from sybline.rest.app import RestApi
from sybline.rest.errors import ERROR_HANDLERS
from sybline.telemetry.metrics import Metrics
from sybline.util.process import open_files_max

log = structlog.get_logger(__name__)


class HttpListeners:
    """The listeners, and the REST API that they share."""

    def __init__(
        self,
        live: LiveSettings,
        api: ApiServer,
        *,
        metrics: Metrics,
        health: Health,
        resources: Callable[[], ResourceUse],
        capacity: int,
        tls: Callable[[], ssl.SSLContext] | None,
    ) -> None:
        """`capacity` is the connection limit of each port that serves an API."""
        self._live = live
        self._settings = settings = live.effective  # as of the start
        self.rest = RestApi(
            api.dispatch,
            origins=[origin.strip() for origin in settings.rest.origins.split(",") if origin],
            needs_certificate=settings.tls.enabled and settings.tls.client_auth == "required",
            request_bytes_max=api.request_bytes_max,
            more=definition_routes,
            describe_more=definitions_openapi_paths,
        )
        build = partial(build_app, metrics=metrics, health=health, error_handlers=ERROR_HANDLERS)
        listen = settings.listen
        serve = partial(HttpServer, host=listen.host, capacity=capacity, tls=tls)
        app = build(
            metrics_need_certificate=settings.metrics.require_client_cert,
            more=self.rest.mount(self._why_no_rest_on_http_port) if settings.rest.enabled else (),
        )
        self.servers = [serve(app, port=listen.http_port, purpose="HTTP")]
        if settings.rest.enabled and listen.rest_port is not None:
            app = build(serves_metrics=False, more=self.rest.mount())
            self.servers.append(serve(app, port=listen.rest_port, purpose="REST"))
        self.background: list[Callable[[], Coroutine[None, None, None]]] = []  # To run while the member is ready.
        if settings.management_port is not None:
            management, sample = build_management(settings, api, self.rest.requests, resources, build)
            self.servers.append(serve(management, port=settings.management_port, purpose="the management API"))
            self.background.append(sample)

    def close_api_ports(self) -> None:
        """Close the additional API ports.

        The main HTTP port stays open to serve probes until the member has stopped.
        """
        for server in self.servers[1:]:
            server.stop_listening()

    def _why_no_rest_on_http_port(self) -> str:
        if self._live.effective.rest.on_http_port:
            return ""
        port = self._settings.listen.rest_port
        advice = "set listen.rest_port to serve it on another one" if port is None else f"use port {port}"
        return f"REST is not served on this port (rest.on_http_port is false): {advice}"


def count_rest_ports(settings: Settings) -> int:
    """Return how many ports may serve REST or the management API."""
    rest = 1 if settings.listen.rest_port is None else 2
    return rest * settings.rest.enabled + settings.management.enabled


def rest_connection_limit(settings: Settings) -> int:
    """Return the connection limit of each REST port, reserving file descriptors for storage, peers and gRPC."""
    ports, wanted = count_rest_ports(settings), settings.rest.max_connections
    if not ports:
        return 0
    possible = int((open_files_max() - limits.OWN_OPEN_FILES_MAX) * limits.REST_OPEN_FILES_RATIO) // ports
    if possible < wanted:
        log.warning("rest_connections_limited_by_open_files", allowed=possible, wanted=wanted)
    return min(wanted, possible)
