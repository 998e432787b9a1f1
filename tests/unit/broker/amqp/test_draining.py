"""A stopping member lets the jobs of its AMQP workers finish (C-6). `test_amqp_drain.py` has several members."""

from collections.abc import AsyncIterator
from contextlib import closing

import pytest

from sybline.util.operating_system import IS_LINUX
from tests.support.amqp import Amqp, AmqpClient, Channel
from tests.support.drain import Drain
from tests.support.needs import missing
from tests.support.python_client import total
from tests.support.waiting import HANG_S, wait_for


@pytest.fixture
async def drain(amqp: Amqp, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Drain]:
    with closing(Drain(amqp, monkeypatch)) as made:
        yield made


async def consume(channel: Channel, queue: str, **options: object) -> Channel:
    await channel.call("queue.declare", queue=queue, **(options or {"durable": True}))
    await channel.call("basic.consume", queue=queue)
    return channel


async def start_job(amqp: Amqp, **options: object) -> Channel:
    channel = await consume(await amqp.channel(), "jobs", **options)
    channel.publish("jobs", b"first")
    assert (await channel.receive()).name == "basic.deliver"
    return channel


async def is_served(client: AmqpClient) -> bool:
    return (await Channel(client, 99).ask("channel.open")).name == "channel.openok"


@pytest.mark.parametrize("options", [{"durable": True}, {"auto_delete": True}, {"arguments": {"x-expires": 600_000}}])
async def test_busy_worker_gets_no_new_job_and_keeps_all_its_connections_until_its_last_ack(
    amqp: Amqp, drain: Drain, options: dict[str, object]
) -> None:
    busy, events = await start_job(amqp, **options), await amqp.connect()
    await drain.start()
    await busy.call("basic.consume", queue="jobs")
    busy.publish("jobs", b"second")
    await drain.pass_time(10)
    assert (await busy.call("queue.declare", queue="jobs", passive=True))["message_count"] == 1
    assert not busy.inbox
    assert await is_served(events)
    assert amqp.server.count().paused == 2
    busy.send("basic.ack", delivery_tag=1)
    await drain.expect_end(busy.client, events)


async def test_idle_worker_of_another_host_or_user_does_not_wait(amqp: Amqp, drain: Drain) -> None:
    if not IS_LINUX:
        missing("a second loopback address")
    await amqp.api.add_user("other", "ROOT")
    busy, idle = await start_job(amqp), [await amqp.connect(host="127.0.0.2"), await amqp.connect("other")]
    await drain.start()
    assert [(await each.wait_for_end())["reply_code"] for each in idle] == [320, 320]
    assert await is_served(busy.client)


async def test_idle_consumer_beside_a_busy_one_is_closed_only_once_messages_wait_for_it(
    amqp: Amqp, drain: Drain
) -> None:
    busy, idle = await start_job(amqp), await consume(await amqp.channel(), "mail")
    await drain.start()
    await drain.pass_time(10)
    assert await is_served(idle.client)
    busy.publish("mail", b"waits")
    await wait_for(lambda: total(amqp.api, "mail"), what="the message is stored")
    await drain.pass_time(2)
    assert (await idle.client.wait_for_end())["reply_code"] == 320
    assert not idle.inbox
    assert await is_served(busy.client)


@pytest.mark.parametrize("is_same_connection", [True, False])
async def test_job_gets_its_replies_from_a_temporary_queue(amqp: Amqp, drain: Drain, is_same_connection: bool) -> None:
    busy = await start_job(amqp)
    replies = await (busy.client.channel() if is_same_connection else amqp.channel())
    await consume(replies, "replies", exclusive=True)
    await drain.start()
    for tag in (1, 2):
        busy.publish("replies", b"reply")
        assert (await replies.receive()).body == b"reply"
        replies.send("basic.ack", delivery_tag=tag)
    busy.send("basic.ack", delivery_tag=1)
    await drain.expect_end(busy.client, replies.client)
    assert total(amqp.api, "jobs") == 0


async def test_job_gets_its_own_request_and_the_reply_from_durable_queues(amqp: Amqp, drain: Drain) -> None:
    busy = await consume(await consume(await start_job(amqp), "prices"), "replies")
    await drain.start()
    busy.publish("prices", b"request", reply_to="replies")
    assert (await busy.receive()).body == b"request"
    busy.publish("replies", b"reply")
    assert (await busy.receive()).body == b"reply"
    busy.send("basic.ack", delivery_tag=3, multiple=True)
    await drain.expect_end(busy.client)


async def test_request_of_a_caller_without_a_job_starts_no_job(amqp: Amqp, drain: Drain) -> None:
    busy, caller = await start_job(amqp), await consume(await amqp.channel(), "results", exclusive=True)
    await drain.start()
    caller.publish("jobs", b"second", reply_to="results")
    await wait_for(lambda: total(amqp.api, "jobs") == 2, what="the request is stored")
    await drain.pass_time(1)
    busy.send("basic.ack", delivery_tag=1)
    await drain.expect_end(busy.client, caller.client)
    assert not busy.inbox


