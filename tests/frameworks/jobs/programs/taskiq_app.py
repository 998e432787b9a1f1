"""A taskiq application with a unique task that retries."""

import os

from job_notes import note
from taskiq import SimpleRetryMiddleware
from taskiq_aio_pika import AioPikaBroker

broker = AioPikaBroker(os.environ["BROKER_URL"]).with_middlewares(SimpleRetryMiddleware())
LABELS = {"x-sybline-group": "acme", "x-deduplication-header": "sync", "x-unique-until": "ack"}


@broker.task(retry_on_error=True, max_retries=3, **LABELS)
async def work():
    note("start", "work")
    raise LookupError("no such account")


async def send():
    await broker.startup()
    for _ in range(2):
        await work.kiq()
    await broker.shutdown()
