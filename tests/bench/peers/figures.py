"""The measurements, written against `Program` so that every broker does the same work. See also `go/main.go`."""

import asyncio
import contextlib
import random
import struct
import time
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass

from tests.bench.calls import closed_loop, percentile
from tests.bench.peers.brokers import Broker
from tests.bench.peers.table import Row
from tests.support.processes import cpu_s

PACE = 500  # messages a second, for latency
IDLE_CONSUMERS = 50
SETTLE_S = 0.5
POOL = 256
WARM_UP_SHARE = 0.2
Measurement = Callable[[Broker, str, float], Awaitable[tuple[float, ...]]]  # a broker, its queue, seconds


@dataclass(frozen=True)
class Figure:
    """A measurement on an empty queue. It returns one value for each of its rows."""

    name: str
    rows: tuple[Row, ...]
    measure: Measurement
    in_go: bool = True
    is_bulk: bool = True  # many messages are in flight on one connection


def _awaiting(tasks: int) -> Measurement:
    """Return a measurement of tasks that each await their OK before they publish again."""

    async def measure(broker: Broker, queue: str, seconds: float) -> tuple[float, ...]:
        body = random.randbytes(1024)
        async with broker.connect(queue) as program:
            timed = await closed_loop(lambda _: program.publish(body), in_flight=tasks, seconds=seconds)
        return (timed.percentile_ms(50) if tasks == 1 else timed.rate,)

    return measure


def _calling(programs: int) -> Measurement:
    """Return a measurement of programs with a connection each, which make one call for each message."""

    async def measure(broker: Broker, queue: str, seconds: float) -> tuple[float, ...]:
        body = random.randbytes(1024)
        async with contextlib.AsyncExitStack() as connections:
            callers = [await connections.enter_async_context(broker.connect_caller(queue)) for _ in range(programs)]
            timed = await closed_loop(lambda number: callers[number].publish(body), in_flight=programs, seconds=seconds)
        return (timed.rate,)

    return measure


def _sending(low: int, high: int) -> Measurement:
    """Return a measurement of one task that sends bodies of `low` to `high` bytes without waiting."""

    async def measure(broker: Broker, queue: str, seconds: float) -> tuple[float, ...]:
        async with broker.connect(queue) as program:
            await program.publish_many(Bodies(low, high, seconds * WARM_UP_SHARE))
            bodies = Bodies(low, high, seconds)
            start = time.perf_counter()
            await program.publish_many(bodies)
            return (bodies.sent / (time.perf_counter() - start),)

    return measure


class Bodies:
    """Random bodies until the time is over. A few are sent again and again, because making them takes longer."""

    def __init__(self, low: int, high: int, seconds: float) -> None:
        self._pool = [random.randbytes(random.randint(low, high)) for _ in range(POOL)]
        self._seconds = seconds
        self.sent = 0

    def __iter__(self) -> Iterator[bytes]:
        until = time.perf_counter() + self._seconds
        while time.perf_counter() < until:
            yield from self._pool
            self.sent += len(self._pool)


async def _latency(broker: Broker, queue: str, seconds: float) -> tuple[float, ...]:
    """From before a publish to its receipt, at a steady pace, in one process."""
    times: list[float] = []
    count = int(PACE * seconds * (1 + WARM_UP_SHARE))
    rest = bytes(1024 - 8)

    def take(body: bytes) -> bool:
        times.append(time.perf_counter() - struct.unpack_from("d", body)[0])
        return len(times) < count

    async with broker.connect(queue) as consumer, broker.connect(queue) as producer, asyncio.TaskGroup() as tasks:
        tasks.create_task(consumer.consume(take))
        start = time.perf_counter()
        for number in range(count):
            await asyncio.sleep(start + number / PACE - time.perf_counter())
            tasks.create_task(producer.publish(struct.pack("d", time.perf_counter()) + rest))
    counted = times[int(PACE * seconds * WARM_UP_SHARE) :]
    return percentile(counted, 50) * 1000, percentile(counted, 99) * 1000


async def _backlog(broker: Broker, queue: str, seconds: float) -> tuple[float, ...]:
    """Fill the queue, then consume and acknowledge all of it."""
    bodies = Bodies(1024, 1024, seconds)
    async with broker.connect(queue) as program:
        await program.publish_many(bodies)
    left = bodies.sent

    def take(_: bytes) -> bool:
        nonlocal left
        left -= 1
        return left > 0

    async with broker.connect(queue) as program:
        start = time.perf_counter()
        await program.consume(take)
        return (bodies.sent / (time.perf_counter() - start),)


async def _idle(broker: Broker, queue: str, seconds: float) -> tuple[float, ...]:
    """Let consumers wait for messages that never come, and count what the members use meanwhile."""
    async with contextlib.AsyncExitStack() as connections, asyncio.TaskGroup() as tasks:
        programs = [await connections.enter_async_context(broker.connect(queue)) for _ in range(IDLE_CONSUMERS)]
        waiting = [tasks.create_task(program.consume(lambda _: True)) for program in programs]
        await asyncio.sleep(SETTLE_S)
        used, start = sum(map(cpu_s, broker.pids())), time.perf_counter()
        await asyncio.sleep(3 * seconds)
        cores = (sum(map(cpu_s, broker.pids())) - used) / (time.perf_counter() - start)
        for task in waiting:
            task.cancel()
    return (cores,)


FIGURES = (
    Figure("one", (Row("sequential publish, p50", "ms"),), _awaiting(1), is_bulk=False),
    Figure("tasks-8", (Row("8 publishers awaiting confirms", "/s"),), _awaiting(8)),
    Figure("tasks-64", (Row("64 publishers", "/s"),), _awaiting(64)),
    Figure("tasks-1024", (Row("1,024 publishers", "/s"),), _awaiting(1024)),
    Figure("calls-8", (Row("8 unary callers", "/s"),), _calling(8), is_bulk=False),
    Figure("send-1k", (Row("pipelined, 1 KiB", "/s"),), _sending(1024, 1024)),
    Figure("send-100", (Row("… 100 B", "/s"),), _sending(100, 100)),
    Figure("send-random-1k", (Row("… 0.5 to 1.5 KiB at random", "/s"),), _sending(512, 1536)),
    Figure("send-random-100", (Row("… 50 to 150 B at random", "/s"),), _sending(50, 150)),
    Figure(
        "latency",
        tuple(Row(f"publish to receive at {PACE}/s, {p}", "ms") for p in ("p50", "p99")),
        _latency,
        is_bulk=False,
    ),
    Figure("backlog", (Row("consume and ack a backlog", "/s"),), _backlog),
    Figure(
        "idle",
        (Row(f"{IDLE_CONSUMERS} idle consumers: CPU of all members", "cores"),),
        _idle,
        in_go=False,
        is_bulk=False,
    ),
)
