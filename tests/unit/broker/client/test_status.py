"""The client reports outages through `logging` and `is_connected`, and raises for unstored messages."""

import asyncio
import gc
import logging

import pytest

import sybline
from sybline.client.connections import status
from tests.support.api_server import Api
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.python_client import connect, total
from tests.support.waiting import wait_for
from tests.unit.broker.client.relay import Relay


@pytest.mark.slow
@pytest.mark.parametrize("use", ["idle", "publishes", "consumes"])
async def test_an_outage_and_its_end_are_noticed_and_logged_once_without_secrets(
    relay: Relay, use: str, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(status, "RETRY_PROBE_S", 0.02)
    monkeypatch.setattr(status, "IDLE_PROBE_S", 0.02 if use == "idle" else 3_600)
    caplog.set_level(logging.DEBUG)
    broker = relay.connect()
    assert not broker.is_connected
    async with broker, broker.consume("q") as messages:
        assert broker.is_connected
        token = broker._connection.login.token
        if use == "publishes":
            await broker.publish("q", b"x")
        elif use == "consumes":
            await messages.receive(timeout=0)
        await relay.stop()
        await wait_for(lambda: not broker.is_connected, what="the outage is noticed")
        await relay.start()
        await wait_for(lambda: broker.is_connected, what="its end is noticed")
    assert not broker.is_connected
    lines = [(each.levelname, each.message.split()[0]) for each in caplog.records if each.name == "sybline.client"]
    assert lines == [("WARNING", "disconnected"), ("INFO", "reconnected")]
    assert token not in caplog.text
    assert ADMIN_PASSWORD not in caplog.text


async def test_a_long_outage_is_logged_again(
    relay: Relay, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(status, "REMIND_S", 0.0)
    async with relay.connect() as broker, broker.consume("q") as messages:
        await messages.receive(timeout=0)
        await relay.stop()
        await wait_for(lambda: "still disconnected" in caplog.text, what="a reminder")


async def test_connection_probes_do_not_retry_a_wrong_password_and_report_disconnected(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(status, "IDLE_PROBE_S", 0.01)
    broker = sybline.connect(api.address, username=ADMIN, password="wrong")
    with pytest.raises(sybline.AuthenticationError):
        await broker.ping()
    await wait_for(lambda: api.metrics.started["/sybline.v1.Accounts/WhoAmI"] > 2, what="probes")
    assert (broker.is_connected, api.metrics.failed_logins) == (False, 1)
    await broker.close()


async def test_closing_the_client_flushes_its_publishers_and_raises_their_errors(
    api: Api, broker: sybline.Broker, caplog: pytest.LogCaptureFixture
) -> None:
    other = await connect(api)
    sending = other.publisher()
    await sending.send("q", b"x")
    await sending.send("nowhere", b"x")
    with pytest.raises(sybline.PublishError, match="nowhere"):
        await other.close()
    assert total(api) == 1
    assert "was not confirmed: routing key does not exist" in caplog.text


async def test_unclosed_client_closes_with_a_resource_warning_once_its_last_consumer_is_garbage_collected(
    api: Api, broker: sybline.Broker
) -> None:
    await broker.publish("q", b"x")
    abandoned = await connect(api)
    await abandoned.publish("q", b"y")
    connection, messages = abandoned._connection, abandoned.consume("q")
    del abandoned
    gc.collect()
    await (await anext(messages)).ack()
    with pytest.warns(ResourceWarning, match="unclosed Sybline broker"):
        del messages
    await wait_for(lambda: connection.is_closed and not connection.members.opened, what="it is closed")
    await asyncio.sleep(0)
