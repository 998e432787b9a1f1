"""The programs of `taskiq_jobs.py`. Each runs until it is killed, in the directory of their files."""

import asyncio
import os
import signal

from taskiq import AsyncBroker, TaskiqEvents
from taskiq.cli.worker.args import WorkerArgs
from taskiq.cli.worker.run import start_listen

from sybline.taskiq import SyblineBroker
from tests.bench.peers.job_counts import DONE, TEXT, count, keep_sending, say_ready

URL, QUEUE = os.environ["BENCH_BROKER"], os.environ["BENCH_QUEUE"]
AT_ONCE = WorkerArgs.max_async_tasks


def _create_broker() -> AsyncBroker:
    if URL.startswith("redis"):
        from taskiq_redis import RedisStreamBroker  # Its other brokers have no acks.

        return RedisStreamBroker(URL, queue_name=QUEUE)
    if URL.startswith("amqp"):
        from taskiq_aio_pika import AioPikaBroker, Exchange, Queue

        # It has quorum queues and confirms by default, but a prefetch of 10 for a worker's 100 slots.
        return AioPikaBroker(URL, qos=AT_ONCE, exchange=Exchange(name=QUEUE), task_queues=[Queue(name=QUEUE)])
    return SyblineBroker(URL, queue=QUEUE)


broker = _create_broker()


@broker.task
async def job(_text: str) -> None:
    count(DONE)


def work() -> None:
    """Run one process of the command `taskiq worker`, with its defaults but without a log line for each job."""
    broker.add_event_handler(TaskiqEvents.WORKER_STARTUP, say_ready)
    start_listen(WorkerArgs(broker=f"{__name__}:broker", modules=[]))


def produce() -> None:
    with asyncio.Runner() as runner:
        runner.run(broker.startup())
        keep_sending(lambda: runner.get_loop().run_until_complete(job.kiq(TEXT)))


def fill(jobs: int) -> None:
    async def send() -> None:
        await broker.startup()
        for first in range(0, jobs, AT_ONCE):
            await asyncio.gather(*(job.kiq(TEXT) for _ in range(first, min(first + AT_ONCE, jobs))))
        await broker.shutdown()

    asyncio.run(send())
    say_ready()
    signal.pause()
