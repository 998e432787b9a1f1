"""The backlog of `celery_tasks.py` on Sybline's Python client. The program runs until it is killed."""

import json
import os

import sybline
from tests.bench.peers.job_counts import DONE, count, say_ready


def work(threads: int) -> None:
    def handle(message: sybline.BlockingMessage) -> None:
        json.loads(message.body)
        count(DONE)

    with sybline.connect(os.environ["BENCH_BROKER"]).blocking() as broker:
        say_ready()
        broker.consume(os.environ["BENCH_QUEUE"]).run(handle, workers=threads)
