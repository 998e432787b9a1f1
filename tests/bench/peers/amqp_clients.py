"""The AMQP client code, with aio-pika. RabbitMQ and Sybline's AMQP listener both get exactly this."""

import abc
import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Iterable

import aio_pika
from aio_pika.abc import AbstractChannel, AbstractQueue
from pamqp.common import FieldTable

from tests.bench.peers.brokers import MEMBERS, PREFETCH, Program

UNCONFIRMED_MAX = 4_000  # as many as nats-py allows


class AmqpClients(abc.ABC):
    """The client half of `Broker`, for any broker with an AMQP URL."""

    protocol = "rabbitmq"  # as the Go programs name it

    @abc.abstractmethod
    def url(self) -> str:
        """Return the URL of the member that leads the queues which are declared through it."""

    async def celery_url(self) -> str | None:
        return self.url()

    async def address(self, queue: str) -> str:
        return self.url()

    async def create_queue(self, queue: str) -> None:
        async with self._channel() as channel:
            await _declare(channel, queue)

    async def delete_queue(self, queue: str) -> None:
        async with self._channel() as channel:
            await channel.queue_delete(queue)

    @contextlib.asynccontextmanager
    async def _channel(self) -> AsyncIterator[AbstractChannel]:
        async with await aio_pika.connect(self.url()) as connection, connection.channel() as channel:
            yield channel

    @contextlib.asynccontextmanager
    async def connect(self, queue: str) -> AsyncIterator[Program]:
        async with self._channel() as channel:
            await channel.set_qos(prefetch_count=PREFETCH)
            yield AmqpProgram(channel, await _declare(channel, queue))

    connect_caller = connect


async def _declare(channel: AbstractChannel, queue: str) -> AbstractQueue:
    arguments: FieldTable = {"x-queue-type": "quorum", "x-quorum-initial-group-size": MEMBERS}
    return await channel.declare_queue(queue, durable=True, arguments=arguments)


class AmqpProgram:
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
