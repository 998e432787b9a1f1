"""RabbitMQ quorum queues with aio-pika."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Iterable
from pathlib import Path

import aio_pika
from aio_pika.abc import AbstractChannel, AbstractQueue
from aio_pika.exceptions import AMQPError
from pamqp.common import FieldTable

from tests.bench.peers.brokers import MEMBERS, PREFETCH, Node, Program
from tests.bench.peers.installing import RABBITMQ
from tests.bench.peers.rabbitmq_nodes import RabbitMQNodes
from tests.bench.peers.table import Kind
from tests.support.waiting import wait_until

START_S = 120.0
CALL_S = 10.0
UNCONFIRMED_MAX = 4_000  # as many as nats-py allows


class RabbitMQ:
    """Three nodes. They fsync before each OK by default."""

    title = f"RabbitMQ {RABBITMQ}"
    kind: Kind = "peer"
    protocol = "rabbitmq"
    user = password = "guest"

    def __init__(self, installed: Path) -> None:
        self._nodes = RabbitMQNodes(installed, MEMBERS)

    async def start(self, directory: Path) -> None:
        self._nodes.start_all(directory)
        await wait_until(self._serves, what="RabbitMQ serves", deadline_s=START_S, poll_s=0.5)

    async def _serves(self) -> bool:
        """Return whether all nodes take clients and know each other."""
        if not self._nodes.all_listen():
            return False
        try:
            for port in self._nodes.ports:
                async with await aio_pika.connect(_url(port), timeout=CALL_S):
                    pass
            await self.create_queue("probe")
            await self.delete_queue("probe")
        except (AMQPError, OSError):
            return False
        return True

    def stop(self) -> None:
        self._nodes.stop()

    def pids(self) -> list[int]:
        return self._nodes.pids()

    async def members(self) -> list[Node]:
        nodes = self.pids()[1:]  # epmd was started first
        return [Node(f"127.0.0.1:{port}", pid) for port, pid in zip(self._nodes.ports, nodes, strict=True)]

    async def log_index(self) -> float | None:
        return None

    async def celery_url(self) -> str | None:
        return _url(self._nodes.ports[0])

    async def address(self, queue: str) -> str:
        return _url(self._nodes.ports[0])  # a queue's leader is on the node where it was declared

    async def create_queue(self, queue: str) -> None:
        async with self._channel() as channel:
            await _declare(channel, queue)

    async def delete_queue(self, queue: str) -> None:
        async with self._channel() as channel:
            await channel.queue_delete(queue)

    @contextlib.asynccontextmanager
    async def _channel(self) -> AsyncIterator[AbstractChannel]:
        async with await aio_pika.connect(_url(self._nodes.ports[0])) as connection, connection.channel() as channel:
            yield channel

    @contextlib.asynccontextmanager
    async def connect(self, queue: str) -> AsyncIterator[Program]:
        async with self._channel() as channel:
            await channel.set_qos(prefetch_count=PREFETCH)
            yield RabbitMQProgram(channel, await _declare(channel, queue))

    connect_caller = connect


def _url(port: int) -> str:
    return f"amqp://guest:guest@127.0.0.1:{port}/"


async def _declare(channel: AbstractChannel, queue: str) -> AbstractQueue:
    arguments: FieldTable = {"x-queue-type": "quorum", "x-quorum-initial-group-size": MEMBERS}
    return await channel.declare_queue(queue, durable=True, arguments=arguments)


class RabbitMQProgram:
    """A program that uses aio-pika."""

    def __init__(self, channel: AbstractChannel, queue: AbstractQueue) -> None:
        self._channel = channel
        self._queue = queue

    async def publish(self, body: bytes) -> None:
        message = aio_pika.Message(body, delivery_mode=aio_pika.DeliveryMode.PERSISTENT)
        await self._channel.default_exchange.publish(message, self._queue.name)

    async def publish_many(self, bodies: Iterable[bytes]) -> None:
        room = asyncio.Semaphore(UNCONFIRMED_MAX)
        async with asyncio.TaskGroup() as tasks:  # the client has no other way to send without waiting
            for body in bodies:
                await room.acquire()
                tasks.create_task(self.publish(body)).add_done_callback(lambda _: room.release())

    async def consume(self, handle: Callable[[bytes], bool]) -> None:
        async with self._queue.iterator() as messages:
            async for message in messages:
                goes_on = handle(message.body)
                await message.ack()
                if not goes_on:
                    return
