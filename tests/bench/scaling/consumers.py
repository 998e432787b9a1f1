"""The cost of a message beside idle AMQP consumers, and that of an idle gRPC consumer."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any, NamedTuple

from tests.bench.scaling.meter import Meter, connect
from tests.support.amqp import AmqpClient, Channel
from tests.support.cluster import ADMIN, ADMIN_PASSWORD

IDLE_S = 82.5  # Three periods of an idle consumer's keepalives.


class Crowd(NamedTuple):
    """How idle consumers wait."""

    has_own_queues: bool = False
    queue_arguments: dict[str, Any] | None = None
    arguments: Callable[[int], dict[str, Any]] = lambda _number: {}
    shares_prefetch: bool = False


CROWDS = {
    "consumers": Crowd(),
    "consumer-priorities": Crowd(arguments=lambda number: {"x-priority": number % 10}),
    "standby-consumers": Crowd(queue_arguments={"x-single-active-consumer": True}),
    "shared-prefetch": Crowd(shares_prefetch=True),
    "idle-queues": Crowd(has_own_queues=True),
}


@asynccontextmanager
async def gathered(meter: Meter, name: str, crowd: Crowd, consumers: int) -> AsyncIterator[Channel]:
    """Yield a channel with this many consumers. The first one has the queue `name`."""
    client = AmqpClient(*await asyncio.open_connection("127.0.0.1", meter.member.amqp_port))
    await client.log_in(ADMIN, ADMIN_PASSWORD)
    channel = await client.channel()
    await channel.call("basic.qos", prefetch_count=1, global_=crowd.shares_prefetch)
    for number in range(consumers):
        queue = f"{name}-{number}" if crowd.has_own_queues and number else name
        if crowd.has_own_queues or not number:
            await channel.call("queue.declare", queue=queue, durable=True, arguments=crowd.queue_arguments)
        await channel.call("basic.consume", queue=queue, arguments=crowd.arguments(number))
    yield channel
    await client.close()


async def deliver(channel: Channel, queue: str, messages: int) -> None:
    """Publish, receive and ack one message at a time."""
    for _ in range(messages):
        channel.publish(queue, b"a job")
        channel.send("basic.ack", delivery_tag=(await channel.receive())["delivery_tag"])


async def idle_grpc_consumer_us(meter: Meter, consumers: int) -> float:
    """Return the member's CPU time per second for one Python client that waits for a job."""
    async with AsyncExitStack() as stack:
        await (await stack.enter_async_context(connect(meter.member))).create_queue("idle")
        alone_us = await meter.idle_us_per_s(IDLE_S)
        for _ in range(consumers):
            consumer = await stack.enter_async_context(
                (await stack.enter_async_context(connect(meter.member))).consume("idle")
            )
            stack.callback(asyncio.ensure_future(anext(consumer)).cancel)
            await asyncio.sleep(IDLE_S / 3 / consumers)  # The timers of a fleet do not fire together.
        return (await meter.idle_us_per_s(IDLE_S) - alone_us) / consumers
