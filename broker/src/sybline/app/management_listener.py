"""Builds the application of a member's management port."""

from collections.abc import Callable, Coroutine
from functools import partial
from importlib.metadata import version

from starlette.applications import Starlette
from starlette.types import ASGIApp

from sybline.api.server import ApiServer
from sybline.config.settings import Settings
from sybline.http.admission import RequestsInFlight
from sybline.replication.resource_watch import ResourceUse


def build_management(
    settings: Settings,
    api: ApiServer,
    requests: RequestsInFlight,
    resources: Callable[[], ResourceUse],
    build_app: Callable[..., Starlette],
) -> tuple[ASGIApp, Callable[[], Coroutine[None, None, None]]]:
    """Return the management ASGI app, and the background coroutine function that samples message rates."""
    from sybline.definitions.rabbitmq.route import import_definitions  # Imported lazily to save memory.
    from sybline.management.app import build_routes, route_by_raw_path
    from sybline.management.context import ListeningPort, ManagementContext
    from sybline.management.rates import MessageRates

    services, has_tls = api.services, settings.tls.enabled
    ports = {
        "amqp/ssl" if has_tls else "amqp": settings.amqp_port,
        "https" if has_tls else "http": settings.management_port,
    }
    context = ManagementContext(
        services,
        version=version("sybline"),
        resources=resources,
        started_s=services.api_context.clock.monotonic_s(),
        listeners=tuple(
            ListeningPort(name, settings.listen.host, port) for name, port in ports.items() if port is not None
        ),
        needs_certificate=has_tls and settings.tls.client_auth == "required",
    )
    rates = MessageRates(context)
    routes = build_routes(context, rates, requests, partial(import_definitions, api.dispatch))
    app = build_app(serves_metrics=False, more=routes)
    return route_by_raw_path(app), rates.keep_sampling
