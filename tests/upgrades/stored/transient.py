"""What a release stores only while a client is connected, or what shows only to a member with Redis.

It ends at some moment after a restart, so there are no questions. `inventory.py` finds it in the files instead.
"""

import asyncio
import contextlib
import dataclasses
import datetime
import urllib.request
from base64 import b64encode
from collections.abc import Callable
from typing import Any, Final

import pika
from pika.adapters.blocking_connection import BlockingChannel

from sybline.v1 import streams_pb2
from tests.support.client import Client
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.streams import receive, stream
from tests.support.waiting import HANG_S, wall_clock_s
from tests.upgrades.stored.calls import TRANSIENT
from tests.upgrades.stored.contents import DAY_MS, PASSWORD, Kind
from tests.upgrades.stored.scene import Scene

WITH_REDIS: Final = 3  # This member keeps its sessions there, as during a rolling change of `sessions.store`.


async def store(s: Scene) -> None:
    """Store all kinds that the release has. Their clients stay connected until `s.until_killed` is closed."""
    if s.version >= 2:
        await revoked_external_sessions(s)
    client = await s.until_killed.enter_async_context(Client(s.client.address))
    client.metadata = (*s.client.metadata, ("syb-resumable", "true"))
    if s.version >= 4:
        await s.do("Vhosts.PutVhost", name=TRANSIENT)
        client.metadata += (("syb-vhost", TRANSIENT),)
    for version, kind in _KINDS:
        if version <= s.version:
            await kind(dataclasses.replace(s, client=client))


async def with_channel(s: Scene, use: Callable[[BlockingChannel], object], **properties: Any) -> None:
    """Call `use` on a new AMQP connection, which stays open."""

    def connect() -> None:
        parameters = pika.URLParameters(s.cluster.amqp_url(1))
        parameters.virtual_host = TRANSIENT if s.version >= 4 else "/"
        parameters.heartbeat, parameters.client_properties = 0, properties
        connection = pika.BlockingConnection(parameters)
        s.until_killed.callback(_close, connection)
        use(connection.channel())

    await asyncio.wait_for(asyncio.to_thread(connect), HANG_S)


def _close(connection: pika.BlockingConnection) -> None:
    with contextlib.suppress(pika.exceptions.AMQPError):  # Its member is dead.
        connection.close()


async def revoked_external_sessions(s: Scene) -> None:
    user = s.name("external")
    await s.do("CreateUser", username=user, password=PASSWORD)
    await s.do("Accounts.EndSessions", username=user)
    async with Client(s.cluster[WITH_REDIS].address) as client:
        await client.login()
        await dataclasses.replace(s, client=client).do("LogOut")


async def close_reasons(s: Scene) -> None:
    await with_channel(s, lambda _: None)
    login = b64encode(f"{ADMIN}:{ADMIN_PASSWORD}".encode()).decode()
    request = urllib.request.Request(
        f"http://127.0.0.1:{s.cluster[1].management_port}/api/connections/username/{ADMIN}",
        headers={"Authorization": f"Basic {login}", "X-Reason": "maintenance"},
        method="DELETE",
    )
    (await asyncio.to_thread(urllib.request.urlopen, request, timeout=HANG_S)).close()


async def leases_of_a_consumer(s: Scene) -> None:
    queue = s.name("consumed")
    await s.client.create_queue(queue)
    await s.client.publish(queue, b"leased at the kill")
    await s.until_killed.enter_async_context(s.consuming(queue))


async def connections_subscriptions_and_temporary_queues(s: Scene) -> None:
    def subscribe(channel: BlockingChannel) -> None:
        channel.queue_declare(exclusive := s.name("exclusive"), exclusive=True)
        channel.queue_declare(temporary := s.name("auto-delete"), auto_delete=True, arguments={"x-custom": "kept"})
        channel.basic_publish("", exclusive, b"unacked")
        channel.basic_consume(exclusive, print, exclusive=True)
        channel.basic_consume(temporary, print, arguments=s.since(4, **{"x-priority": 5}))
        channel.basic_cancel(channel.basic_consume(temporary, print))

    await with_channel(s, subscribe)


