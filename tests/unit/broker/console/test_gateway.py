"""The console's failover between members."""

import asyncio
import socket
from typing import Any

import grpc
import pytest

from sybline.client.connections.access import Access
from sybline.client.connections.connection import Connection
from sybline.console.gateway import Gateway
from sybline.v1 import accounts_pb2, mq_pb2
from sybline.v1.queues_pb2 import PurgeMatchingRequest
from tests.support.api_server import serving_api
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.ports import free_port
from tests.support.python_client import total


@pytest.mark.slow
async def test_gateway_fails_over_from_a_hanging_member() -> None:
    with socket.create_server(("127.0.0.1", 0)) as hanging:  # it never accepts a connection
        host, port = hanging.getsockname()
        async with serving_api() as api:
            direct = Gateway(Access((api.address,), "", ""))
            token = await direct.log_in(ADMIN, ADMIN_PASSWORD)
            await direct.close()
            gateway = Gateway(Access((f"{host}:{port}", api.address), "", ""))
            request = accounts_pb2.WhoAmIRequest()
            with pytest.raises(grpc.aio.AioRpcError):
                await gateway.call(token, "Accounts.WhoAmI", request, within_s=0.5)
            assert (await gateway.call(token, "Accounts.WhoAmI", request)).username == ADMIN
            await gateway.close()


async def test_concurrent_calls_find_the_one_member_that_is_up() -> None:
    async with serving_api() as api:
        gateway = Gateway(Access((f"127.0.0.1:{free_port()}", f"127.0.0.1:{free_port()}", api.address), "", ""))
        tokens = await asyncio.gather(*(gateway.log_in(ADMIN, ADMIN_PASSWORD) for _ in range(3)))
        assert len(set(tokens)) == 3
        await gateway.close()


async def test_a_publish_to_a_full_queue_is_not_retried() -> None:
    async with serving_api() as api, api.client() as client:
        await client.create_queue("orders", size=1)
        await client.publish("orders", b"x")
        gateway = Gateway(Access((api.address, api.address), "", ""))
        token = await gateway.log_in(ADMIN, ADMIN_PASSWORD)
        with pytest.raises(grpc.aio.AioRpcError, match="RESOURCE_EXHAUSTED"):
            await gateway.call(token, "SubmitMessage", mq_pb2.MessageInfo(routingKey="orders", data=b"x"))
        assert api.metrics.started["/MQ.MQEndpoints/SubmitMessage"] == 2
        await gateway.close()


async def test_a_message_is_stored_once_even_if_the_first_response_is_lost(monkeypatch: pytest.MonkeyPatch) -> None:
    ask = Connection.ask
    lost: list[Any] = []

    async def lose_first(self: Connection, *asked: Any, **how: Any) -> Any:
        answer = await ask(self, *asked, **how)
        if not lost:
            lost.append(answer)
            raise grpc.aio.AioRpcError(grpc.StatusCode.UNAVAILABLE, grpc.aio.Metadata(), grpc.aio.Metadata())
        return answer

    async with serving_api() as api, api.client() as client:
        await client.create_queue("orders")
        gateway = Gateway(Access((api.address, api.address), "", ""))
        token = await gateway.log_in(ADMIN, ADMIN_PASSWORD)
        monkeypatch.setattr(Connection, "ask", lose_first)
        await gateway.call(token, "SubmitMessage", mq_pb2.MessageInfo(routingKey="orders", data=b"x"))
        assert lost
        assert api.log.machine.ready_messages("orders") == 1
        await gateway.close()


async def test_purge_whose_response_is_lost_stays_within_its_count(monkeypatch: pytest.MonkeyPatch) -> None:
    ask = Connection.ask

    async def lose(self: Connection, *asked: Any, **how: Any) -> Any:
        await ask(self, *asked, **how)
        raise grpc.aio.AioRpcError(grpc.StatusCode.UNAVAILABLE, grpc.aio.Metadata(), grpc.aio.Metadata())

    async with serving_api() as api, api.client() as client:
        await client.create_queue("orders")
        for _ in range(2):
            await client.publish("orders", b"x")
        gateway = Gateway(Access((api.address, api.address), "", ""))
        token = await gateway.log_in(ADMIN, ADMIN_PASSWORD)
        monkeypatch.setattr(Connection, "ask", lose)
        with pytest.raises(grpc.aio.AioRpcError):
            await gateway.call(token, "Queues.PurgeMatching", PurgeMatchingRequest(name="orders", all=True, count=1))
        assert total(api, "orders") == 1
        await gateway.close()
