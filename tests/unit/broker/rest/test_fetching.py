"""A message is leased only to a caller that can receive it."""

import asyncio
import base64
import json
from typing import Any

import pytest
from starlette.requests import Request

from sybline.rest.calls import HttpCall
from sybline.service.errors import CallError
from sybline.state_machine.commands import LeaseMessages, Nack
from sybline.v1 import mq_pb2
from tests.support.connections import dialled
from tests.support.waiting import wait_for
from tests.unit.broker.rest.rest_site import Site


def generic_long_poll(site: Site, queue: str) -> bytes:
    return long_poll_of(site, "Messages/GetMessages", {"queueName": queue, "amount": 1})


def messaging_long_poll(site: Site, queue: str) -> bytes:
    return long_poll_of(site, "Messaging/FetchMessages", {"queue": queue})


def long_poll_of(site: Site, method: str, fields: object) -> bytes:
    body = json.dumps(fields)
    headers = f"host: x\r\nsyb-wait-ms: 20000\r\nauthorization: {site.headers['Authorization']}"
    return f"POST /api/v1/{method} HTTP/1.1\r\n{headers}\r\ncontent-length: {len(body)}\r\n\r\n{body}".encode()


async def wait_until_requeued(site: Site) -> None:
    proposed = site.api.log.proposed
    await wait_for(lambda: any(isinstance(each, Nack) and each.undelivered for each in proposed), what="a requeue")
    assert await site.counts("orders") == (1, 0)


@pytest.mark.slow
@pytest.mark.parametrize("build", [Site.long_poll, generic_long_poll, messaging_long_poll])
async def test_a_long_poll_ends_when_its_caller_hangs_up(site: Site, build: Any) -> None:
    await site.create_queue("orders")
    async with dialled(site.port) as (_, writer):
        writer.write(build(site, "orders"))
        await wait_for(lambda: site.waiting_fetches, what="the fetch waits")
    await wait_for(lambda: any(code == "CANCELLED" for _, code in site.api.metrics.handled), what="its end")
    await site.publish("orders", "x")
    assert await site.counts("orders") == (1, 0)


async def test_a_message_that_is_being_leased_when_its_caller_hangs_up_is_requeued(site: Site) -> None:
    await site.create_queue("orders")
    await site.publish("orders", "x")
    site.api.log.released.clear()
    async with dialled(site.port) as (_, writer):
        writer.write(site.long_poll("orders"))
        await wait_for(lambda: isinstance(site.api.log.proposed[-1], LeaseMessages), what="the lease is proposed")
    await wait_for(lambda: not site.connections, what="the member has noticed")
    site.api.log.released.set()
    await wait_until_requeued(site)


async def test_message_is_requeued_if_the_client_disconnects_just_before_the_response(site: Site) -> None:
    await site.create_queue("orders")
    await site.publish("orders", "x")
    has_left = asyncio.Event()

    async def receive() -> dict[str, str]:
        await has_left.wait()
        return {"type": "http.disconnect"}

    async def answer_and_leave(path: str, context: Any) -> bytes | CallError:
        response = await site.api.server.dispatch(path, context)
        has_left.set()
        return response

    request = Request(
        {"type": "http", "headers": [(b"authorization", site.headers["Authorization"].encode())]}, receive
    )
    call = HttpCall(request, mq_pb2.RequestMessageData(queueName="orders", amount=1).SerializeToString())
    with pytest.raises(CallError, match="CANCELLED"):
        await call.execute(answer_and_leave, "/MQ.MQEndpoints/GetMessages")
    await wait_until_requeued(site)


async def test_disconnect_during_upload_is_not_an_internal_error(site: Site) -> None:
    async with dialled(site.port) as (_, writer):
        writer.write(generic_long_poll(site, "orders")[:-5])
    await wait_for(lambda: any(path.endswith("GetMessages") for path, _ in site.api.metrics.handled), what="its end")
    assert site.api.metrics.panics == 0


async def test_head_request_leases_no_message(site: Site) -> None:
    await site.create_queue("orders")
    await site.publish("orders", "x")
    for path in ("/queue/fetch", "/queue/fetch/"):
        response = await site.ask("HEAD", f"{path}?queue=orders")
        assert (response.status, response.headers["allow"]) == (405, "GET")
    assert await site.counts("orders") == (1, 0)
    assert (await site.ask("HEAD", "/info/queues")).status == 200


@pytest.mark.slow
async def test_large_response_counts_toward_the_send_memory_limit_until_the_client_has_read_it(site: Site) -> None:
    await site.create_queue("orders")
    await site.publish("orders", "x" * 5_000_000)  # more than the sockets buffer
    sending = site.api.api_context.in_flight.sending
    async with dialled(site.port) as (reader, writer):
        writer.write(site.long_poll("orders"))
        await reader.readuntil(b'"data":"')
        assert await site.counts("orders") == (0, 1)
        assert sending._held
        assert base64.b64decode(await reader.readexactly(6_666_668)) == b"x" * 5_000_000
        assert await reader.readexactly(3) == b'"}]'
        await wait_for(lambda: not sending._held, what="the memory is released")
