"""The programs of `dramatiq_jobs.py`. Each runs until it is killed, in the directory of their files."""

import os
import signal
from typing import Any

import dramatiq
from dramatiq.brokers.rabbitmq import RabbitmqBroker
from dramatiq.brokers.redis import RedisBroker

from sybline.dramatiq import SyblineBroker
from tests.bench.peers.job_counts import DONE, TEXT, count, keep_sending, say_ready

URL, QUEUE = os.environ["BENCH_BROKER"], os.environ["BENCH_QUEUE"]


class QuorumBroker(RabbitmqBroker):
    """dramatiq has no option for quorum queues, and its classic ones have a single copy."""

    def _build_queue_arguments(self, queue_name: str) -> dict[str, Any]:
        return {**super()._build_queue_arguments(queue_name), "x-queue-type": "quorum"}


if URL.startswith("redis"):
    broker = RedisBroker(url=URL)
else:
    broker = (SyblineBroker if os.environ["BENCH_SETUP"] else QuorumBroker)(url=f"{URL}%2F", confirm_delivery=True)


@dramatiq.actor(broker=broker, queue_name=QUEUE)
def job(_text: str) -> None:
    count(DONE)


def work() -> None:
    """Run one process of the command `dramatiq`, with its default threads and prefetch."""
    broker.emit_after("process_boot")
    dramatiq.Worker(broker).start()
    say_ready()
    signal.pause()


def produce() -> None:
    keep_sending(lambda: job.send(TEXT))


def fill(jobs: int) -> None:
    """Send a backlog. Only its last job waits for a confirm, because the sending is not measured."""
    broker.confirm_delivery = False
    for _ in range(jobs - 1):
        job.send(TEXT)
    if isinstance(broker, RabbitmqBroker):
        broker.channel.confirm_delivery()
    job.send(TEXT)
    say_ready()
    signal.pause()
