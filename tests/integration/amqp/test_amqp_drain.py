"""A stopping member waits for the workers whose other connections are on other members (C-6)."""

import asyncio
import signal
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, closing
from pathlib import Path
from types import SimpleNamespace

import pytest

from sybline.util.operating_system import IS_LINUX
from sybline_operator.cluster.broker_admin import GrpcAdmin
from sybline_operator.cluster.broker_session import Credentials
from sybline_operator.cluster.execute import execute_step
from sybline_operator.planning.steps import RemoveMember
from tests.support.admin_cli import id_at, membership, run_members
from tests.support.amqp import AmqpClient, Channel
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.needs import missing
from tests.support.releases import installed
from tests.support.waiting import wait_for, wait_until

pytestmark = pytest.mark.integration

Connect = Callable[[int, str], Awaitable[Channel]]  # It takes a member and the client's own address.
WORKER, NEIGHBOUR = "127.0.1.1", "127.0.1.2"
SETTINGS = {"SYBLINE_AMQP__DRAIN_S": "300"}


@pytest.fixture(scope="module")
def members(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("drain"), amqp=True, settings=SETTINGS) as cluster:
        cluster[3].environment["SYBLINE_AMQP__DRAIN_TURNS"] = "2"
        yield cluster


@asynccontextmanager
async def connecting(members: Cluster) -> AsyncIterator[Connect]:
    """Start the members that are down, and yield a function that connects to them."""
    if not IS_LINUX:
        missing("several loopback addresses")

    async def open_channel(member: int, host: str) -> Channel:
        streams = await asyncio.open_connection("127.0.0.1", members[member].amqp_port, local_addr=(host, 0))
        clients.append(client := AmqpClient(*streams))
        assert (await client.log_in()).name == "connection.openok"
        return await client.channel()

    clients: list[AmqpClient] = []
    await members.start_and_wait()
    try:
        yield open_channel
    finally:
        for client in clients:
            await client.drop()


@pytest.fixture
async def connect(members: Cluster) -> AsyncIterator[Connect]:
    async with connecting(members) as opened:
        yield opened


async def consume(channel: Channel, queue: str, **options: object) -> Channel:
    await channel.call("queue.declare", queue=queue, **(options or {"durable": True}))
    await channel.call("basic.consume", queue=queue)
    return channel


async def start_job(channel: Channel, queue: str) -> Channel:
    (await consume(channel, queue)).publish(queue, b"first")
    assert (await channel.receive()).body == b"first"
    return channel


async def wait_until_paused(members: Cluster, member: int, connections: int) -> None:
    async def is_paused() -> bool:
        return (await members.metrics(member)).get("sybline_amqp_paused_connections") == connections

    await wait_until(is_paused, what=f"{connections} paused connections", poll_s=0.2)


async def count_ready(channel: Channel, queue: str) -> int:
    return (await channel.call("queue.declare", queue=queue, passive=True))["message_count"]


async def reconcile(server: str, step: RemoveMember) -> str:
    """Execute a step of the operator that needs no Kubernetes, and return its event."""

    def execute() -> str:
        with closing(GrpcAdmin([server], Credentials(ADMIN, ADMIN_PASSWORD))) as admin:
            return execute_step(step, None, admin, SimpleNamespace(names=None), None)

    return await asyncio.to_thread(execute)


async def test_idle_connection_stays_until_the_job_on_another_member_ends_and_no_other_worker_waits(
    members: Cluster, connect: Connect
) -> None:
    events, jobs = await connect(1, WORKER), await start_job(await connect(2, WORKER), "reports")
    idle, _ = await connect(1, NEIGHBOUR), await consume(await connect(2, NEIGHBOUR), "mail")
    members[1].signal(signal.SIGTERM)
    assert (await idle.client.wait_for_end())["reply_code"] == 320
    await wait_until_paused(members, 2, 1)  # The neighbour's pause has ended.
    events.publish("reports", b"second")
    assert await count_ready(events, "reports") == 1
    assert not jobs.inbox
    jobs.send("basic.ack", delivery_tag=1)
    assert (await events.client.wait_for_end())["reply_code"] == 320
    assert await asyncio.to_thread(members[1].wait_stopped) == 0
    assert (await jobs.receive()).body == b"second"


