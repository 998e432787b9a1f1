"""One chaos run with all delivery features at once: the load, the rounds of faults, the drain, the verdict."""

import asyncio
import logging
import random
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import sybline
from sybline.client.connections.status import log as client_log
from sybline.v1.exchanges_pb2 import CreateExchangeRequest, GetExchangeRequest
from tests.faults.chaos import feature_topology as topology
from tests.faults.chaos.feature_checker import Finding, check, summarise
from tests.faults.chaos.feature_load import FeatureLoad
from tests.faults.chaos.rounds import Chaos, Plan
from tests.faults.chaos.run import run_rounds
from tests.support.admin_cli import ask
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.digests import digests_of
from tests.support.waiting import HANG_S, WaitTimedOut, wait_until

PLAN = Plan(kills=4, pauses=2, kills_of_all=1, restarts=1, partitions=2, pause_s=(2.0, 7.0), partition_s=(3.0, 6.0))
DRAIN_S = 90.0  # An exclusive queue whose consumer never subscribed stays for a minute.
ACTIVITY_MIN = 5  # of each of the following, for a run to count
ACTIVITIES = (
    *(f"from {queue}" for queue in topology.QUEUES if queue != "dead"),
    *("dead letters, expired", "dead letters, overflow", "skipped", "duplicates", "rejected as full"),
    *("nacks", "takeovers", "replies", "temporary queues"),
)


@dataclass
class FeatureOutcome:
    """What a run found, and whether it did enough to count."""

    load: FeatureLoad
    findings: list[Finding]
    problems: list[str]  # besides the findings of the checker

    @property
    def is_clean(self) -> bool:
        """Return whether the run counts and found nothing."""
        return not self.findings and not self.problems

    def summary(self) -> str:
        """Return the figures of the run."""
        load = self.load
        return "\n".join(
            [
                f"{load.confirmed:,} confirmed, {len(load.ledger.receipts):,} deliveries",
                *(f"  {load.activity[name]:6,} {name}" for name in ACTIVITIES),
                f"client errors: {dict(load.refusals)}",
                summarise(self.findings),
                *self.problems,
            ]
        )


async def run_features(directory: Path, plan: Plan, seed: int) -> FeatureOutcome:
    """Run the plan on three new members in `directory`, print each round, and judge."""
    rng = random.Random(seed)
    client_log.setLevel(logging.ERROR)  # It warns of every stream that a fault ends.
    with Cluster(directory, settings={"SNAPSHOT_THRESHOLD": "2000"}) as cluster:  # so restarts load checkpoints
        await cluster.start_and_wait()
        login = {"username": ADMIN, "password": ADMIN_PASSWORD, "timeout": HANG_S}
        async with (
            sybline.connect(*cluster.addresses, **login) as publishing,
            sybline.connect(*reversed(cluster.addresses), **login) as consuming,
        ):
            await topology.declare(publishing)
            delayed = CreateExchangeRequest(name=topology.LATER, kind="EXCHANGE_KIND_FANOUT", delayed=True)
            await ask(cluster.addresses[0], "Exchanges.CreateExchange", delayed)
            await publishing.bind("reminders", exchange=topology.LATER)
            load = FeatureLoad(publishing, consuming, seed)
            try:
                async with asyncio.TaskGroup() as workers:
                    consumers = [workers.create_task(each) for each in load.consumers()]
                    publishers = [workers.create_task(each) for each in load.publishers()]
                    await run_rounds(Chaos(cluster, load, plan, rng), plan.faults(rng))
                    load.stop_publishing()
                    await asyncio.wait(publishers)  # Each call has a timeout.
                    await wait_until(partial(_has_routed_all, cluster), what="the delayed exchange", poll_s=0.5)
                    problems = await _drain(publishing, load.temporary_queues)
                    for task in consumers:
                        task.cancel()
            except ExceptionGroup:  # The members' logs explain most failures.
                print(cluster.log_tails(), flush=True)
                raise
        if len(set((digests := await digests_of(cluster)).values())) > 1:
            problems.append(f"the members have diverged: {digests}")
    problems += [f"not enough activity: {name}" for name in ACTIVITIES if load.activity[name] < ACTIVITY_MIN]
    return FeatureOutcome(load, check(load.ledger), problems)


async def _has_routed_all(cluster: Cluster) -> bool:
    response = await ask(cluster.addresses[0], "Exchanges.GetExchange", GetExchangeRequest(name=topology.LATER))
    return not response.exchange.messages_delayed


async def _drain(broker: sybline.Broker, temporary_queues: list[str]) -> list[str]:
    """Wait until the queues are empty and the temporary ones are gone, and return what is left."""
    left: dict[str, sybline.QueueInfo | None] = dict.fromkeys(temporary_queues)

    async def is_drained() -> bool:
        for queue in [*(left.keys() - topology.QUEUES), *topology.QUEUES]:  # The dead letters come last.
            try:
                info = left[queue] = await broker.queue_info(queue)
            except sybline.BrokerError as error:
                if error.reason != "QUEUE_NOT_FOUND" or queue in topology.QUEUES:
                    raise
                del left[queue]
                continue
            if queue in topology.QUEUES and not info.ready + info.leased + info.delayed + info.scheduled:
                del left[queue]
        return not left

    try:
        await wait_until(is_drained, what="empty queues", deadline_s=DRAIN_S, poll_s=0.5)
    except WaitTimedOut:
        return [f"left after {DRAIN_S:g} s: {queue}, {info}" for queue, info in left.items()]
    return []
