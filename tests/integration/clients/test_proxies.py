"""Clients behind a real nginx, with the configurations of docs/operations/proxies.md."""

import asyncio
import base64
import json
import re
import ssl
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

import sybline
from sybline import limits
from tests.integration.clients.nginx import nginx
from tests.support.certificates import Authority, write_material
from tests.support.cluster import ADMIN_PASSWORD, ROOT, Cluster
from tests.support.ports import free_port
from tests.support.waiting import HANG_S

pytestmark = pytest.mark.integration

IDLE_S = 3  # instead of nginx's 60 s


@dataclass(frozen=True)
class Proxy:
    grpc_port: int
    rest_port: int
    ca: Path

    def connect(self) -> sybline.Broker:
        return sybline.connect(f"localhost:{self.grpc_port}", password=ADMIN_PASSWORD, ca=self.ca)

    def request(self, path: str, body: object = None, **headers: str) -> object:
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"https://localhost:{self.rest_port}/api/v1/{path}", data, headers)
        context = ssl.create_default_context(cafile=self.ca)  # noqa: TID251 - as in an application
        with urllib.request.urlopen(request, timeout=HANG_S, context=context) as response:
            return json.load(response) if "json" in response.headers.get_content_type() else response.read()


@pytest.fixture(scope="module")
def proxy(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Proxy]:
    directory, authority, rest_port = tmp_path_factory.mktemp("proxy"), Authority(), free_port()
    files = write_material(directory, authority.issue(hosts=["localhost"]), authority)
    proxy = Proxy(free_port(), free_port(), files.trusted)
    with Cluster(directory, members=1, settings={"SYBLINE_LISTEN__REST_PORT": str(rest_port)}) as cluster:
        asyncio.run(cluster.start_and_wait())
        servers = "".join(re.findall(r"```nginx\n(.*?)```", (ROOT / "docs/operations/proxies.md").read_text(), re.S))
        for pattern, replacement in (
            (r"orders-\d\.example\.com:2221", cluster[1].address),
            (r"orders-\d\.example\.com:7879", f"127.0.0.1:{rest_port}"),
            (r"listen 2221(.*;)", rf"listen 127.0.0.1:{proxy.grpc_port}\1 {_idle_timeouts()}"),
            (r"listen 443", f"listen 127.0.0.1:{proxy.rest_port}"),
            (r"/etc/nginx/tls\.crt", str(files.certificate)),
            (r"/etc/nginx/tls\.key", str(files.key)),
        ):
            servers, count = re.subn(pattern, replacement, servers)
            assert count, pattern
        with nginx(directory / "nginx", servers, proxy.rest_port):
            yield proxy


def _idle_timeouts() -> str:
    return f"grpc_read_timeout {IDLE_S}s; client_body_timeout {IDLE_S}s;"


async def test_consumer_can_ack_a_message_after_processing_it_for_longer_than_the_proxy_idle_timeout(
    proxy: Proxy, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "STREAM_KEEPALIVE_S", 0.25)
    async with proxy.connect() as broker:
        await broker.create_queue("reports")
        await broker.publish("reports", b"takes a while")
        async with broker.consume("reports", prefetch=1) as consumer:
            message = await anext(consumer)
            await asyncio.sleep(1.5 * IDLE_S)
            await message.ack()
        assert not message.is_lost
        assert (await broker.queue_info("reports")).ready == 0


async def test_grpc_stream_may_exceed_the_default_nginx_request_size_limit(proxy: Proxy) -> None:
    bodies = [bytes([number]) * 2 * limits.MIB for number in range(3)]
    async with proxy.connect() as broker:
        await broker.create_queue("large")
        for body in bodies:
            await broker.publish("large", body)
        async with broker.consume("large") as consumer:
            assert [(await anext(consumer)).body for _ in bodies] == bodies


def test_rest_carries_a_large_message_to_a_queue_with_a_slash_in_its_name(proxy: Proxy) -> None:
    token = proxy.request("login", {"username": "sybline", "password": ADMIN_PASSWORD})["token"]
    login = {"authorization": f"Bearer {token}"}
    proxy.request("Queues/CreateQueue", {"name": "eu/orders"}, **login)
    proxy.request("broker/submit", {"routingKey": "eu/orders", "data": "ж" * limits.MIB}, **login)
    [message] = proxy.request("queue/fetch?queue=eu%2Forders", **login)
    assert base64.b64decode(message["data"]).decode() == "ж" * limits.MIB
