"""AMQP on real members: pika's clients through a killed leader, a stop, a killed member and a restart."""

import asyncio
import signal
import threading
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import pika
import pytest

from sybline.util.operating_system import IS_LINUX
from sybline.v1 import accounts_pb2, accounts_pb2_grpc
from tests.support.amqp import AmqpClient, Channel
from tests.support.client import logged_in
from tests.support.cluster import Cluster, Member
from tests.support.waiting import HANG_S, wait_for, wait_until
from tests.unit.broker.amqp.steps import ending, settle

pytestmark = pytest.mark.integration

_LISTEN = "0A"  # The state of a socket in /proc/net/tcp.


@pytest.fixture(scope="module")
def members(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("amqp"), amqp=True) as cluster:
        yield cluster


@pytest.fixture
async def leader(members: Cluster) -> int:
    """Start the members that are down, and return the leader."""
    return await members.start_and_wait()


@asynccontextmanager
async def channel_at(members: Cluster, member: int) -> AsyncIterator[Channel]:
    client = AmqpClient(*await asyncio.open_connection("127.0.0.1", members[member].amqp_port))
    try:
        assert (await client.log_in()).name == "connection.openok"
        yield await client.channel()
    finally:
        await client.drop()


async def list_connections(members: Cluster, member: int) -> list[str]:
    """Return the client addresses of the connections that a member lists as sessions."""
    async with await logged_in(members[member].address) as client:
        listed = await accounts_pb2_grpc.AccountsStub(client.channel).ListSessions(
            accounts_pb2.ListSessionsRequest(), metadata=client.metadata, timeout=HANG_S
        )
    return [each.connection.address for each in listed.sessions if each.HasField("connection")]


async def test_leader_crash_deletes_its_clients_exclusive_queues_and_follower_clients_continue_without_loss(
    members: Cluster, leader: int
) -> None:
    follower = leader % 3 + 1
    parameters = pika.URLParameters(members.amqp_url(follower))
    sent: list[bytes] = []
    received: list[tuple[bytes, bool]] = []
    is_enough = threading.Event()

    def publish() -> None:
        with pika.BlockingConnection(parameters) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            while not is_enough.wait(0.005):
                channel.basic_publish("", "orders", body := b"%d" % len(sent), mandatory=True)
                sent.append(body)
            channel.basic_publish("", "orders", b"")

    def consume() -> None:
        with pika.BlockingConnection(parameters) as connection:
            channel = connection.channel()
            channel.basic_qos(prefetch_count=20)
            for delivery, _, body in channel.consume("orders", inactivity_timeout=HANG_S):
                channel.basic_ack(delivery.delivery_tag)
                if not body:
                    return
                received.append((body, delivery.redelivered))

    async def wait_for_more() -> None:
        count = len(received) + 50
        await wait_for(lambda: len(received) >= count or working.done(), what="more messages")

    async with channel_at(members, leader) as doomed, channel_at(members, follower) as survivor:
        await doomed.call("queue.declare", queue="orders")
        await doomed.call("queue.declare", queue="private", exclusive=True)
        address = "{}:{}".format(*doomed.client.writer.get_extra_info("sockname"))
        assert address in await list_connections(members, follower)
        assert ending(await survivor.ask("queue.declare", queue="private", passive=True)) == ("channel", 405)

        async def is_deleted() -> bool:
            reply = await (await survivor.client.channel()).ask("queue.declare", queue="private", passive=True)
            return reply["reply_code"] == 404

        working = asyncio.gather(asyncio.to_thread(publish), asyncio.to_thread(consume))
        try:
            await wait_for_more()
            members[leader].kill()
            await members.wait_leader()
            await wait_for_more()
        finally:
            is_enough.set()
            await working
        assert received == [(body, False) for body in sent]
        await wait_until(is_deleted, what="the end of the exclusive queue", poll_s=0.25)
        assert address not in await list_connections(members, follower)
        assert (await (await survivor.client.channel()).call("basic.get", queue="orders")).name == "basic.getempty"


