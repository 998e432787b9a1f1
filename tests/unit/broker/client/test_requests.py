"""Request and reply: correlation, errors, and the lifecycle of the reply queue."""

import asyncio
import threading
from collections.abc import AsyncIterator

import pytest

import sybline
import sybline.testing
from sybline import limits
from sybline.state_machine.commands import CreateRole, DeleteQueue, Permission
from tests.support.api_server import Api
from tests.support.python_client import WAIT_S, connect
from tests.support.waiting import wait_for


@pytest.fixture
async def service(broker: sybline.Broker) -> AsyncIterator[sybline.Consumer]:
    async with broker.consume("q", prefetch=100) as consumer:
        yield consumer


def reply_queues(api: Api) -> list[str]:
    return [each.name for each in api.log.machine.queue_stats() if each.name.startswith(limits.REPLY_QUEUE_PREFIX)]


async def echo(service: sybline.Consumer) -> sybline.Message:
    async with await anext(service) as message:
        await message.reply(message.body, {"by": "echo"})
    return message


async def test_concurrent_requests_share_a_queue_and_get_their_own_replies(
    api: Api, broker: sybline.Broker, service: sybline.Consumer
) -> None:
    bodies = [b"x" * size for size in range(20)]
    async with connect(api) as client:
        asking = asyncio.gather(*(client.request("q", body, {"from": "test"}) for body in bodies))
        for message in reversed([await anext(service) for _ in bodies]):
            assert message.headers["from"] == "test"
            await message.reply(message.body, {"by": "echo"})
            await message.reply(b"second")
        assert [(reply.body, reply.headers["by"]) for reply in await asking] == [(body, "echo") for body in bodies]
        assert len(reply_queues(api)) == 1
    assert reply_queues(api) == []
    await message.reply(b"to a queue that is gone")


async def test_a_request_times_out_and_expires_and_a_late_reply_is_dropped(api: Api, broker: sybline.Broker) -> None:
    async with broker.consume("q") as service:
        first, _ = await asyncio.gather(broker.request("q", b"creates the queue"), echo(service))
        asking = asyncio.create_task(broker.request("q", b"slow", timeout=0.2))
        late = await anext(service)
        with pytest.raises(TimeoutError, match=r"no reply to the request to 'q' came within 0\.2 s") as raised:
            await asking
        assert isinstance(raised.value, sybline.RequestTimeoutError)
        assert (raised.value.outcome_unknown, raised.value.retryable) == (True, False)
        await late.reply(b"late")
        reply, _ = await asyncio.gather(broker.request("q", b"next"), echo(service))
        assert (first.body, reply.body) == (b"creates the queue", b"next")
    assert (await broker.queue_info("q")).ready == 1
    api.log.advance(0.2)
    assert (await broker.queue_info("q")).ready == 0


async def test_a_reply_has_the_timeout_of_its_request_as_its_ttl(
    api: Api, broker: sybline.Broker, service: sybline.Consumer
) -> None:
    await broker.create_queue("replies")
    await broker.publish("q", b"x", {"reply-to": "replies", "reply-ttl-ms": "5000"})
    await echo(service)
    for seconds, ready in ((4, 1), (2, 0)):
        api.log.advance(seconds)
        assert (await broker.queue_info("replies")).ready == ready


async def test_deleted_reply_queue_is_recreated(api: Api, broker: sybline.Broker, service: sybline.Consumer) -> None:
    asking = asyncio.create_task(broker.request("q", b"1"))
    message, [name] = await anext(service), reply_queues(api)
    api.log.apply(DeleteQueue(api.admin, name))
    await wait_for(lambda: reply_queues(api) == [name], what="it exists again for the waiting request")
    await message.reply(b"one")
    assert (await asking).body == b"one"
    api.log.apply(DeleteQueue(api.admin, name))
    await wait_for(lambda: broker._resources.requester._queue.is_over, what="the client notices")
    assert reply_queues(api) == []
    reply, _ = await asyncio.gather(broker.request("q", b"2"), echo(service))
    assert reply.body == b"2"


async def test_users_need_no_permission_for_reply_queues(api: Api, broker: sybline.Broker) -> None:
    for user, actions in (("asks", ["SubmitBatchedMessages"]), ("serves", ["GetMessages", "Ack", "BatchAck"])):
        api.log.apply(CreateRole(api.admin, user, "{}", tuple(Permission(action, ("q",), ()) for action in actions)))
        await api.add_user(user, user)
    client, server = (sybline.connect(api.address, username=user, password=user) for user in ("asks", "serves"))
    async with server, server.consume("q") as service:
        async with client:
            reply, request = await asyncio.gather(client.request("q", b"x"), echo(service))
        assert (reply.body, reply_queues(api)) == (b"x", [])
        await request.reply(b"to a queue that is gone")


async def test_closing_the_client_fails_requests_that_await_a_reply(api: Api, service: sybline.Consumer) -> None:
    async with connect(api) as client:
        asking = asyncio.create_task(client.request("q", b"x"))
        await anext(service)
    with pytest.raises(sybline.ClosedError) as raised:
        await asking
    assert raised.value.outcome_unknown
    assert reply_queues(api) == []
    with pytest.raises(sybline.ClosedError):
        await client.request("q", b"x")


async def test_invalid_request_or_reply_fails_immediately(broker: sybline.Broker, service: sybline.Consumer) -> None:
    with pytest.raises(sybline.PublishError, match="nowhere"):
        await broker.request("nowhere", b"x")
    with pytest.raises(ValueError, match="'reply-to' is reserved"):
        await broker.request("q", b"x", {"reply-to": "elsewhere"})
    for headers, text in (({}, "not a request"), ({"reply-to": "q", "reply-ttl-ms": "-1"}, "reply-ttl-ms")):
        await broker.publish("q", b"x", headers)
        with pytest.raises(ValueError, match=text):
            await (await anext(service)).reply(b"x")


def test_request_and_reply_work_without_asyncio() -> None:
    with sybline.testing.broker(timeout=WAIT_S).blocking() as broker:
        broker.create_queue("q")
        service = broker.consume("q")
        serving = threading.Thread(target=service.run, args=(lambda message: message.reply(message.body * 2),))
        serving.start()
        try:
            assert broker.request("q", b"ab").body == b"abab"
        finally:
            service.stop()
            serving.join()
        with pytest.raises(sybline.RequestTimeoutError):
            broker.request("q", b"x", timeout=0.05)
