"""The load of a fleet for the checker: many pods of several users, on streams and on the original API."""

import asyncio
import contextlib
import json
import math
import time
from collections.abc import AsyncIterator
from dataclasses import dataclass, field

from sybline.v1 import mq_pb2
from tests.faults.chaos.pods import PASSWORD, Pod, StreamConsumer, StreamPublisher, UnaryConsumer, UnaryPublisher
from tests.support.checker import UNKNOWN, Fetch
from tests.support.client import Client, logged_in
from tests.support.load import Load, LoadSettings
from tests.support.waiting import HANG_S, WaitTimedOut, wait_for

USERS = ("ann", "bob", "cyd")
QUEUES = tuple(f"{user}-{number}" for number in (1, 2) for user in USERS)  # a user may use only its own
ACTIONS = ("SubmitMessage", "SubmitBatchedMessages", "GetMessages", "Ack", "BatchAck")
UNARY_EVERY = 4  # of the pods of a queue, each fourth uses the original API
# The fleet replaces the workers of `Load`, which still creates and drains the queues.
FLEET_LOAD = LoadSettings(QUEUES, publishers=0, consumers=0, publish_every_s=0.5, body_bytes=1024, lease_s=3.0)


@dataclass(frozen=True)
class FleetSize:
    """How many pods there are for each queue."""

    publishers: int = 24
    consumers: int = 8


SMALL_FLEET = FleetSize(publishers=6, consumers=4)


@dataclass
class Fleet:
    """The pods; `running_fleet` starts them."""

    pods: list[Pod] = field(default_factory=list)
    _tasks: list[asyncio.Task[None]] = field(default_factory=list)

    def begin(self, pod: Pod) -> None:
        """Start a pod."""
        self.pods.append(pod)
        self._tasks.append(asyncio.create_task(pod.run()))

    async def wait_all_served(self) -> None:
        """Wait until every publisher has had another confirm, and every consumer on a stream another message.

        Raises:
            WaitTimedOut: with the pods that starve.
        """
        waiting = [(pod, pod.served) for pod in self.pods if not isinstance(pod, UnaryConsumer)]

        def starving() -> list[str]:
            for task in self._tasks:
                if task.done():
                    task.result()
            return [f"{type(pod).__name__} {pod.name} of {pod.queue}" for pod, n in waiting if pod.served == n]

        try:
            await wait_for(lambda: not starving(), what="all pods are served", poll_s=0.2)
        except WaitTimedOut as error:
            raise WaitTimedOut(f"not served within {HANG_S:g} s: {', '.join(starving())}") from error

    async def stop(self) -> None:
        """Return once all pods have ended. Stop the load first, which tells them."""
        async with asyncio.timeout(HANG_S):
            await asyncio.gather(*self._tasks)

    async def close(self) -> None:
        """End what may still run."""
        async with asyncio.timeout(HANG_S):
            while running := [task for task in self._tasks if not task.done()]:
                for task in running:
                    task.cancel()
                await asyncio.wait(running, timeout=1.0)  # a pod retries if gRPC turns the cancellation into an error


@contextlib.asynccontextmanager
async def running_fleet(load: Load, size: FleetSize) -> AsyncIterator[Fleet]:
    """Run a fleet for the time of the block, which begins once all pods work. `load` has FLEET_LOAD, and runs."""
    async with await logged_in(load.addresses[0]) as admin:
        await _create_users(admin)
        id_prefix = await _id_prefix(admin)
    fleet = Fleet()
    try:
        for place, queue in enumerate(QUEUES):
            user, forbidden = queue.partition("-")[0], QUEUES[place - 1]
            # A stream that breaks may have leased messages that no pod saw, which excuses any order of deliveries.
            load.history.fetches.append(Fetch(queue, "streams", time.monotonic(), math.inf, UNKNOWN))
            for number in range(1, size.publishers + 1):
                publisher = StreamPublisher if number % UNARY_EVERY else UnaryPublisher
                fleet.begin(publisher(load, len(fleet.pods), user, queue, forbidden))
            for number in range(1, size.consumers + 1):
                pod = (load, len(fleet.pods), user, queue)
                prefetch = 1 if number % 2 else 10
                fleet.begin(StreamConsumer(*pod, prefetch, id_prefix) if number % UNARY_EVERY else UnaryConsumer(*pod))
        await fleet.wait_all_served()
        yield fleet
    finally:
        await fleet.close()


async def _create_users(admin: Client) -> None:
    for user in USERS:
        role = {"role": user, "actions": dict.fromkeys(ACTIONS, f"allow:{user}-*")}
        await admin.call("CreateRole", mq_pb2.CreateRoleRequest(role=json.dumps(role)))
        await admin.call("CreateUser", mq_pb2.UserCreds(username=user, password=PASSWORD))
        await admin.call("AssignRole", mq_pb2.AssignRoleRequest(role=user, username=user))


async def _id_prefix(admin: Client) -> bytes:
    """Return the bytes that name this cluster in the message ids of the original API."""
    await admin.create_queue("probe")
    await admin.publish("probe", b"probe")
    [(message_id, _)] = await admin.fetch("probe")
    await admin.ack("probe", message_id)
    return message_id[:8]
