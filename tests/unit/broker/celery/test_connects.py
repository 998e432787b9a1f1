"""A connect of an application with `setup` verifies its member's name, and has a deadline."""

import asyncio
import socket
import ssl
from contextlib import suppress
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from kombu.exceptions import OperationalError

from sybline.celery.application import connections
from sybline.celery.application.workers import resuming
from sybline.client.amqp_workers import failover
from tests.support.celery_apps import new_app
from tests.support.certificates import Authority
from tests.support.tls_server import serving_tls

pytestmark = pytest.mark.slow
FORMS = {
    "URL alone": lambda _: False,
    "True": lambda _: True,
    "ca_certs": lambda ca: {"ca_certs": ca, "cert_reqs": ssl.CERT_REQUIRED},
    "no name": lambda ca: {"ca_certs": ca, "server_hostname": None},
    "context": lambda ca: {"context": {"cafile": ca}},
}


@pytest.fixture(autouse=True)
def _forget_members(monkeypatch) -> None:
    monkeypatch.setattr(failover, "_left_at_s", {})


async def connect(url: str, **settings: Any) -> None:
    """Try each member once. The server is none, so no login succeeds."""
    with suppress(OSError):
        await asyncio.to_thread(new_app(url, **settings).connection()._establish_connection)


@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize("name", ["localhost", "127.0.0.1"])
async def test_only_the_member_whose_own_name_fits_gets_a_login(tmp_path: Path, monkeypatch, form, name) -> None:
    ca = Authority()
    async with (
        serving_tls(tmp_path / "a", ca.issue(hosts=[name]), ca) as first,
        serving_tls(tmp_path / "b", ca.issue(hosts=[name]), ca) as second,
    ):
        monkeypatch.setenv("SYB_CA", ca.pem.decode())
        url = f"amqps://localhost:{first.port};amqps://127.0.0.1:{second.port}"
        await connect(url, broker_use_ssl=FORMS[form](str(first.files.trusted)))
    assert (first.was_trusted(), second.was_trusted()) == (name == "localhost", name != "localhost")


@pytest.mark.parametrize(
    ("tls", "is_trusted"),
    [({"cert_reqs": ssl.CERT_NONE}, True), ({"server_hostname": "other.test"}, True), ({"cert_reqs": 2}, False)],
)
async def test_application_may_choose_another_name_or_no_check(tmp_path: Path, monkeypatch, tls, is_trusted) -> None:
    async with serving_tls(tmp_path, (ca := Authority()).issue(hosts=["other.test"]), ca) as server:
        monkeypatch.setenv("SSL_CERT_FILE", str(server.files.trusted))
        monkeypatch.setenv("SYB_CA", Authority().pem.decode())  # The system's CAs still count.
        await connect(f"amqp://127.0.0.1:{server.port}", broker_use_ssl=tls)
    assert server.was_trusted() == is_trusted


async def test_cas_of_the_application_replace_those_of_the_environment(tmp_path: Path, monkeypatch) -> None:
    async with serving_tls(tmp_path, (ca := Authority()).issue(), Authority()) as server:
        monkeypatch.setenv("SYB_CA", ca.pem.decode())
        await connect(f"amqps://127.0.0.1:{server.port}", broker_use_ssl={"ca_certs": server.files.trusted})
    assert not server.was_trusted()


@pytest.mark.parametrize("tls", [False, True, {"context": {"check_hostname": True}}])
def test_connect_keeps_its_deadline_after_gevent_has_removed_the_setting(tls) -> None:
    with socket.create_server(("127.0.0.1", 0)) as hung:
        app = new_app(f"amqp://127.0.0.1:{hung.getsockname()[1]}", broker_use_ssl=tls, broker_connection_timeout=0.1)
        app.connection_for_read()
        app.conf.broker_connection_timeout = None
        with pytest.raises(OperationalError, match="timed out"):
            app.connection_for_write().ensure_connection(max_retries=0)


def test_connect_has_a_deadline_without_any_setting() -> None:
    app = new_app("amqp://127.0.0.1")
    app.conf.broker_connection_timeout = None
    assert app.connection().connect_timeout == failover.CONNECT_S


def test_worker_resumes_last_at_the_member_that_it_has_lost(monkeypatch) -> None:
    """That member may be stopping. The others come first, although the worker has left them earlier."""
    addresses = ["127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"]
    monkeypatch.setattr(connections, "_create_connection", create := Mock(side_effect=ConnectionRefusedError))
    for each in addresses:
        failover.avoid(each, "it was silent")
    consumer = Mock(app=new_app(";".join(f"amqp://{each}" for each in addresses)))
    resuming.ResumingConsumer._resume(consumer, Mock(), Mock(address=addresses[0]))
    with failover.Send(), pytest.raises(ConnectionRefusedError):
        resuming._ResumingConnection(consumer)
    assert [each.args[1] for each in create.call_args_list] == [*addresses[1:], addresses[0]]
