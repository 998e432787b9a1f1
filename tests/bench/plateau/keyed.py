"""Publishes with idempotency keys at a steady rate until it is killed, and consumes the messages: ADDRESS

It is a process of its own, so that the other loads do not slow it down.
"""

import asyncio
import contextlib
import itertools
import secrets
import sys
from collections.abc import AsyncIterator
from typing import Final

import sybline
from sybline import limits
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, ROOT

CONNECTIONS: Final = 100
PUBLISHES_PER_S: Final = 500
KEYS: Final = PUBLISHES_PER_S * limits.IDEMPOTENCY_WINDOW_MS // 1000
_QUEUE: Final = "keyed"


@contextlib.asynccontextmanager
async def running(address: str) -> AsyncIterator[None]:
    process = await asyncio.create_subprocess_exec(sys.executable, "-m", __name__, address, cwd=ROOT)
    try:
        yield
        assert process.returncode is None, "a keyed publish has failed"
    finally:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
        await process.wait()


async def _publish(broker: sybline.Broker, first_s: float) -> None:
    """A publish that is late is made up for."""
    for due_s in itertools.count(first_s, CONNECTIONS / PUBLISHES_PER_S):
        await asyncio.sleep(due_s - asyncio.get_running_loop().time())
        await broker.publish(_QUEUE, b"x", idempotency_key=secrets.token_hex(limits.IDEMPOTENCY_KEY_BYTES_MAX // 2))


async def _run(address: str) -> None:
    async with contextlib.AsyncExitStack() as stack, asyncio.TaskGroup() as tasks:
        brokers = [
            await stack.enter_async_context(sybline.connect(address, username=ADMIN, password=ADMIN_PASSWORD))
            for _ in range(CONNECTIONS)
        ]
        await brokers[0].create_queue(_QUEUE, job_figures="never")
        for number, broker in enumerate(brokers):
            tasks.create_task(_publish(broker, asyncio.get_running_loop().time() + number / PUBLISHES_PER_S))
        async with brokers[0].consume(_QUEUE, prefetch=PUBLISHES_PER_S) as consumer:
            async for message in consumer:
                message.ack()


if __name__ == "__main__":
    asyncio.run(_run(sys.argv[1]))
