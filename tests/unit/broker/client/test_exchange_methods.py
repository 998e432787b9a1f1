"""The methods of both brokers for exchanges and bindings."""

import asyncio

import pytest

import sybline
import sybline.testing
from sybline import Binding, BrokerError, ExchangeInfo
from tests.support.api_server import Api
from tests.support.cluster import ADMIN, ADMIN_PASSWORD


async def test_blocking_client_creates_lists_and_deletes_exchanges_and_bindings(api: Api) -> None:
    def manage() -> None:
        with sybline.connect(api.address, username=ADMIN, password=ADMIN_PASSWORD).blocking() as broker:
            broker.create_queue("q")
            broker.create_exchange("events", "topic", alternate="rest")
            broker.create_exchange("rest", "fanout")
            broker.bind("q", exchange="rest")
            broker.bind_exchange("rest", "a.#", exchange="events")
            assert broker.exchange_info("events") == ExchangeInfo("events", "topic", "rest", bindings=1)
            assert broker.bindings() == [Binding("events", "a.#", "", "rest"), Binding("rest", "", "q")]
            assert broker.bindings(queue="q") == broker.bindings(exchange="rest") == [Binding("rest", "", "q")]
            broker.unbind("q", exchange="rest")
            broker.unbind_exchange("rest", "a.#", exchange="events")
            assert broker.bindings() == []
            broker.delete_exchange("rest")

    await asyncio.to_thread(manage)
    assert api.log.machine.vhost(0).exchange_names() == ["events"]


async def test_exchange_errors_carry_a_reason_code() -> None:
    async with sybline.testing.broker() as broker:
        with pytest.raises(
            ValueError, match="kind must be one of direct, fanout, topic, headers, consistent_hash, not 'random'"
        ):
            await broker.create_exchange("x", "random")  # type: ignore[arg-type]  # the invalid kind is the point
        await broker.create_exchange("x", "topic")
        with pytest.raises(BrokerError, match="exists with kind 'topic'") as exists:
            await broker.create_exchange("x", "direct")
        with pytest.raises(BrokerError) as missing:
            await broker.exchange_info("y")
    assert (exists.value.reason, missing.value.reason) == ("EXCHANGE_EXISTS", "EXCHANGE_NOT_FOUND")
