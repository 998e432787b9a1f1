"""Everyday work at each state version that can be held, whose log rejects later commands as a real member does."""

import asyncio
import json
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from sybline.cli.main import main
from sybline.state_machine import versions
from tests.support.amqp import serving_amqp
from tests.support.api_server import Api, serving_api
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.examples import receive
from tests.support.python_client import connect
from tests.support.tenants import confirming, drain, publish


@pytest.fixture(params=range(versions.FLOOR, versions.KNOWN))
async def api(request: pytest.FixtureRequest) -> AsyncIterator[Api]:
    async with serving_api(version=request.param) as serving:
        yield serving


async def test_message_is_published_nacked_and_acked(api: Api) -> None:
    async with connect(api) as broker:
        await broker.create_queue("q")
        await broker.update_queue("q", max_messages=5)
        await broker.publish("q", b"job")
        async with broker.consume("q") as consumer:
            await (await receive(consumer)).nack(error="failed")
            again = await receive(consumer)
            await again.ack()
        info = await broker.queue_info("q")
    assert (again.body, info.ready, info.leased) == (b"job", 0, 0)


@pytest.mark.slow
async def test_definitions_are_changed_and_their_export_matches(
    api: Api, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    async def run(*words: str) -> None:
        assert await asyncio.to_thread(main, ["definitions", *words, "--server", api.address, "--user", ADMIN]) == 0

    monkeypatch.setenv("SYB_PASSWORD", ADMIN_PASSWORD)
    file = tmp_path / "definitions"
    for length in (5, 6):
        queue = {"max_messages": length, "routing_keys": [f"key-{length}"]}
        file.write_text(json.dumps({"queues": {"a": queue, "b": queue}}))
        await run("apply", str(file))
    capsys.readouterr()
    await run("export")
    file.write_text(capsys.readouterr().out)
    assert "key-6" in file.read_text()
    await run("diff", str(file))


@pytest.mark.parametrize("version", range(versions.FLOOR, versions.KNOWN))
async def test_amqp_client_declares_binds_and_gets_its_message(version: int) -> None:
    async with serving_amqp(version=version) as amqp:
        channel = await confirming(amqp)
        await channel.call("exchange.declare", exchange="e", exchange_type="direct", arguments={"own": 1})
        arguments = {"x-dead-letter-exchange": "e", "x-dead-letter-routing-key": ""}
        await channel.call("queue.declare", queue="q", durable=True, arguments=arguments)
        await channel.call("queue.bind", queue="q", exchange="e", routing_key="key", arguments={"own": 1})
        assert await publish(channel, "q", b"job") == "basic.ack"
        assert await drain(channel, "q") == [b"job"]
