"""Builds the application of a member's management port."""

from collections.abc import Callable, Coroutine
from importlib.metadata import version

from starlette.applications import Starlette
from starlette.types import ASGIApp

from sybline.config.settings import Settings
from sybline.http.admission import RequestsInFlight
from sybline.replication.resource_watch import ResourceUse
from sybline.service.member import MemberServices


def build_management(
    settings: Settings,
    services: MemberServices,
    requests: RequestsInFlight,
    resources: Callable[[], ResourceUse],
    build_app: Callable[..., Starlette],
) -> tuple[ASGIApp, Callable[[], Coroutine[None, None, None]]]:
    """Return the application, and the function that samples its rates. `build_app` adds probes and metrics."""
    from sybline.management.app import build_routes, route_by_raw_path  # Imported lazily to save memory.
    from sybline.management.context import ListeningPort, ManagementContext
    from sybline.management.rates import MessageRates

    has_tls = settings.tls.enabled
    ports = {
        "amqp/ssl" if has_tls else "amqp": settings.amqp_port,
        "https" if has_tls else "http": settings.management_port,
    }
    context = ManagementContext(
        services,
        version=version("sybline"),
        resources=resources,
        started_s=services.parts.clock.monotonic_s(),
        listeners=tuple(
            ListeningPort(name, settings.listen.host, port) for name, port in ports.items() if port is not None
        ),
        needs_certificate=has_tls and settings.tls.client_auth == "required",
    )
    rates = MessageRates(context)
    app = build_app(serves_metrics=False, more=build_routes(context, rates, requests))
    return route_by_raw_path(app), rates.keep_sampling