async def test_job_gets_its_request_through_and_its_reply_although_each_is_on_another_member(
    members: Cluster, connect: Connect
) -> None:
    orders = await consume(await start_job(await connect(1, WORKER), "orders"), "answers", exclusive=True)
    publisher = await connect(2, WORKER)
    # The service is busy too, so it cannot move to get the request.
    prices, _ = await start_job(await connect(3, NEIGHBOUR), "prices"), await connect(1, NEIGHBOUR)
    members[1].signal(signal.SIGTERM)
    await wait_until_paused(members, 3, 1)
    publisher.publish("prices", b"request", reply_to="answers")
    assert (await prices.receive()).body == b"request"
    prices.publish("answers", b"reply")
    assert (await orders.receive()).body == b"reply"
    for channel in (orders, prices):
        channel.send("basic.ack", delivery_tag=2, multiple=True)
    assert (await orders.client.wait_for_end())["reply_code"] == 320
    assert await asyncio.to_thread(members[1].wait_stopped) == 0


async def test_other_members_pause_a_worker_only_in_its_turn(members: Cluster, connect: Connect) -> None:
    first, first_jobs = await connect(3, WORKER), await start_job(await connect(2, WORKER), "invoices")
    second, second_jobs = await connect(3, NEIGHBOUR), await start_job(await connect(2, NEIGHBOUR), "photos")
    await count_ready(second, "photos")  # Member 3 knows both leases.
    pauses = members[2].log_text().count("amqp_workers_paused")
    members[3].signal(signal.SIGTERM)
    await wait_until_paused(members, 2, 1)
    second.publish("photos", b"second")
    assert (await second_jobs.receive()).body == b"second"
    first_jobs.send("basic.ack", delivery_tag=1)
    assert (await first.client.wait_for_end())["reply_code"] == 320
    await first_jobs.client.drop()
    await wait_for(lambda: members[2].log_text().count("amqp_workers_paused") == pauses + 2, what="the second turn")
    second.publish("photos", b"third")
    assert await count_ready(second, "photos") == 1
    second_jobs.send("basic.ack", delivery_tag=2, multiple=True)
    assert (await second.client.wait_for_end())["reply_code"] == 320
    assert await asyncio.to_thread(members[3].wait_stopped) == 0


async def test_removal_waits_for_a_job_and_a_member_that_stays_after_all_serves_again(tmp_path: Path) -> None:
    async def is_ready(member: int) -> bool:
        return (await members.http_get(member, "/readyz"))[0] == 200

    with Cluster(tmp_path, amqp=True, settings=SETTINGS) as members:
        async with connecting(members) as connect:
            server = members[1].address
            third = await id_at(server, members[3].peer_address)
            events, jobs = await connect(3, WORKER), await start_job(await connect(2, WORKER), "reports")
            ended = await run_members(server, "remove", str(third), "--drain", "--timeout=5")
            assert ended.status == 1
            assert "is still draining after 5 s, and was not removed" in ended.err
            await wait_until_paused(members, 2, 1)
            assert not await is_ready(3)
            jobs.send("basic.ack", delivery_tag=1)
            assert (await events.client.wait_for_end())["reply_code"] == 320
            await wait_until(lambda: is_ready(3), what="member 3 is ready again", poll_s=0.2)

            again = await start_job(await connect(3, WORKER), "mail")
            step = RemoveMember(third, "member-3", (await membership(server)).configuration.version, "scaled down")
            assert (await reconcile(server, step)).startswith("Draining member-3")
            await wait_until_paused(members, 3, 1)
            again.send("basic.ack", delivery_tag=1)

            async def is_removed() -> bool:
                return (await reconcile(server, step)).startswith("Removed member-3")

            await wait_until(is_removed, what="the operator removes member 3", poll_s=0.5)
            assert len((await membership(server)).members) == 2
            assert await count_ready(await connect(1, NEIGHBOUR), "mail") == 0


async def test_job_on_a_member_of_the_last_release_is_waited_for_under_a_leader_of_that_release(tmp_path: Path) -> None:
    earlier = await asyncio.to_thread(installed)
    with Cluster(tmp_path, amqp=True, settings=SETTINGS) as members:
        for member in (2, 3):
            members[member].program = earlier.program
        async with connecting(members) as connect:
            events, jobs = await connect(1, WORKER), await start_job(await connect(2, WORKER), "reports")
            idle, _ = await connect(1, NEIGHBOUR), await connect(2, NEIGHBOUR)
            members[1].signal(signal.SIGTERM)  # This also transfers its leadership.
            assert (await idle.client.wait_for_end())["reply_code"] == 320
            assert await count_ready(events, "reports") == 0
            jobs.send("basic.ack", delivery_tag=1)
            assert (await events.client.wait_for_end())["reply_code"] == 320
            assert await asyncio.to_thread(members[1].wait_stopped) == 0
