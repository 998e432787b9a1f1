"""A member's CPU time per message with each gRPC engine, in paired rounds.

Two members run side by side, and each round gives both the same load in turn. So other work on the machine affects both
alike. The figures include all threads, and exclude the login.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import ExitStack
from functools import partial
from statistics import median
from typing import Final

import sybline
from tests.bench.own_cluster import START_S_MAX, OwnCluster
from tests.support.client import Client, logged_in
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.engines import engine_settings
from tests.support.processes import cpu_s

ENGINES: Final = ("nghttp2", "grpcio")
ROUNDS: Final = 7  # After one that warms up.
BODY: Final = bytes(1024)
Load = Callable[[Client, sybline.Broker, int], Awaitable[None]]


async def _submit(callers: int, client: Client, _broker: sybline.Broker, messages: int) -> None:
    async def call() -> None:
        for _ in range(messages // callers):
            await client.publish("q", BODY)

    await asyncio.gather(*(call() for _ in range(callers)))


async def _stream(batch: int, _client: Client, broker: sybline.Broker, messages: int) -> None:
    async with broker.consume("q", prefetch=batch) as consumer:
        for _ in range(messages // batch):
            await broker.publish_many("q", [BODY] * batch)
            for _ in range(batch):
                (await anext(consumer)).ack()


LOADS: Final[dict[str, tuple[Load, int]]] = {
    "unary publish, one at a time": (partial(_submit, 1), 500),
    "unary publish, 50 callers": (partial(_submit, 50), 2_000),
    "streams: publish, consume and ack, one at a time": (partial(_stream, 1), 500),
    "the same in batches of 1,000": (partial(_stream, 1_000), 50_000),
}


async def measure_us(cluster: Cluster, load: Load, messages: int) -> float:
    member = cluster[1]
    assert member.process is not None
    async with (
        await logged_in(member.address) as client,
        sybline.connect(member.address, username=ADMIN, password=ADMIN_PASSWORD) as broker,
    ):
        await broker.create_queue("q")
        before_s = cpu_s(member.process.pid)
        await load(client, broker, messages)
        used_s = cpu_s(member.process.pid) - before_s
        await broker.delete_queue("q")
    return used_s / messages * 1e6


async def engines(own: OwnCluster) -> None:
    own.report.say(f"## A member's CPU time per message of 1 KiB, us: medians of {ROUNDS} paired rounds\n")
    own.report.table("load", *ENGINES, "ratio", "its range")
    with ExitStack() as stack:
        clusters = [
            stack.enter_context(Cluster(own.directory / each, members=1, settings=engine_settings(each)))
            for each in ENGINES
        ]
        await asyncio.gather(*(each.start_and_wait(START_S_MAX) for each in clusters))
        for name, (load, messages) in LOADS.items():
            count = round(messages * own.scale)
            pairs = [[await measure_us(each, load, count) for each in clusters] for _ in range(1 + ROUNDS)][1:]
            ratios = [second / first for first, second in pairs]
            times = (f"{median(each):,.1f}" for each in zip(*pairs, strict=True))
            own.report.row(name, *times, f"{median(ratios):.2f}", f"{min(ratios):.2f} to {max(ratios):.2f}")
