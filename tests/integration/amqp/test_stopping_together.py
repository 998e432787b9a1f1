"""Stopping members keep a majority for the jobs that have moved between them, and for no longer (C-6)."""

import asyncio
import signal
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from tests.support.amqp import AmqpClient, Channel
from tests.support.cluster import Cluster
from tests.support.waiting import wait_until

pytestmark = pytest.mark.integration
EXIT_S = 2  # A member that waits for nothing has exited by then.


class Scene:
    """Three members, and one worker that resumes."""

    def __init__(self, members: Cluster, stack: AsyncExitStack) -> None:
        self.members, self._stack, self._connections = members, stack, 0

    async def connect(self, member: int) -> Channel:
        client = AmqpClient(*await asyncio.open_connection("127.0.0.1", self.members[member].amqp_port))
        self._stack.push_async_callback(client.drop)
        await client.log_in(properties={"sybline.resume": {"worker": "0" * 16, "connection": self._connections}})
        channel = await client.channel()
        arguments = {"connections": list(range(self._connections))}
        self._connections += 1
        await channel.call("queue.declare", queue="amq.sybline.resume", passive=True, arguments=arguments)
        return channel

    async def start_job(self, member: int) -> Channel:
        channel = await self.connect(member)
        await channel.call("queue.declare", queue="jobs", durable=True)
        await channel.call("basic.consume", queue="jobs")
        channel.publish("jobs", b"job")
        await channel.receive()
        return channel

    async def move(self, channel: Channel, *, stop: int, to: int) -> Channel:
        self.members[stop].signal(signal.SIGTERM)
        assert (await channel.client.wait_for_end())["reply_code"] == 320
        channel = await self.connect(to)
        assert (await channel.call("basic.get", queue="amq.sybline.resume")).body == b"job"
        return channel

    async def wait_until_staying(self, member: int) -> None:
        async def stays() -> bool:
            assert self.members[member].is_running
            return "amqp_drain_keeps_majority" in self.members[member].log_text()

        await wait_until(stays, what=f"member {member} to keep the majority", poll_s=0.1)

    async def wait_for_exit(self, member: int) -> None:
        assert await asyncio.to_thread(self.members[member].wait_stopped) == 0


async def start_scene(stack: AsyncExitStack, folder: Path, drain_s: int = 300) -> Scene:
    members = stack.enter_context(Cluster(folder, amqp=True, settings={"SYBLINE_AMQP__DRAIN_S": str(drain_s)}))
    await members.start_and_wait()
    return Scene(members, stack)


@pytest.fixture
async def stack() -> AsyncIterator[AsyncExitStack]:
    async with AsyncExitStack() as stack:
        yield stack


async def test_second_member_to_stop_stays_for_the_running_job_but_not_for_a_later_one(stack, tmp_path) -> None:
    scene = await start_scene(stack, tmp_path)
    worker = await scene.move(await scene.start_job(1), stop=1, to=3)
    await scene.wait_for_exit(1)
    scene.members[2].signal(signal.SIGTERM)
    await scene.wait_until_staying(2)
    await worker.call("basic.consume", queue="jobs")
    worker.publish("jobs", b"later")
    await worker.receive()
    await asyncio.sleep(EXIT_S)
    assert scene.members[2].is_running
    worker.send("basic.ack", delivery_tag=1)
    await scene.wait_for_exit(2)


async def test_members_that_stop_at_once_stay_through_an_election(stack, tmp_path) -> None:
    scene = await start_scene(stack, tmp_path)
    leader = await scene.members.wait_leader()
    other, last = {1, 2, 3} - {leader}
    worker = await scene.start_job(last)
    scene.members[last].pause()  # Neither may count on it, and the leader changes.
    for each in (leader, other):
        scene.members[each].signal(signal.SIGTERM)
    for each in (leader, other):
        await scene.wait_until_staying(each)
    scene.members[last].resume()
    await asyncio.sleep(EXIT_S)
    assert all(scene.members[each].is_running for each in (leader, other))
    worker.send("basic.ack", delivery_tag=1)
    for each in (leader, other):
        await scene.wait_for_exit(each)


async def test_rolling_restart_does_not_wait_for_the_job(stack, tmp_path) -> None:
    scene = await start_scene(stack, tmp_path)
    worker = await scene.start_job(1)
    for member in (1, 2):
        worker = await scene.move(worker, stop=member, to=member + 1)
        await asyncio.to_thread(scene.members[member].wait_stopped, 10)  # The leader forgets a report after 15 s.
        scene.members[member].start()
        await scene.members.wait_serving(member)


async def test_member_stays_for_no_longer_than_the_drain_time(stack, tmp_path) -> None:
    scene = await start_scene(stack, tmp_path, drain_s=5)
    await scene.start_job(3)
    scene.members[1].kill()
    await scene.members.wait_leader(among={2, 3})
    scene.members[2].signal(signal.SIGTERM)
    await scene.wait_until_staying(2)
    await scene.wait_for_exit(2)
