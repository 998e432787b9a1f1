"""`sybline definitions import URL`, against a server that responds like RabbitMQ's management API."""

import base64
import contextlib
import json
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler
from pathlib import Path

import pytest

from sybline.definitions.model import InvalidDefinitions
from sybline.definitions.rabbitmq.management import ManagementApi
from tests.support.admin_cli import Typed
from tests.support.rabbitmq_exports import WHOLE_BROKER
from tests.support.stub_server import StubServer

PASSWORD = "p@ss/word"
QUEUES = [("/", "orders", 1200), ("staging", "jobs", 34), ("/", "clicks", 9), ("/", "mail", 0)]
RESPONSES = {
    "/api/definitions": json.loads(WHOLE_BROKER.read_bytes()),
    "/api/queues": [{"vhost": vhost, "name": name, "messages": count} for vhost, name, count in QUEUES],
    "/api/exchanges": [],
    "/api/connections": [
        {"vhost": "/", "user": "shop", "protocol": protocol}
        for protocol in ("AMQP 0-9-1", "MQTT 3-1-1", "Direct 0-9-1")
    ],
}


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        path = self.path.partition("?")[0]
        if self.headers["authorization"] != "Basic " + base64.b64encode(f"ann:{PASSWORD}".encode()).decode():
            self.send_error(401)
        elif path.startswith("/moved"):
            self.send_response(301)
            self.send_header("location", "/api/definitions")
            self.end_headers()
        elif path.startswith("/slow"):
            self.trickle()
        elif path not in RESPONSES:
            self.send_error(404)
        else:
            self.send_response(200)
            self.end_headers()
            self.wfile.write(json.dumps(RESPONSES[path]).encode())

    def trickle(self) -> None:
        self.send_response(200)
        self.end_headers()
        with contextlib.suppress(ConnectionError):  # The client gives up.
            for _ in range(600):
                self.wfile.write(b" ")
                time.sleep(0.05)

    def log_message(self, *_: object, **__: object) -> None:
        """Keep the requests out of what the command has printed."""


@pytest.fixture
def address() -> Iterator[str]:
    with StubServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        yield f"127.0.0.1:{server.server_port}"
        server.shutdown()
        thread.join()


async def test_dry_run_reports_what_would_and_would_not_be_imported(typed: Typed, address: str, tmp_path: Path) -> None:
    (file := tmp_path / "password").write_text(f"{PASSWORD}\n")
    status, printed = await typed(f"definitions import http://ann@{address}/ --rabbitmq-password-file {file} --dry-run")
    assert status == 0, printed
    assert (
        "Carries over:\n  vhosts: 2\n  queues: 10\n  exchanges: 5\n  bindings: 7\n  policies: 2\n  users: 2\n"
        in printed
    )
    assert "To move: 1,234, in 2 of the queues" in printed
    assert "queue clicks\n      stream: its messages and stored offsets are not moved" in printed
    assert (printed.count("connections of user"), "MQTT 3-1-1 connections of user shop (1)" in printed) == (1, True)


@pytest.mark.parametrize(
    ("source", "advice"),
    [
        ("http://ann:wrong-secret@{}", "status 401; the user name or the password is wrong"),
        ("http://ann:p%40ss%2Fword@{}/other", "status 404; this is not a management API"),
        ("http://ann:p%40ss%2Fword@{}/moved", "status 301"),
        ("https://ann:wrong-secret@{}", "SSL"),
        ("http://ann@{}", "set RABBITMQ_PASSWORD"),
        ("http://{}", "http://USER@HOST:15672"),
        ("http://ann:wrong-secret/x@{}", "http://USER@HOST:15672"),
        ("amqp://ann:wrong-secret@{}", "management API"),
        ("http://ann:wrong-secret@{} --rabbitmq-ca ca.pem", "needs a URL with https"),
        ("export.json --rabbitmq-ca ca.pem", "need the URL"),
    ],
)
async def test_invalid_import_url_is_reported_without_printing_its_password(
    typed: Typed, address: str, monkeypatch: pytest.MonkeyPatch, source: str, advice: str
) -> None:
    monkeypatch.delenv("RABBITMQ_PASSWORD", raising=False)
    status, printed = await typed(f"definitions import {source.format(address)}")
    assert (status, advice in printed, "secret" in printed) == (2, True, False), printed


def test_a_response_that_trickles_in_times_out(address: str) -> None:
    api = ManagementApi(f"http://ann@{address}/slow", password=PASSWORD, ca=None, timeout_s=0.3)
    with pytest.raises(InvalidDefinitions, match=r"no response within 0\.3 s"):
        api.fetch_export()


@pytest.mark.parametrize(
    ("delayed", "nodes", "expected"),
    [(500, "a", "500 delayed"), (0, "ab", "all its nodes"), (None, "a", "all its nodes"), (0, "aa", "")],
)
async def test_import_names_a_delayed_exchange_that_may_hold_messages(
    typed, address, monkeypatch, delayed, nodes, expected
):
    exchange = {"vhost": "/", "name": "later", "type": "x-delayed-message", "messages_delayed": delayed}
    monkeypatch.setitem(RESPONSES, "/api/exchanges", [exchange])
    listeners = [{"node": each, "protocol": "amqp", "port": 5672} for each in nodes]
    monkeypatch.setitem(RESPONSES, "/api/overview", {"listeners": listeners})
    _, printed = await typed(f"definitions import http://ann:p%40ss%2Fword@{address}/ --dry-run")
    assert ("messages of exchange later" in printed, expected in printed) == (bool(expected), True)
