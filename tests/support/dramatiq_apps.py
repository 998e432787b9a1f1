"""A `SyblineBroker` and its worker in the test's own process."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import dramatiq
from dramatiq.middleware import Pipelines, Retries

from sybline.dramatiq import SyblineBroker
from sybline.v1 import queues_pb2 as pb
from tests.support.admin_cli import ask
from tests.support.amqp import Amqp, serving_amqp
from tests.support.celery_apps import url_of
from tests.support.waiting import HANG_S, wait_for


@asynccontextmanager
async def serving(*middleware: Any, **options: Any) -> AsyncIterator[tuple[Amqp, Any]]:
    async with serving_amqp() as amqp:
        retries = Retries(min_backoff=600_000)
        broker = SyblineBroker(url=url_of(amqp), middleware=[Pipelines(), retries, *middleware], **options)
        await asyncio.to_thread(broker.declare_queue, "default", ensure=True)
        try:
            yield amqp, broker
        finally:
            await asyncio.to_thread(broker.close)


@asynccontextmanager
async def working(broker: Any, threads: int = 1, **options: Any) -> AsyncIterator[Any]:
    (worker := dramatiq.Worker(broker, worker_threads=threads, worker_timeout=50, **options)).start()
    try:
        yield worker
    finally:
        await asyncio.to_thread(worker.stop, 10_000)


async def work_until(broker: Any, condition: Any) -> None:
    async with working(broker):
        await wait_for(condition, what="the worker has done its part")


async def result_of(broker: Any, message: Any) -> Any:
    return await asyncio.to_thread(broker.get_results_backend().get_result, message, block=True, timeout=HANG_S * 1000)


def queue(amqp: Amqp, name: str = "default") -> Any:
    return amqp.api.log.machine.queue(name)


def count(amqp: Amqp, name: str = "default") -> int:
    return len(list(amqp.api.log.machine.peek(name, 0)))


async def peek(amqp: Amqp, name: str = "default") -> Any:
    return (await ask(amqp.api.address, "Queues.PeekMessages", pb.PeekMessagesRequest(name=name))).messages