async def test_get_is_served_while_its_client_holds_a_message_and_is_never_falsely_empty(
    amqp: Amqp, drain: Drain
) -> None:
    batch = await amqp.channel()
    await batch.call("queue.declare", queue="jobs", durable=True)
    for body in (b"1", b"2", b"3"):
        batch.publish("jobs", body)
    assert (await batch.call("basic.get", queue="jobs")).body == b"1"
    await drain.start()
    assert (await batch.call("basic.get", queue="jobs")).body == b"2"
    batch.send("basic.ack", delivery_tag=2, multiple=True)
    assert (await batch.ask("basic.get", queue="jobs"))["reply_code"] == 320
    await drain.task
    assert total(amqp.api, "jobs") == 1


async def test_get_beside_a_busy_connection_is_empty_only_if_the_queue_is(amqp: Amqp, drain: Drain) -> None:
    busy, poller = await start_job(amqp), await amqp.channel()
    await drain.start()
    assert (await poller.ask("basic.get", queue="jobs")).name == "basic.getempty"
    poller.publish("jobs", b"second")
    poller.send("basic.get", queue="jobs")
    await wait_for(lambda: amqp.connection_of(poller.client).channels[1].consumers.is_get_waiting, what="the get waits")
    await drain.pass_time(2)
    assert (await poller.receive())["reply_code"] == 320
    assert await is_served(busy.client)


async def test_drain_timeout_names_the_busy_worker_and_keeps_its_message(amqp: Amqp) -> None:
    await start_job(amqp)
    await amqp.server.wait_for_acks(0.01)
    assert total(amqp.api, "jobs") == 1
    assert [each["first"] for each in amqp.logs if each["event"] == "amqp_drain_timed_out"] == [["sybline@127.0.0.1"]]


async def test_expiring_queue_delivers_once_a_request_names_it_for_replies(amqp: Amqp, drain: Drain) -> None:
    busy, replies = (
        await start_job(amqp),
        await consume(await amqp.channel(), "replies", arguments={"x-expires": 600_000}),
    )
    await drain.start()
    busy.publish("elsewhere", b"request", reply_to="replies")
    busy.publish("replies", b"reply")
    assert (await replies.receive()).body == b"reply"


@pytest.mark.parametrize("options", [{"auto_delete": True}, {"arguments": {"x-expires": 600_000}}])
async def test_shared_temporary_queue_behind_a_fanout_starts_no_job(
    amqp: Amqp, drain: Drain, options: dict[str, object]
) -> None:
    busy = await consume(await start_job(amqp), "shared", **options)
    await consume(await amqp.channel(), "shared", **options)
    await busy.call("queue.bind", queue="shared", exchange="amq.fanout")
    await drain.start()
    busy.publish("", b"subtask", exchange="amq.fanout", reply_to="unused")
    await wait_for(lambda: total(amqp.api, "shared"), what="the message is stored")
    await drain.pass_time(1)
    assert (await busy.call("queue.declare", queue="shared", passive=True))["message_count"] == 1


async def start_jobs(amqp: Amqp, *users: str) -> list[Channel]:
    """Start a worker for each user, with a job from the queue of its name."""
    workers = []
    for user in users:
        await amqp.api.add_user(user, "ROOT")
        workers.append(channel := await consume(await (await amqp.connect(user)).channel(), user))
        channel.publish(user, b"first")
        await channel.receive()
    return workers


async def test_worker_gets_jobs_until_the_one_before_it_has_had_time_to_reconnect(amqp: Amqp, drain: Drain) -> None:
    first, second = await start_jobs(amqp, "ann", "bob")
    await drain.start(turns=2)
    assert amqp.server.count().paused == 1
    first.send("basic.ack", delivery_tag=1)
    assert (await first.client.wait_for_end())["reply_code"] == 320
    await drain.pass_time(1)
    second.publish("bob", b"second")
    assert (await second.receive()).body == b"second"
    await drain.pass_time(5)
    assert amqp.server.count().paused == 1
    second.send("basic.ack", delivery_tag=2, multiple=True)
    await drain.expect_end(second.client)


async def test_each_turn_has_its_share_of_the_busy_workers_and_of_the_time(amqp: Amqp, drain: Drain) -> None:
    await start_jobs(amqp, "ann", "bob", "cy", "di", "ed")
    await drain.start(turns=3)
    paused = []
    for seconds in (HANG_S / 3 - 1, 1.5, HANG_S / 3):
        await drain.pass_time(seconds)
        paused.append(amqp.server.count().paused)
    assert paused == [2, 4, 5]