async def test_graceful_shutdown_confirms_stored_publishes_and_closes_with_connection_forced(
    members: Cluster, leader: int
) -> None:
    stopped = leader % 3 + 1
    async with channel_at(members, stopped) as channel, channel_at(members, leader) as observer:
        await channel.call("queue.declare", queue="stops")
        await channel.call("confirm.select")
        for _ in range(100):
            channel.publish("stops", b"x")
        confirmed = 0
        while (reply := await channel.receive()).name == "basic.ack":  # Some messages are always in flight.
            if not confirmed:
                members[stopped].signal(signal.SIGTERM)
            for _ in range(reply["delivery_tag"] - confirmed):
                channel.publish("stops", b"x")
            confirmed = reply["delivery_tag"]
        assert ending(reply) == ("connection", 320)
        assert await asyncio.to_thread(members[stopped].wait_stopped) == 0
        assert (await observer.call("queue.declare", queue="stops"))["message_count"] == confirmed


async def test_consumer_priority_applies_across_members_until_the_preferred_consumer_is_cancelled(members, leader):
    async with channel_at(members, leader) as low, channel_at(members, leader % 3 + 1) as high:
        await low.call("queue.declare", queue="ranked")
        await low.call("basic.consume", queue="ranked", no_ack=True)
        await high.call("basic.consume", queue="ranked", no_ack=True, consumer_tag="h", arguments={"x-priority": 1})

        async def count_deliveries_to_low() -> int:
            """Publish at the member of the low priority, whose consumer would otherwise get there first."""
            low.inbox.clear()
            high.inbox.clear()
            for sent in range(1, 11):
                low.publish("ranked", b"x")
                while len(low.inbox) + len(high.inbox) < sent:
                    await asyncio.gather(settle(low), settle(high))
            return len(low.inbox)

        async with asyncio.timeout(HANG_S):
            while await count_deliveries_to_low():
                pass  # The priority takes a moment to reach the other member.
            await high.call("basic.cancel", consumer_tag="h")
            assert await count_deliveries_to_low() == 10


async def test_messages_and_declarations_survive_a_crash_of_all_members(members: Cluster, leader: int) -> None:
    declaration = {"queue": "kept", "durable": True, "arguments": {"x-max-priority": 5}}
    properties = {"headers": {"a": [1, {"b": "c"}]}, "content_type": "text/plain", "priority": 3, "delivery_mode": 1}
    async with channel_at(members, leader) as channel:
        await channel.call("queue.declare", **declaration)
        await channel.call("queue.bind", queue="kept", exchange="amq.topic", routing_key="a.*")
        await channel.call("confirm.select")
        channel.publish("a.b", b"hello", exchange="amq.topic", **properties)
        assert (await channel.receive()).name == "basic.ack"
        members.kill_all()
    await members.start_and_wait()
    async with channel_at(members, leader % 3 + 1) as channel:
        await channel.call("queue.declare", **declaration)
        message = await channel.call("basic.get", queue="kept")
        assert (message["exchange"], message["routing_key"], message.body) == ("amq.topic", "a.b", b"hello")
        assert message.properties == properties
        assert ending(await channel.ask("queue.declare", **declaration | {"durable": False})) == ("channel", 406)


@pytest.mark.skipif(not IS_LINUX, reason="it reads /proc")
async def test_amqp_port_is_closed_unless_configured(cluster: Cluster) -> None:
    member = cluster[1]
    assert listening_ports(member) == {member.grpc_port, member.http_port, member.peer_port}


def listening_ports(member: Member) -> set[int]:
    """Return the TCP ports on which a member's process listens."""
    process = Path(f"/proc/{member.process.pid}")
    sockets = set()
    for descriptor in (process / "fd").iterdir():
        with suppress(FileNotFoundError):  # It was closed meanwhile.
            sockets.add(str(descriptor.readlink()))
    rows = [line.split() for table in (process / "net").glob("tcp*") for line in table.read_text().splitlines()[1:]]
    return {int(row[1].rpartition(":")[2], 16) for row in rows if row[3] == _LISTEN and f"socket:[{row[9]}]" in sockets}
