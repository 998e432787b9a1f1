"""A member's management API on a port, in the process of the test."""

import base64
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any

from sybline.definitions.rabbitmq.route import import_definitions
from sybline.http.admission import RequestsInFlight
from sybline.http.app import build_app
from sybline.http.server import HttpServer
from sybline.management.app import build_routes, route_by_raw_path
from sybline.management.context import ManagementContext
from sybline.management.rates import MessageRates
from sybline.replication.resource_watch import ResourceUse
from sybline.state_machine.commands import DeclareQueue
from sybline.state_machine.replies import Done
from sybline.telemetry.metrics import Metrics
from tests.support.api_server import Api
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.monitored import Health
from tests.unit.broker.rest.rest_site import HOST, RestAnswer, request


@dataclass
class Site:
    port: int
    api: Api
    rates: MessageRates
    requests: RequestsInFlight
    resources: list[ResourceUse]  # The last one counts.

    async def ask(
        self, path: str, user: str = ADMIN, method: str = "GET", body: object = None, **headers: str
    ) -> RestAnswer:
        """Send a request to a path below /api. A user's password is its name, unless it follows a colon."""
        login = user if ":" in user else f"{user}:{ADMIN_PASSWORD if user == ADMIN else user}"
        headers.setdefault("authorization", f"Basic {base64.b64encode(login.encode()).decode()}")
        return await request(self.port, method, f"/api{path}", body, headers)

    async def get(self, path: str, user: str = ADMIN) -> Any:
        response = await self.ask(path, user)
        assert response.status == 200, response.text
        return response.data

    async def change(self, method: str, path: str, body: object = None, user: str = ADMIN) -> RestAnswer:
        response = await self.ask(path, user, method, body)
        assert response.status in (200, 201, 204), response.text
        return response

    async def names(self, path: str, user: str = ADMIN) -> list[str]:
        data = await self.get(path, user)
        return [each["name"] for each in (data["items"] if isinstance(data, dict) else data)]

    def declare(self, *names: str) -> None:
        for name in names:
            assert self.api.log.apply(DeclareQueue(self.api.admin, name, name, 100, -1, dead_letter=False)) == Done()


@asynccontextmanager
async def serving_management(api: Api, *, capacity: int = 100, needs_certificate: bool = False) -> AsyncIterator[Site]:
    resources, requests = [ResourceUse(5 << 30, 1 << 30, 80 << 20, 1 << 30)], RequestsInFlight()
    context = ManagementContext(
        api.server.services, "0.4.0", lambda: resources[-1], api.clock.monotonic_s(), (), needs_certificate
    )
    rates = MessageRates(context)
    routes = build_routes(context, rates, requests, partial(import_definitions, api.server.dispatch))
    app = build_app(metrics=Metrics(), health=Health(), more=routes)
    server = HttpServer(route_by_raw_path(app), HOST, 0, capacity=capacity)
    requests.open()
    await server.start()
    try:
        yield Site(server.port, api, rates, requests, resources)
    finally:
        await server.stop()
