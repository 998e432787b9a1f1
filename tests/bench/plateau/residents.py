"""The objects that users hold throughout: queues, connections with consumers, a backlog and dead letters."""

import contextlib
import secrets
from typing import Final

import sybline
from tests.bench.plateau.clients import open_channel
from tests.bench.plateau.messages import build_job
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Member

IDLE_QUEUES: Final = tuple(f"idle-{number}" for number in range(100))
CONNECTIONS: Final = 10  # Each has one consumer.
GRPC_CONNECTIONS: Final = 2  # The others use AMQP.
BACKLOG: Final = 10_000
DEAD_LETTERS: Final = 1_000  # Each has an error text of its own.


async def move_in(member: Member, broker: sybline.Broker, stack: contextlib.AsyncExitStack) -> None:
    """Create them all. The connections close with `stack`."""
    for queue in IDLE_QUEUES:
        await broker.create_queue(queue)
    for queue in IDLE_QUEUES[:GRPC_CONNECTIONS]:
        own = await stack.enter_async_context(sybline.connect(member.address, username=ADMIN, password=ADMIN_PASSWORD))
        await stack.enter_async_context(own.consume(queue))
    for queue in IDLE_QUEUES[GRPC_CONNECTIONS:CONNECTIONS]:
        await (await stack.enter_async_context(open_channel(member))).call("basic.consume", queue=queue)
    await broker.create_queue("backlog", dead_letters=True, max_attempts=5, job_figures="never")
    await broker.publish_many("backlog", [build_job(f"task_{each}") for each in range(BACKLOG + DEAD_LETTERS)])
    async with broker.consume("backlog", prefetch=50) as consumer:
        for _ in range(DEAD_LETTERS):
            rejected = (await anext(consumer)).reject(error=f"ValueError: {secrets.token_hex(100)}")
        await rejected
