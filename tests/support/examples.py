"""The steps that the examples in tests/behaviour/features share."""

import asyncio
from typing import Final

from sybline import Broker, BrokerError, Consumer, Message

_TIMEOUT_S: Final = 10.0
_POLL_S: Final = 0.02


async def receive(consumer: Consumer) -> Message:
    """Return the next message, which must arrive."""
    message = await consumer.receive(timeout=_TIMEOUT_S)
    assert message is not None, "no message was delivered"
    return message


async def take(broker: Broker, queue: str, count: int = 1) -> list[Message]:
    """Receive and ack the next messages of a queue."""
    messages = []
    async with broker.consume(queue, prefetch=1) as consumer:
        for _ in range(count):
            messages.append(await receive(consumer))
            await messages[-1].ack()
    return messages


async def drain(broker: Broker, queue: str) -> list[bytes]:
    """Ack the ready messages of a queue, and return their bodies."""
    return [message.body for message in await take(broker, queue, await count_ready(broker, queue))]


async def reject_next(broker: Broker, queue: str) -> None:
    """Make the next message of a queue a dead letter."""
    async with broker.consume(queue, prefetch=1) as consumer:
        await (await receive(consumer)).reject()


async def count_ready(broker: Broker, queue: str) -> int:
    """Return how many messages of a queue are ready."""
    return (await broker.queue_info(queue)).ready


async def wait_until_deleted(broker: Broker, queue: str) -> None:
    """Fail unless the queue disappears."""
    async with asyncio.timeout(_TIMEOUT_S):
        while True:
            try:
                await broker.queue_info(queue)
            except BrokerError as error:
                if error.reason != "QUEUE_NOT_FOUND":
                    raise
                return
            await asyncio.sleep(_POLL_S)
