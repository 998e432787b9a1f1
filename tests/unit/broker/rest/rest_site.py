"""A member's REST API on a port, in the process of the test."""

import asyncio
import base64
import http.client
import json
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Any

from sybline.definitions.routes import definition_routes, definitions_openapi_paths
from sybline.http.app import build_app
from sybline.http.server import HttpServer
from sybline.rest.app import RestApi
from sybline.rest.errors import ERROR_HANDLERS
from sybline.telemetry.metrics import Metrics
from tests.support.api_server import Api, serving_api
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.monitored import Health

HOST = "127.0.0.1"
BODY_BYTES_MAX = 5 << 20  # raised


@dataclass
class RestAnswer:
    status: int
    text: str
    headers: Mapping[str, str]

    @property
    def data(self) -> Any:
        return json.loads(self.text)


async def request(
    port: int, method: str, path: str, body: object = None, headers: Mapping[str, str] | None = None
) -> RestAnswer:
    """Send a request on a new connection; `body` as JSON, unless it is bytes."""
    content = body if isinstance(body, bytes) else None if body is None else json.dumps(body).encode()

    def send() -> RestAnswer:
        connection = http.client.HTTPConnection(HOST, port, timeout=60)
        try:
            connection.request(method, path, content, headers or {})
            answer = connection.getresponse()
            return RestAnswer(answer.status, answer.read().decode(), {k.lower(): v for k, v in answer.getheaders()})
        finally:
            connection.close()

    return await asyncio.to_thread(send)


@dataclass
class Site:
    port: int
    api: Api
    rest: RestApi
    server: HttpServer
    headers: dict[str, str] = field(default_factory=dict)

    async def ask(self, method: str, path: str, body: object = None, **headers: str) -> RestAnswer:
        """Send a request to a path of the API; `body` as JSON, unless it is bytes."""
        return await request(self.port, method, f"/api/v1{path}", body, {**self.headers, **headers})

    async def create_queue(self, name: str, **more: object) -> None:
        assert (await self.ask("POST", "/Queues/CreateQueue", {"name": name, **more})).status == 200

    async def publish(self, key: str, *texts: str) -> None:
        batch = {"messages": [{"routingKey": key, "data": text} for text in texts]}
        assert (await self.ask("POST", "/broker/submit/batch", batch)).status == 202

    async def counts(self, queue: str) -> tuple[int, int]:
        """Return how many messages are ready, and how many are leased."""
        counts = (await self.ask("GET", f"/info/queues/{queue}")).data["queue"]["counts"]
        return int(counts["ready"]), int(counts["leased"])

    def long_poll(self, queue: str) -> bytes:
        """Return a fetch that waits for a message, as it is sent."""
        headers = f"host: x\r\nsyb-wait-ms: 20000\r\nauthorization: {self.headers['Authorization']}"
        return f"GET /api/v1/queue/fetch?queue={queue} HTTP/1.1\r\n{headers}\r\n\r\n".encode()

    @property
    def waiting_fetches(self) -> int:
        return len(self.api.server.services.long_calls._endings)

    @property
    def connections(self) -> int:
        return len(self.server._server.server_state.connections)

    async def log_in(self, user: str = ADMIN, password: str = ADMIN_PASSWORD) -> None:
        token = (await self.ask("POST", "/login", {"username": user, "password": password})).data["token"]
        self.headers = {"Authorization": "Basic " + base64.b64encode(f"{user}:{token}".encode()).decode()}


@asynccontextmanager
async def serving_rest(*, capacity: int = 100) -> AsyncIterator[Site]:
    async with serving_api(body_bytes_max=BODY_BYTES_MAX) as api, serving_rest_of(api, capacity=capacity) as made:
        yield made


@asynccontextmanager
async def serving_rest_of(api: Api, *, capacity: int = 100) -> AsyncIterator[Site]:
    rest = RestApi(
        api.server.dispatch,
        origins=["*"],
        request_bytes_max=api.server.request_bytes_max,
        more=definition_routes,
        describe_more=definitions_openapi_paths,
    )
    app = build_app(metrics=Metrics(), health=Health(), more=rest.mount(), error_handlers=ERROR_HANDLERS)
    server = HttpServer(app, HOST, 0, capacity=capacity)
    rest.requests.open()
    await server.start()
    made = Site(server.port, api, rest, server)
    try:
        await made.log_in()
        yield made
    finally:
        await server.stop()
