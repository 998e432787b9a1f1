"""The Python client with virtual hosts, header routing and consumer priorities."""

import asyncio
from typing import Any
from urllib.parse import quote

import pytest

import sybline
import sybline.testing
from sybline.client.connections.access import Access
from sybline.client.connections.http2 import Http2Channel
from sybline.state_machine.commands import Policy, PutPolicy, PutVhost, VhostSettings
from sybline.v1 import accounts_pb2
from tests.support.api_server import Api
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.python_client import WAIT_S
from tests.support.waiting import wait_for

VHOST = "shop/ä 1"


@pytest.fixture(autouse=True)
def _vhost(api: Api) -> None:
    api.log.apply(PutVhost(api.admin, VHOST, VhostSettings()))


def connect(api: Api, vhost: str = VHOST, channel: Any = None) -> sybline.Broker:
    access = Access((api.address,), ADMIN, ADMIN_PASSWORD, vhost=vhost)
    return sybline.Broker(access, timeout=WAIT_S, open_channel=channel)


@pytest.mark.parametrize("channel", [None, Http2Channel], ids=["grpc", "http2"])
async def test_unary_and_streaming_rpcs_use_the_clients_virtual_host(
    api: Api, broker: sybline.Broker, channel: Any
) -> None:
    await broker.publish("q", b"default")
    async with connect(api, channel=channel) as tenant:
        await tenant.create_queue("q")
        await tenant.publish("q", b"streamed")
        await tenant.publish("q", b"unary", idempotency_key="1")
        async with tenant.consume("q") as messages:
            assert [(await messages.receive()).body for _ in range(2)] == [b"streamed", b"unary"]
    assert (await broker.queue_info("q")).ready == 1


async def test_blocking_client_takes_its_virtual_host_from_the_url_path(api: Api, broker: sybline.Broker) -> None:
    def program() -> int:
        url = f"sybline://{ADMIN}:{quote(ADMIN_PASSWORD)}@{api.address}/{quote(VHOST, safe='')}"
        with sybline.connect(url).blocking() as tenant:
            tenant.create_queue("q")
            tenant.publish("q", b"")
            return tenant.queue_info("q").ready

    assert await asyncio.to_thread(program) == 1
    assert (await broker.queue_info("q")).ready == 0


async def test_an_unknown_virtual_host_fails_the_connect_and_leaves_no_session(api: Api) -> None:
    sessions = api.log.machine.session_count()
    with pytest.raises(sybline.BrokerError, match="nowhere") as error:
        await connect(api, "nowhere")
    assert (error.value.reason, error.value.retryable) == ("VHOST_NOT_FOUND", False)
    assert api.log.machine.session_count() == sessions


def test_overlong_virtual_host_name_is_rejected_before_any_call() -> None:
    with pytest.raises(ValueError, match="at most 255 bytes, not 256"):
        sybline.connect("broker", password="x", vhost="ä" * 128)


async def test_in_memory_broker_uses_the_given_virtual_host() -> None:
    async with sybline.testing.broker(vhost=VHOST) as tenant:
        me = await tenant._call("Accounts.WhoAmI", accounts_pb2.WhoAmIRequest(), None)
    assert me.vhost == VHOST


async def test_queue_info_separates_declared_options_from_effective_options(api: Api, broker: sybline.Broker) -> None:
    policy = Policy(name="short", pattern="^q$", apply_to="queues", priority=0, definition='{"max-length": 5}')
    api.log.apply(PutPolicy(api.admin, policy))
    api.log.advance(1)
    info = await broker.queue_info("q")
    assert (info.policy, info.max_messages, info.effective_options.max_messages) == ("short", 5, 5)
    assert info.options.max_messages == 100_000


async def test_bindings_to_a_headers_exchange_differ_by_their_arguments(broker: sybline.Broker) -> None:
    await broker.create_exchange("reports", "headers")
    pdf, csv = {"format": "pdf"}, {"format": "csv"}
    for arguments in (pdf, csv):
        await broker.bind("q", exchange="reports", arguments=arguments)
    await broker.unbind("q", exchange="reports", arguments=csv)
    assert await broker.bindings() == [sybline.Binding("reports", "", "q", arguments=pdf)]
    await broker.publish("", b"", pdf, exchange="reports")
    with pytest.raises(sybline.PublishError):
        await broker.publish("", b"", csv, exchange="reports")
    await broker.unbind("q", exchange="reports")
    assert await broker.bindings() == []


async def test_invalid_binding_arguments_are_reported(broker: sybline.Broker) -> None:
    with pytest.raises(ValueError, match="default exchange cannot have arguments"):
        await broker.bind("q", "key", arguments={"format": "pdf"})
    with pytest.raises(TypeError, match="must be JSON-serializable"):
        await broker.bind("q", exchange="amq.headers", arguments={"format": b"pdf"})


async def test_a_consistent_hash_exchange_can_hash_a_header(broker: sybline.Broker) -> None:
    await broker.create_queue("other")
    await broker.create_exchange("shards", "consistent_hash", hash_header="customer")
    for queue in ("q", "other"):
        await broker.bind(queue, "1", exchange="shards")
    await asyncio.gather(*(broker.publish(f"key {n}", b"", {"customer": "7"}, exchange="shards") for n in range(30)))
    assert sorted([(await broker.queue_info(queue)).ready for queue in ("q", "other")]) == [0, 30]
    assert (await broker.exchange_info("shards")).hash_header == "customer"


async def test_higher_priority_consumer_gets_messages_until_its_prefetch_is_full(
    api: Api, broker: sybline.Broker
) -> None:
    async with broker.consume("q", prefetch=5) as low, broker.consume("q", prefetch=2, priority=1) as high:
        assert [await each.receive(timeout=0.01) for each in (low, high)] == [None, None]
        await wait_for(lambda: api.waiting("q") == 2, what="both consumers")
        for consumer, body in ((high, b"1"), (high, b"2"), (low, b"3")):
            await broker.publish("q", body)
            assert (await consumer.receive()).body == body
    with pytest.raises(ValueError, match="priority must be a whole number"):
        broker.consume("q", priority=1 << 31)
