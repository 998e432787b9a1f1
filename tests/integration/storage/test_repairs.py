"""What clients and administrators see when a real member's files are damaged (docs/operations/damaged-data.md)."""

import json

import pika
import pytest

from tests.support.cluster import STEADY, Cluster
from tests.support.repairs import bodies, connect, fill, flip, reaches, run
from tests.support.waiting import wait_for

pytestmark = pytest.mark.integration


def open_amqp(cluster, member):
    return pika.BlockingConnection(pika.URLParameters(cluster.amqp_url(member)))


def subscribe(channel, queue):
    received = []

    def take(_channel, method, _properties, body):
        received.append(body)
        channel.basic_ack(method.delivery_tag)

    channel.basic_qos(prefetch_count=10)
    channel.basic_consume(queue, take, arguments={"x-stream-offset": "first"} if queue == "s" else {})
    return received


async def receive(connection, messages, *received):
    await wait_for(lambda: connection.process_data_events() or sum(map(len, received)) == messages, what="deliveries")


async def test_consumers_get_every_message_in_order_despite_a_corrupt_body_on_each_member(tmp_path):
    with Cluster(tmp_path, amqp=True, settings=STEADY) as cluster:
        await fill(cluster)
        for member, body in ((1, b"<s 1>"), (2, b"<s 3>"), (3, b"<q 2>")):
            flip(cluster[member], body)
        async with connect(cluster[1]) as broker, broker.consume("s", start="first") as consumer:
            assert [(await anext(consumer)).body for _ in range(5)] == bodies("s")
            assert consumer.missed == 0
        for member, queue in ((2, "s"), (3, "q")):
            with open_amqp(cluster, member) as connection:
                received = subscribe(connection.channel(), queue)
                await receive(connection, 5, received)
                assert received == bodies(queue)
        for member in (1, 2, 3):
            await reaches(cluster, member, "sybline_repairs_total", 1)
            await reaches(cluster, member, "sybline_damaged_files", 0)


async def test_unrepairable_messages_can_be_discarded_while_other_queues_work(tmp_path):
    with Cluster(tmp_path, members=1, amqp=True, settings=STEADY) as cluster:
        await fill(cluster)
        member = cluster[1]
        flip(member, b"<s 1>")
        flip(member, b"<q 2>")
        with open_amqp(cluster, 1) as connection:
            channel = connection.channel()
            stream, queue, other = [subscribe(channel, each) for each in ("s", "q", "other")]
            await reaches(cluster, 1, "sybline_lost_messages", 2)
            await receive(connection, 8, stream, queue, other)
            unconfirmed = await run(member, "lost-messages", "--discard")
            assert (unconfirmed.returncode, "--yes" in unconfirmed.stderr) == (2, True)
            listed = json.loads((await run(member, "lost-messages", "--output", "json")).stdout)["queues"]
            assert [(each["vhost"], each["queue"], int(each["messages"])) for each in listed] == [
                ("/", "s", 1),
                ("/", "q", 1),
            ]
            assert (stream, queue) == (bodies("s", [0]), bodies("q", [0, 1]))
            assert (await run(member, "lost-messages", "--discard", "--yes")).stdout == "discarded 2 messages\n"
            await receive(connection, 8, stream, queue)
            assert (stream, queue) == (bodies("s", [0, 2, 3, 4]), bodies("q", [0, 1, 3, 4]))
        await reaches(cluster, 1, "sybline_damaged_files", 0)
        await cluster.restart(1)
        await reaches(cluster, 1, 'sybline_messages_removed_total{queue="s",reason="lost"}', 1)
        replayed = await run(member, "queues", "replay", "s", "replayed", "--from", "first")
        assert replayed.returncode == 0, replayed.stderr
        async with connect(member) as broker, broker.consume("s", start="first") as consumer:
            assert [(await anext(consumer)).offset for _ in range(4)] == [0, 2, 3, 4]
            assert (consumer.missed, (await broker.queue_info("replayed")).ready) == (1, 4)