async def migrated_messages(s: Scene) -> None:
    queue = await s.declare("migrated")

    def publish(channel: BlockingChannel) -> None:
        channel.confirm_delivery()
        properties = pika.BasicProperties(headers={"x-sybline-origin": ["orders", "eu.new", False]})
        channel.basic_publish("", queue, b"of another broker", properties)

    await with_channel(s, publish)


async def resumed_consumers_and_their_deleted_messages(s: Scene) -> None:
    queue = await s.declare("resumed")
    for body in ("deleted", "kept"):
        await s.publish(queue, body)
    first, second = [await s.until_killed.enter_async_context(stream(s.client, "Consume")) for _ in range(2)]
    await first.write(streams_pb2.ConsumeRequest(queue=queue, subscription="resumed"))
    session = (await first.read()).session.id
    await first.write(streams_pb2.ConsumeRequest(credit=2))
    ids, _ = await receive(first, 2)
    resume = {"session": session, "attempt": 1, "held": {"ids": ids}}
    await second.write(streams_pb2.ConsumeRequest(queue=queue, subscription="resumed", resume=resume))
    assert (await second.read()).session.kept.ids
    await s.do("Queues.PurgeQueue", name=queue, ids=ids[:1], leased=True)


async def readers_that_have_a_name(s: Scene) -> None:
    name = s.name("read")
    await s.do("Queues.DefineQueue", name=name, routing_keys=[name], definition={"type": "stream"})
    for reader in ("released", "connected"):
        consumer = await s.until_killed.enter_async_context(stream(s.client, "Consume"))
        await consumer.write(streams_pb2.ConsumeRequest(queue=name, subscription=reader, stream={"reader": reader}))
        await consumer.read()
        if reader == "released":
            await consumer.call.done_writing()
            await consumer.read_all()


async def keys_of_leased_jobs(s: Scene) -> None:
    queue = await s.declare("keyed", unique_until="ack")
    for key in ("in-a-transaction", "finished"):
        await s.publish(queue, key, unique_key=key)

    def replace_job(channel: BlockingChannel) -> None:
        channel.tx_select()
        channel.basic_ack(channel.basic_get(queue)[0].delivery_tag)
        properties = pika.BasicProperties(headers={"x-deduplication-header": "in-a-transaction"})
        channel.basic_publish("", queue, b"its successor", properties)
        channel.tx_commit()
        channel.basic_get(queue)

    await with_channel(s, replace_job)
    if s.version >= 9:
        await s.do("Queues.FreeKey", name=queue, unique_key="finished", unacked_only=True)


async def held_jobs_of_a_named_worker(s: Scene) -> None:
    queue = await s.declare("held", dead_letters=True, max_attempts=9)
    eta = datetime.datetime.fromtimestamp(wall_clock_s() + DAY_MS / 1_000, datetime.UTC)

    def hold(channel: BlockingChannel) -> None:
        headers = {"task": "shop.remind", "id": "job-1", "eta": eta.isoformat()}
        channel.basic_publish("", queue, b"[]", pika.BasicProperties("application/json", headers=headers))
        next(channel.consume(queue))

    await with_channel(s, hold, connection_name="celery@shop")


async def queues_of_a_resumed_worker(s: Scene) -> None:
    for number in range(2):
        worker = {"sybline.resume": {"worker": s.name("secret-of-a-worker"), "connection": number}}
        await with_channel(s, lambda channel: channel.queue_declare(s.name("taken-over"), exclusive=True), **worker)


_KINDS: Final[list[tuple[int, Kind]]] = [
    (11, close_reasons),  # It comes first, because it closes all connections.
    (2, leases_of_a_consumer),
    (3, connections_subscriptions_and_temporary_queues),
    (5, migrated_messages),
    (6, resumed_consumers_and_their_deleted_messages),
    (6, readers_that_have_a_name),
    (8, keys_of_leased_jobs),
    (9, held_jobs_of_a_named_worker),
    (11, queues_of_a_resumed_worker),
]
