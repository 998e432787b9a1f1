"""What clients and administrators see when a real member's files are damaged (docs/operations/damaged-data.md)."""

import asyncio
import json
import os
import subprocess

import pika
import pytest

import sybline
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, STEADY, SYBLINE, Cluster
from tests.support.waiting import wait_for, wait_until

pytestmark = pytest.mark.integration


def bodies(queue, numbers=range(5)):
    return [f"<{queue} {number}>".encode() for number in numbers]


def connect(member):
    return sybline.connect(member.address, username=ADMIN, password=ADMIN_PASSWORD)


async def fill(cluster):
    """Store five messages in each queue, and restart, so that only the disks have them."""
    await cluster.start_and_wait()
    async with connect(cluster[1]) as broker:
        await broker.create_queue("s", queue_type="stream")
        for queue in ("q", "other", "replayed"):
            await broker.create_queue(queue)
        for queue in ("s", "q", "other"):
            for body in bodies(queue):
                await broker.publish(queue, body)
    await cluster.stop_all()
    await cluster.start_and_wait()
    for member in cluster.members.values():
        async with connect(member) as broker:
            assert (await broker.queue_info("other")).ready == 5


def flip(member, body):
    [log] = member.data_dir.rglob("log-*")
    with log.open("r+b") as file:
        os.pwrite(file.fileno(), b"=", log.read_bytes().index(body))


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


async def run(member, *arguments):
    return await asyncio.to_thread(
        subprocess.run,
        [SYBLINE, *arguments, "--server", member.address],
        env={**os.environ, "SYB_PASSWORD": ADMIN_PASSWORD},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=60,
    )


async def reaches(cluster, member, metric, value):
    async def has_value():
        return (await cluster.metrics(member)).get(metric) == value

    await wait_until(has_value, what=f"{metric} is {value}")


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
