"""One chaos run over AMQP: the load, the rounds of faults, the drain, what the clients leave behind, the verdict."""

import asyncio
import contextlib
import logging
import random
import time
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from pathlib import Path

from sybline.v1 import queues_pb2, queues_pb2_grpc
from tests.faults.chaos.amqp_checker import check_amqp
from tests.faults.chaos.amqp_load import LONE_QUEUES, QUEUES, AmqpLoad
from tests.faults.chaos.rounds import Chaos, Plan
from tests.faults.chaos.run import run_rounds
from tests.support.checker import Report
from tests.support.client import logged_in
from tests.support.cluster import Cluster
from tests.support.digests import digests_of
from tests.support.waiting import HANG_S, WaitTimedOut, wait_for, wait_until

# Pauses and partitions are shorter and longer than the 9 s after which a member without a leader closes connections.
PLAN = Plan(kills=8, pauses=3, kills_of_all=2, restarts=2, partitions=3, partition_s=(5.0, 14.0))
DRAIN_S = 60.0
GONE_S = 20.0  # for the session and the exclusive queue of a client that has gone
ACTIVITY_MIN = 5  # of each of the following, for a run to count
ACTIVITIES = (
    *("acked publishes", "nacked publishes", "committed publishes", "committed acks"),
    *("rollbacks", "requeues", "exclusive queues"),
)
SHOWN_MAX = 10


@dataclass(frozen=True)
class Leftovers:
    """What the cluster still had, some time after the last client had gone."""

    after_s: float
    sessions: Mapping[int, float | None]  # by member; None if it did not answer
    queues: Collection[str]

    def problems(self) -> list[str]:
        """Return what should not be there."""
        counts = {member: "an unknown number of" if n is None else f"{n:g}" for member, n in self.sessions.items()}
        left = [f"member {member} has {count} sessions" for member, count in counts.items() if count != "0"]
        left += [f"the exclusive queue {queue} exists" for queue in self.queues if queue not in QUEUES]
        return [f"{self.after_s:.1f} s after the last client had gone, {text}" for text in left]


@dataclass
class AmqpOutcome:
    """What a run found, and whether it did enough to count."""

    load: AmqpLoad
    report: Report
    leftovers: Leftovers
    is_drained: bool

    @property
    def problems(self) -> list[str]:
        """Return what is wrong besides the findings of the checker."""
        load = self.load
        return [
            *([] if self.is_drained else [f"the queues were not empty after {DRAIN_S:g} s"]),
            *self.leftovers.problems(),
            *(f"no fault explains this close: {text}" for text in load.unexpected_ends[:SHOWN_MAX]),
            *(f"not enough activity: {name}" for name in ACTIVITIES if load.activity[name] < ACTIVITY_MIN),
        ]

    @property
    def is_clean(self) -> bool:
        """Return whether the run counts and found nothing."""
        return self.report.is_clean and not self.problems

    def summary(self) -> str:
        """Return the figures of the run."""
        load, gone = self.load, f"no session or exclusive queue was left after {self.leftovers.after_s:.1f} s"
        return "\n".join(
            [
                str(self.report),
                *(f"  {load.activity[name]:6,} {name}" for name in ACTIVITIES),
                "connection closes:",
                *(f"  {count:6,} {end}" for end, count in load.ends.most_common()),
                "their texts:",
                *(f"  {count:6,} {text}" for text, count in load.refusals.most_common(SHOWN_MAX)),
                *([] if self.leftovers.problems() else [gone]),
                *self.problems,
            ]
        )


async def run_amqp(directory: Path, plan: Plan, seed: int) -> AmqpOutcome:
    """Run the plan on three new members in `directory`, print each round, and judge."""
    rng = random.Random(seed)
    logging.getLogger("pika").setLevel(logging.CRITICAL)  # It logs every connection that a fault ends.
    with Cluster(directory, settings={"SNAPSHOT_THRESHOLD": "2000"}, amqp=True) as cluster:  # restarts load checkpoints
        await cluster.start_and_wait()
        load = AmqpLoad([cluster.amqp_url(member) for member in cluster.members], seed)
        try:
            await load.declare()
            async with asyncio.TaskGroup() as clients:
                for consumer in load.consumers():
                    clients.create_task(consumer)
                publishers = [clients.create_task(each) for each in load.publishers()]
                await run_rounds(Chaos(cluster, load, plan, rng), plan.faults(rng))
                with contextlib.suppress(WaitTimedOut):  # The outcome names what is missing.
                    await wait_for(lambda: _has_done_enough(load), what="enough work", deadline_s=DRAIN_S, poll_s=0.5)
                load.is_publishing = False
                await asyncio.wait(publishers)  # Each of their waits has a deadline.
                is_drained = await _drain(cluster)
                load.is_consuming = False
            leftovers = await _leftovers(cluster, await _leave(cluster, load, rng))
        except Exception:  # Any failure needs the members' logs.
            print(cluster.log_tails(), flush=True)
            raise
        digests = await digests_of(cluster)
    report = check_amqp(load.history, lone_queues=LONE_QUEUES, drained=is_drained, digests=digests)
    return AmqpOutcome(load, report, leftovers, is_drained)


def _has_done_enough(load: AmqpLoad) -> bool:
    return all(load.activity[name] >= ACTIVITY_MIN for name in ACTIVITIES)


async def _drain(cluster: Cluster) -> bool:
    """Return whether the queues become empty. A passive declare would not count the unacked messages."""

    async def are_empty() -> bool:
        pages = [await cluster.metrics(member) for member in cluster.members]
        counts = [page[name] for page in pages for name in page if name.startswith("sybline_queue_messages")]
        return all(pages) and bool(counts) and not any(counts)

    try:
        return await wait_until(are_empty, what="empty queues", deadline_s=DRAIN_S, poll_s=0.5)
    except WaitTimedOut:
        return False


async def _leave(cluster: Cluster, load: AmqpLoad, rng: random.Random) -> float:
    """Let a last client on each member go, one of them together with its member, and return when that was.

    That is the slowest case: nobody sees the socket close, so the session has to expire.
    """
    member = rng.choice(sorted(cluster.members))
    async with contextlib.AsyncExitStack() as connections:
        for url in load.urls:
            await connections.enter_async_context(load.connect(url))
        gone = time.monotonic()
        await asyncio.to_thread(cluster[member].kill)
    await cluster.restart(member)
    return gone


async def _leftovers(cluster: Cluster, gone: float) -> Leftovers:
    """Wait until there is no session or the time is over, and return what is left."""
    while True:
        pages = {member: await cluster.metrics(member) for member in cluster.members}
        sessions = {member: page.get("sybline_sessions") for member, page in pages.items()}
        if set(sessions.values()) == {0} or time.monotonic() >= gone + GONE_S:
            break
        await asyncio.sleep(0.2)
    after_s = time.monotonic() - gone
    async with await logged_in(cluster.addresses[0]) as client:  # only now, because a login is a session too
        request = queues_pb2.ListQueuesRequest()
        stub = queues_pb2_grpc.QueuesStub(client.channel)
        listed = await stub.ListQueues(request, metadata=client.metadata, timeout=HANG_S)
    return Leftovers(after_s, sessions, [queue.name for queue in listed.queues])
