"""What the loads share."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any, Final

from tests.support.amqp import AmqpClient, Channel
from tests.support.cluster import Member

_AT_ONCE: Final = 20


@contextlib.asynccontextmanager
async def open_channel(member: Member) -> AsyncIterator[Channel]:
    """Yield a channel with confirms, on a connection of its own."""
    client = AmqpClient(*await asyncio.open_connection("127.0.0.1", member.amqp_port))
    with contextlib.closing(client.writer):
        await client.log_in()
        await (channel := await client.channel()).call("confirm.select")
        yield channel
        await client.close()


async def send(channel: Channel, key: str, body: bytes, exchange: str = "amq.topic", **properties: Any) -> None:
    channel.publish(key, body, exchange=exchange, **properties)
    assert (reply := await channel.receive()).name == "basic.ack", reply


async def repeat(count: int, step: Callable[[], Awaitable[object]]) -> None:
    """Run a step `count` times, several at once."""
    numbers = iter(range(count))

    async def work() -> None:
        for _ in numbers:
            await step()

    await asyncio.gather(*(work() for _ in range(_AT_ONCE)))
