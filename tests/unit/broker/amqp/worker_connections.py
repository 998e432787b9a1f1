"""Opens the numbered connections of a worker that resumes (T-16)."""

from typing import Any

from tests.support.amqp import Amqp, Channel
from tests.support.api_server import ADMIN

RESUME, SECRET = "amq.sybline.resume", "0123456789abcdef"


async def connect(member: Amqp, number: int, user: str = ADMIN, secret: str = SECRET, **arguments: Any) -> Channel:
    channel = await member.channel(user, properties={"sybline.resume": {"worker": secret, "connection": number}})
    await channel.call("queue.declare", queue=RESUME, passive=True, arguments=arguments)
    return channel
