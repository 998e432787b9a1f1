"""A member under a real limit of 256Mi is filled to its alarm, and then gets all that the alarm does not block."""

import asyncio
import re
import tempfile
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, ExitStack, suppress
from itertools import count
from pathlib import Path

import grpc

import sybline
from sybline import limits
from sybline.v1 import mq_pb2
from tests.bench.report import Report
from tests.bench.scaling.meter import DEADLINE_S, connect
from tests.support.client import Client, logged_in
from tests.support.cluster import STEADY, Cluster
from tests.support.filter_model import call_as
from tests.support.memory_limit import memory_group, program_in

LIMIT_BYTES = 256 * limits.MIB
JOBS = 400_000
USERS = [f"worker-{number}" for number in range(8)]
PASSWORD = "a password of a worker"
QUIET_S = 3


class Trial:
    """Each step returns how many of its operations succeeded."""

    def __init__(self, cluster: Cluster, broker: sybline.Broker, client: Client) -> None:
        self.cluster, self.member, self.broker, self.client = cluster, cluster[1], broker, client
        self.users = iter(USERS)

    def used_mib(self) -> int:
        assert self.member.process is not None
        found = re.search(r"RssAnon:\s+(\d+)", Path(f"/proc/{self.member.process.pid}/status").read_text())
        assert found, "the member was killed"
        return int(found[1]) // 1024

    async def measure(self, report: Report, step: Callable[[], Awaitable[int]]) -> None:
        running, peak = asyncio.ensure_future(asyncio.wait_for(step(), DEADLINE_S)), 0
        while not running.done():
            peak = max(peak, self.used_mib())
            await asyncio.sleep(0.02)
        report.row(step.__name__.replace("_", " "), f"{running.result():,}", peak, self.used_mib())

    async def is_blocked(self) -> bool:
        return bool((await self.cluster.metrics(1))["sybline_publishes_blocked"])

    async def publishes_until_the_alarm(self) -> int:
        for user in USERS:
            await self.client.call("CreateUser", mq_pb2.UserCreds(username=user, password=PASSWORD))
        for queue in ("failing", "retrying", "hoarded", "healthy"):
            attempts = 1 if queue == "failing" else 9
            await self.broker.create_queue(queue, max_messages=JOBS, max_attempts=attempts, dead_letters=True)
            await self.broker.publish_many(queue, [b"a job"] * JOBS)
        await self.broker.create_queue("ballast", max_messages=10**7)
        groups = count()
        while not await self.is_blocked():
            with suppress(sybline.BrokerError, TimeoutError):
                publishes = [self.broker.publish("ballast", b"x", group=str(next(groups))) for _ in range(2_000)]
                await asyncio.wait_for(asyncio.gather(*publishes, return_exceptions=True), 10)
        return next(groups)

    async def first_logins_at_once(self) -> int:
        async def log_in(user: str) -> None:
            async with Client(self.member.address) as client:
                await client.login(user, PASSWORD)

        return len(await asyncio.gather(*(log_in(next(self.users)) for _ in range(4))))

    async def _consume(self, queue: str, handle: Callable[[sybline.Message], object], most: int = JOBS) -> int:
        done = 0
        async with self.broker.consume(queue, prefetch=1_000) as consumer:
            while done < most and (message := await consumer.receive(QUIET_S)) is not None:
                handle(message)
                done += 1
        return done

    async def dead_letters(self) -> int:
        return await self._consume("failing", lambda each: each.nack(error=f"Error: {each.id:x<600}"))

    async def delayed_retries(self) -> int:
        return await self._consume("retrying", lambda each: each.nack(error=f"Error: {each.id:x<600}", delay=3_600))

    async def fetches_without_an_ack(self) -> int:
        done = 0
        while await self.client.fetch("hoarded", 1):
            done += 1
        return done

    async def acks(self) -> int:
        done = await self._consume("healthy", lambda each: each.ack(), JOBS // 4)
        assert done == JOBS // 4, "a healthy consumer was held back"
        return done

    async def unary_acks(self) -> int:
        done = 0
        while done < JOBS // 4:
            ids = [id_ for id_, _ in await self.client.fetch("healthy", 1_000)]
            for scattered in (ids[::2], ids[1::2]):
                await self.client.batch_ack("healthy", scattered)
            done += len(ids)
        return done

    async def scans(self) -> int:
        for _ in range(5):
            asked = {"name": "ballast", "filter": {"job": "none"}}
            await asyncio.gather(*(call_as(self.client, "PurgeMatching", **asked) for _ in range(4)))
        return 20

    async def declarations(self) -> int:
        return await _count_until_unavailable(lambda number: self.client.create_queue(f"new-{number}"), 9_000)

    async def connections(self) -> int:
        async def open_one(_: int) -> None:
            await (await stack.enter_async_context(Client(self.member.address))).login()

        async with AsyncExitStack() as stack:
            return await _count_until_unavailable(open_one, 5_000)

    async def restart(self) -> int:
        self.member.kill()
        await self.cluster.restart(1, deadline_s=DEADLINE_S)
        return 1

    async def purge_that_clears_the_alarm(self) -> int:
        async with connect(self.member) as broker:
            purged = await broker.purge("ballast")
        while await self.is_blocked():
            await asyncio.sleep(0.2)
        return purged


async def _count_until_unavailable(operation: Callable[[int], Awaitable[object]], most: int) -> int:
    for number in range(most):
        try:
            await operation(number)
        except grpc.aio.AioRpcError as error:
            if error.code() is not grpc.StatusCode.UNAVAILABLE:
                raise
            return number
    return most


async def run(report: Report) -> None:
    """Print the member's memory at each step.

    Raises:
        RuntimeError: this process may not create a cgroup.
        AssertionError: the member was killed.
    """
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        if (group := stack.enter_context(memory_group("alarm", LIMIT_BYTES))) is None:
            raise RuntimeError("this process may not create a cgroup with a memory limit")
        cluster = stack.enter_context(Cluster(directory, members=1, settings=STEADY))
        cluster[1].program = program_in(group, cluster[1].program, directory / "limited")
        await cluster.start_and_wait()
        report.table("under a limit of 256Mi", "admitted", "peak, MiB", "afterwards")
        async with connect(cluster[1]) as broker, await logged_in(cluster[1].address) as client:
            trial = Trial(cluster, broker, client)
            for step in (
                trial.publishes_until_the_alarm,
                trial.first_logins_at_once,
                trial.dead_letters,
                trial.delayed_retries,
                trial.fetches_without_an_ack,
                trial.acks,
                trial.unary_acks,
                trial.scans,
                trial.declarations,
                trial.first_logins_at_once,
                trial.connections,
                trial.restart,
                trial.purge_that_clears_the_alarm,
            ):
                await trial.measure(report, step)
