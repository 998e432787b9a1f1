"""A worker on the Python client that runs its jobs in forked processes."""

import asyncio
import logging
import multiprocessing
from concurrent.futures import ProcessPoolExecutor

import sybline
from tests.frameworks.workers.programs import jobs

PROCESSES = 2


async def main() -> None:
    queue = jobs.setting("QUEUE")
    with ProcessPoolExecutor(PROCESSES, multiprocessing.get_context("fork")) as pool:

        async def handle(message: sybline.Message) -> None:
            await asyncio.get_running_loop().run_in_executor(pool, jobs.run, message.body.decode())

        async with sybline.connect(jobs.setting("URL")) as broker:
            await broker.create_queue(queue)
            await broker.consume(queue, prefetch=PROCESSES).run(handle, workers=PROCESSES)


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(name)s %(message)s")
    asyncio.run(main())
