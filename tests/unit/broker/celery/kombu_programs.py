"""Runs blocking programs of kombu against a member's API in this process."""

import asyncio
import time
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any
from urllib.parse import quote

from kombu import Connection, Consumer, Queue

from tests.support.api_server import Api
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.waiting import HANG_S

ADMIN_IN_URL = f"{ADMIN}:{quote(ADMIN_PASSWORD)}"
DAY_S = 24 * 3_600.0
_loop: ContextVar[asyncio.AbstractEventLoop] = ContextVar("loop")


async def use(api: Api, program: Callable[[Connection], Any], user: str = ADMIN_IN_URL, **options: Any) -> Any:
    """Run a program with a connection in a thread of its own, because it blocks."""

    def run() -> Any:
        with Connection(f"sybline://{user}@{api.address}", **options) as connection:
            return program(connection)

    _loop.set(asyncio.get_running_loop())
    return await asyncio.to_thread(run)


def advance(api: Api, seconds: float) -> None:
    """Let the member's time pass, from within a program."""

    async def on_loop() -> None:
        api.log.advance(seconds)

    asyncio.run_coroutine_threadsafe(on_loop(), _loop.get()).result(HANG_S)


def until(condition: Callable[[], object]) -> None:
    """Block until a condition holds."""
    ends_s = time.monotonic() + HANG_S
    while not condition():
        assert time.monotonic() < ends_s
        time.sleep(0.01)


def receive(connection: Connection, queue: Queue, count: int = 1) -> list[Any]:
    """Consume and ack messages, and return their bodies."""
    bodies: list[Any] = []

    def take(body: Any, message: Any) -> None:
        bodies.append(body)
        message.ack()

    with Consumer(connection, [queue], callbacks=[take], accept=["json", "text/plain", "application/octet-stream"]):
        while len(bodies) < count:
            connection.drain_events(timeout=HANG_S)
    return bodies


def info(connection: Connection, name: str) -> Any:
    """Return the counts and the options of a queue, by its name in the cluster."""
    return connection.connection.broker.queue_info(name)
