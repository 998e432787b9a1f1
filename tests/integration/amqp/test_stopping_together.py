"""Members that stop together keep a majority for the jobs that have moved between them (C-6)."""

import asyncio
import signal
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from sybline.util.operating_system import IS_LINUX
from tests.support.amqp import AmqpClient, Channel
from tests.support.cluster import Cluster
from tests.support.needs import missing
from tests.support.waiting import wait_until

pytestmark = pytest.mark.integration
EXIT_S = 3  # A member that waits for nothing has exited by then.


async def test_member_whose_jobs_have_moved_stays_for_those_at_another_stopping_member(tmp_path: Path) -> None:
    async def connect(member: int, host: str = "127.0.0.1", **options: object) -> Channel:
        streams = await asyncio.open_connection("127.0.0.1", members[member].amqp_port, local_addr=(host, 0))
        stack.push_async_callback((client := AmqpClient(*streams)).drop)
        await client.log_in(**options)
        return await client.channel()

    async def resume(member: int, number: int) -> Channel:
        channel = await connect(member, properties={"sybline.resume": {"worker": "0" * 16, "connection": number}})
        arguments = {"connections": list(range(number))}
        await channel.call("queue.declare", queue="amq.sybline.resume", passive=True, arguments=arguments)
        return channel

    async def start_job(channel: Channel, queue: str) -> Channel:
        await channel.call("queue.declare", queue=queue, durable=True)
        await channel.call("basic.consume", queue=queue)
        channel.publish(queue, b"job")
        await channel.receive()
        return channel

    async def is_paused() -> bool:
        return bool((await members.metrics(2)).get("sybline_amqp_paused_connections"))

    if not IS_LINUX:
        missing("several loopback addresses")
    async with AsyncExitStack() as stack:
        members = stack.enter_context(Cluster(tmp_path, amqp=True, settings={"SYBLINE_AMQP__DRAIN_S": "300"}))
        await members.start_and_wait()
        plain = await start_job(await connect(2, "127.0.1.1"), "plain")
        moving = await start_job(await resume(3, 0), "moving")
        members[2].signal(signal.SIGTERM)
        await wait_until(is_paused, what="the drain of member 2", poll_s=0.2)
        members[3].signal(signal.SIGTERM)
        assert (await moving.client.wait_for_end())["reply_code"] == 320
        await resume(1, 1)
        await asyncio.sleep(EXIT_S)
        assert members[3].is_running
        plain.send("basic.ack", delivery_tag=1)
        assert [await asyncio.to_thread(members[each].wait_stopped) for each in (2, 3)] == [0, 0]
