"""What the commands show of AMQP connections, their consumers, and the queues and exchanges that they declare."""

import asyncio
import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
import yaml

import sybline
from sybline.state_machine.commands import EndSessions
from sybline.telemetry.metrics import Metrics
from tests.support.admin_cli import Typed
from tests.support.amqp import Amqp, Channel, serving_amqp
from tests.support.api_server import Api
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.unit.broker.management.management_site import serving_management

pytestmark = pytest.mark.slow


@pytest.fixture
async def amqp() -> AsyncIterator[Amqp]:
    async with serving_amqp() as serving:
        await serving.api.add_user("ann", "ROOT")
        yield serving


@pytest.fixture
def api(amqp: Amqp) -> Api:
    return amqp.api


@pytest.fixture
async def channel(amqp: Amqp) -> Channel:
    """A channel whose consumer holds a message of the queue `q`."""
    opened = await amqp.channel("ann", properties={"connection_name": "worker"})
    await opened.call("queue.declare", queue="q")
    await opened.call("basic.qos", prefetch_count=1)
    await opened.call("basic.consume", queue="q")
    opened.publish("q", b"body")
    assert (await opened.receive()).name == "basic.deliver"
    return opened


def address_of(channel: Channel) -> str:
    return "{}:{}".format(*channel.client.writer.get_extra_info("sockname"))


async def as_json(typed: Typed, line: str) -> Any:
    status, printed = await typed(f"{line} --output json")
    assert status == 0, printed
    return json.loads(printed)


async def test_a_connection_is_listed_with_its_consumers_and_channels_below_it(channel: Channel, typed: Typed) -> None:
    own, consumer = (await as_json(typed, "sessions list ann"))["sessions"]
    address = address_of(channel)
    connection = {"session": own["id"], "protocol": "amqp", "address": address, "client_name": "worker", "member": "m1"}
    assert consumer["connection"] == {**connection, "vhost": "/", "channels": []}
    assert own["connection"] | {"channels": []} == consumer["connection"] | {"channel_count": 1}
    assert (own["ends_in_ms"], own["held"], consumer["held"][0]["queue"]) == (0, [], "q")
    head, first, second, _, _, of_channel = (await typed("sessions list ann"))[1].splitlines()
    assert head.split() == ["USER", "SESSION", "LAST", "WRITE", "EXPIRES", "IN", "UNACKED", "CONNECTION"]
    assert first.partition(" ago ")[2].split() == ["-", "-", "AMQP", address, "at", "m1", "(worker)"]
    assert second.endswith(f"consumer of AMQP {address}")
    assert of_channel.split() == [address, "1", "1", "per", "consumer", "-", "1", "1"]


async def test_sessions_list_has_no_connection_column_without_amqp_connections(typed: Typed) -> None:
    assert (await typed("sessions list"))[1].splitlines()[0].endswith("UNACKED")
    listed = (await as_json(typed, "sessions list"))["sessions"]
    assert {tuple(each) for each in listed} == {("id", "username", "ends_in_ms", "used_ms_ago", "held")}


async def test_ending_a_session_closes_its_connection_and_releases_its_resources(api: Api, channel: Channel) -> None:
    await channel.call("queue.declare", queue="own", exclusive=True)
    machine = api.log.machine
    [login] = {each.connection.session for each in machine.sessions("ann") if each.connection is not None}
    api.log.apply(EndSessions(api.admin, "ann", login))
    async with asyncio.timeout(4):  # Two seconds, and as much again for a busy machine.
        assert (await channel.client.wait_for_end())["reply_code"] == 320
    assert (machine.ready_messages("q"), machine.queue("own"), [*machine.sessions("ann")]) == (1, None, [])


async def test_a_queue_lists_each_amqp_consumer_once(channel: Channel, typed: Typed) -> None:
    channel.publish("q", b"second")
    assert (await channel.call("basic.get", queue="q")).body == b"second"
    rows = [line.split()[:7] for line in (await typed("queues show q"))[1].splitlines() if line.startswith("ann ")]
    assert sorted(rows) == [["ann", address_of(channel), "m1", "AMQP", kind, "1", "1"] for kind in ("polling", "push")]


async def test_the_flags_of_an_exchange_are_listed(channel: Channel, typed: Typed) -> None:
    await channel.call("exchange.declare", exchange="both", auto_delete=True, internal=True)
    await channel.call("exchange.declare", exchange="inner", internal=True)
    await channel.call("exchange.declare", exchange="plain")
    flags = [line.split()[4:] for line in (await typed("exchanges list"))[1].splitlines()]
    assert flags == [["FLAGS"], ["auto-delete,", "internal"], ["internal"], ["-"]]


async def test_the_python_client_shows_the_flags_of_an_exchange(api: Api, channel: Channel) -> None:
    await channel.call("exchange.declare", exchange="brief", auto_delete=True)
    await channel.call("exchange.declare", exchange="inner", internal=True)
    async with sybline.connect(f"sybline://{ADMIN}:{ADMIN_PASSWORD}@{api.address}") as broker:
        found = [await broker.exchange_info(name) for name in ("brief", "inner")]
    assert [(each.auto_delete, each.internal) for each in found] == [(True, False), (False, True)]


