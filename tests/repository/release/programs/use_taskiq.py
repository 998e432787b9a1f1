"""Runs a task on the broker of SYBLINE_URL, and prints its result."""

import asyncio

from taskiq.api import run_receiver_task

from sybline.taskiq import SyblineBroker

broker = SyblineBroker(results="1h")


@broker.task
async def add(a, b):
    return a + b


async def main():
    async with broker:
        worker = asyncio.create_task(run_receiver_task(broker))
        print((await (await add.kiq(2, 3)).wait_result(timeout=60)).return_value)
        worker.cancel()


asyncio.run(main())
