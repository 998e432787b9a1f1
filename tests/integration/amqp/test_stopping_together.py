"""Stopping members keep a majority for the jobs that have moved between them, and for no longer (C-6)."""

import asyncio
import signal
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from tests.support.amqp import AmqpClient, Channel
from tests.support.cluster import STOPPED_S, Cluster
from tests.support.waiting import wait_until

pytestmark = pytest.mark.integration
EXIT_S = 2  # A member that waits for nothing has exited by then.


class Scene:
    """Three members, and one worker that resumes."""

    def __init__(self, members: Cluster, stack: AsyncExitStack, worker: str = "0" * 16) -> None:
        self.members, self._stack, self._worker, self._connections = members, stack, worker, 0

    async def connect(self, member: int) -> Channel:
        client = AmqpClient(*await asyncio.open_connection("127.0.0.1", self.members[member].amqp_port))
        self._stack.push_async_callback(client.drop)
        await client.log_in(properties={"sybline.resume": {"worker": self._worker, "connection": self._connections}})
        channel = await client.channel()
        arguments = {"connections": list(range(self._connections))}
        self._connections += 1
        await channel.call("queue.declare", queue="amq.sybline.resume", passive=True, arguments=arguments)
        return channel

    async def start_job(self, member: int, queue: str = "jobs") -> Channel:
        channel = await self.connect(member)
        await channel.call("queue.declare", queue=queue, durable=True)
        await channel.call("basic.consume", queue=queue)
        channel.publish(queue, b"job")
        await channel.receive()
        return channel

    async def move(self, channel: Channel, *, stop: int, to: int) -> Channel:
        self.members[stop].signal(signal.SIGTERM)
        assert (await channel.client.wait_for_end())["reply_code"] == 320
        if to == stop:
            await self.wait_for_event(stop, "amqp_port_reopened")
        channel = await self.connect(to)
        assert (await channel.call("basic.get", queue="amq.sybline.resume")).body == b"job"
        return channel

    async def stop_second_member(self) -> None:
        """Stop member 2 after the exit of member 1, and wait until it stays."""
        await self.wait_for_exit(1)
        self.members[2].signal(signal.SIGTERM)
        await self.wait_for_event(2, "amqp_drain_keeps_majority")

    async def wait_for_event(self, member: int, event: str) -> None:
        async def is_logged() -> bool:
            assert self.members[member].is_running
            return event in self.members[member].log_text()

        await wait_until(is_logged, what=f"{event} of member {member}", poll_s=0.1)

    async def wait_for_exit(self, member: int, deadline_s: float = STOPPED_S) -> None:
        assert await asyncio.to_thread(self.members[member].wait_stopped, deadline_s) == 0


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
    await scene.stop_second_member()
    await worker.call("basic.consume", queue="jobs")
    worker.publish("jobs", b"later")
    await worker.receive()
    await asyncio.sleep(EXIT_S)
    assert scene.members[2].is_running
    worker.send("basic.ack", delivery_tag=1)
    await scene.wait_for_exit(2)


async def test_member_stays_for_a_later_job_at_another_stopping_member(stack, tmp_path) -> None:
    scene = await start_scene(stack, tmp_path)
    worker = await scene.start_job(3)
    scene.members[1].signal(signal.SIGTERM)
    await scene.stop_second_member()
    worker.publish("jobs", b"job")
    await worker.receive()
    worker = await scene.move(worker, stop=3, to=3)
    await worker.call("basic.get", queue="amq.sybline.resume")
    scene.members[1].start()
    await scene.members.wait_serving(1)
    worker.send("basic.ack", delivery_tag=1)
    await asyncio.sleep(EXIT_S)
    assert scene.members[2].is_running
    worker.send("basic.ack", delivery_tag=2)
    for member in (2, 3):
        await scene.wait_for_exit(member)


async def test_member_stays_without_a_leader_and_exits_once_the_majority_is_back(stack, tmp_path) -> None:
    scene = await start_scene(stack, tmp_path)
    await scene.start_job(3)
    scene.members[1].signal(signal.SIGTERM)
    await scene.stop_second_member()
    scene.members[3].pause()
    await asyncio.sleep(EXIT_S)
    scene.members[3].resume()
    assert scene.members[2].is_running
    scene.members[1].start()
    await scene.wait_for_exit(2)


async def test_rolling_restart_does_not_wait_for_the_job(stack, tmp_path) -> None:
    scene = await start_scene(stack, tmp_path)
    first, second = {1, 2, 3} - {await scene.members.wait_leader()}  # A new leader would forget the first one's exit.
    worker = await scene.start_job(first)
    for member, other in ((first, second), (second, first)):
        worker = await scene.move(worker, stop=member, to=other)
        await scene.wait_for_exit(member, 10)  # The leader forgets a report after 15 s.
        scene.members[member].start()
        await scene.members.wait_serving(member)


async def test_member_stays_for_no_longer_than_the_drain_time(stack, tmp_path) -> None:
    scene = await start_scene(stack, tmp_path, drain_s=5)
    await scene.start_job(3)
    scene.members[1].signal(signal.SIGTERM)
    await scene.stop_second_member()
    await scene.wait_for_exit(2)
    assert "amqp_drain_ends_majority" in scene.members[2].log_text()


async def test_jobs_outlast_a_stop_of_all_members_that_their_workers_cannot_reach(stack, tmp_path) -> None:
    first = await start_scene(stack, tmp_path)
    members, scenes = first.members, {1: first, 2: Scene(first.members, stack, "1" * 16)}
    for member, scene in scenes.items():
        await scene.start_job(member, f"jobs-{member}")
    for member in (1, 2, 3):
        members[member].signal(signal.SIGTERM)
    for member in (1, 2, 3):
        await first.wait_for_exit(member)
    await members.start_and_wait()
    for scene in scenes.values():
        channel = await scene.connect(3)
        assert (await channel.call("basic.get", queue="amq.sybline.resume")).body == b"job"