async def test_internal_flag_of_an_exchange_survives_export_and_apply(
    channel: Channel, typed: Typed, tmp_path: Path
) -> None:
    await channel.call("exchange.declare", exchange="inner", internal=True)
    (file := tmp_path / "cluster.yaml").write_text((await typed("definitions export"))[1])
    await channel.call("exchange.delete", exchange="inner")
    status, printed = await typed(f"definitions apply {file}")
    assert (status, "create exchange inner (internal)" in printed) == (0, True), printed
    assert (await typed(f"definitions diff {file}"))[0] == 0
    await channel.call("exchange.declare", exchange="inner", internal=True)
    channel.publish("k", exchange="inner")
    assert (await channel.receive())["reply_code"] == 403


@pytest.mark.slow
async def test_an_exported_exchange_keeps_its_type_flags_and_arguments(api: Api, typed: Typed, tmp_path: Path) -> None:
    arguments = {"x-delayed-type": "topic", "alternate-exchange": "rest", "durable": "5", "own": {"a": [1, 0.5, True]}}
    declared = {"type": "x-delayed-message", "durable": False, "internal": True, "arguments": arguments}
    async with serving_management(api) as site:
        await site.change("PUT", "/exchanges/%2F/x", declared)
        (file := tmp_path / "cluster.yaml").write_text((await typed("definitions export"))[1])
        await site.change("DELETE", "/exchanges/%2F/x")
        assert (await typed(f"definitions apply {file}"))[0] == 0
        assert (await site.get("/exchanges/%2F/x")).items() >= declared.items()
    file.write_text(file.read_text().replace("durable: false", "durable: true"))
    assert "durable cannot change" in (await typed(f"definitions apply {file}"))[1]
    file.write_text("exchanges: {y: {kind: topic, arguments: {alternate-exchange: x}}}")
    assert "its own request field" in (await typed(f"definitions apply {file}"))[1]


@pytest.mark.parametrize("is_internal", [False, True])
async def test_definitions_apply_cannot_change_the_internal_flag_of_an_exchange(
    channel: Channel, typed: Typed, tmp_path: Path, *, is_internal: bool
) -> None:
    await channel.call("exchange.declare", exchange="x", internal=is_internal)
    (file := tmp_path / "cluster.yaml").write_text(f"exchanges: {{x: {{kind: direct, internal: {not is_internal}}}}}")
    status, printed = await typed(f"definitions apply {file}")
    assert status != 0
    assert f"internal cannot change from {str(is_internal).lower()}" in printed


async def test_redeclaring_a_cli_created_exchange_as_internal_fails_with_406(channel: Channel, typed: Typed) -> None:
    await typed("exchanges create x --kind direct")
    assert (await channel.ask("exchange.declare", exchange="x", internal=True))["reply_code"] == 406


async def test_definitions_apply_succeeds_if_an_exchange_is_its_own_alternate_exchange(
    channel: Channel, typed: Typed, tmp_path: Path
) -> None:
    await channel.call("exchange.declare", exchange="x", arguments={"alternate-exchange": "x"})
    (file := tmp_path / "cluster.yaml").write_text("queues: {new: {}}")
    status, printed = await typed(f"definitions apply {file}")
    assert status == 0, printed


async def test_apply_with_delete_keeps_exclusive_queues_and_auto_delete_exchanges(
    api: Api, channel: Channel, typed: Typed, tmp_path: Path
) -> None:
    await channel.call("queue.declare", queue="own", exclusive=True)
    await channel.call("exchange.declare", exchange="brief", auto_delete=True)
    await channel.call("exchange.bind", source="amq.direct", destination="brief")
    for exchange, queue in (("brief", "q"), ("amq.direct", "q"), ("amq.direct", "own")):
        await channel.call("queue.bind", exchange=exchange, queue=queue, routing_key="k")
    exported = yaml.safe_load((await typed("definitions export"))[1].partition("sybline: warning: ")[0])
    assert [*exported["queues"]] == ["q"]
    assert exported["exchanges"].pop("brief")["auto_delete"], "a lasting queue is bound to it"
    exported["exchanges"]["amq.direct"]["bindings"].remove({"exchange": "brief"})  # as earlier releases wrote the file
    assert exported["exchanges"] == {"amq.direct": {"kind": "direct", "bindings": [{"routing_key": "k", "queue": "q"}]}}

    file = tmp_path / "cluster.yaml"
    for more in ({}, {"brief": {"kind": "topic"}}):
        file.write_text(yaml.safe_dump({"queues": exported["queues"], "exchanges": exported["exchanges"] | more}))
        status, printed = await typed(f"definitions apply {file} --delete --yes")
        assert (status, "exchange brief is left alone" in printed) == (0, bool(more)), printed
    assert [each["bindings"] for each in (await as_json(typed, "exchanges list"))["exchanges"]] == [3, 1]
    assert api.log.machine.queue("own") is not None


async def test_metrics_count_connections_channels_unroutable_messages_and_errors(amqp: Amqp, channel: Channel) -> None:
    metrics = Metrics()
    assert b"sybline_amqp_" not in metrics.render()
    metrics.watch_amqp(amqp.server.count)
    channel.publish("nowhere", mandatory=True)
    assert (await channel.receive()).name == "basic.return"
    failing = await channel.client.channel()
    await failing.ask("queue.declare", queue="missing", passive=True)
    await channel.client.channel()
    assert [line for line in metrics.render().decode().splitlines() if line.startswith("sybline_amqp_")] == [
        "sybline_amqp_connections 1",
        "sybline_amqp_paused_connections 0",
        "sybline_amqp_channels 2",
        "sybline_amqp_unroutable_messages_total 1",
        'sybline_amqp_errors_total{code="404"} 1',
    ]
