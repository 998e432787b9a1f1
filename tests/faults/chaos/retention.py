"""One chaos run for streams: failovers and power losses, then compaction, a snapshot and a restore."""

import asyncio
import logging
import random
from collections import Counter
from functools import partial
from pathlib import Path

from tests.faults.chaos.power import Power
from tests.faults.chaos.retention_load import KEPT, RetentionLoad
from tests.faults.chaos.rounds import Chaos, Plan
from tests.faults.chaos.run import POWER_SETTINGS, run_rounds
from tests.support.admin_cli import members
from tests.support.backups import Store, succeeded
from tests.support.cluster import Cluster
from tests.support.waiting import wait_until

PLAN = Plan(kills=6, pauses=1, kills_of_all=3, restarts=1, partitions=0, pause_s=(2.0, 7.0))
_COMPACTION_S = 600.0


async def run_retention(directory: Path, plan: Plan, seed: int) -> "Counter[str]":
    """Run the plan on three new members in `directory`, and return what was done.

    Raises:
        Finding: a stream has broken its promise.
    """
    rng, store = random.Random(seed), Store(str(directory / "backups"))
    logging.getLogger("pika").setLevel(logging.CRITICAL)
    with Cluster(directory / "source", settings=POWER_SETTINGS, amqp=True) as cluster:
        power = Power(cluster, rng)
        await cluster.start_and_wait()
        load = RetentionLoad([cluster.amqp_url(member) for member in cluster.members], seed)
        await load.declare()
        async with asyncio.TaskGroup() as clients:
            for client in (*load.publishers(), *load.consumers()):
                clients.create_task(client)
            await run_rounds(Chaos(cluster, load, plan, rng, power), plan.faults(rng))
            await wait_until(partial(_has_compacted, cluster), what="compaction", deadline_s=_COMPACTION_S, poll_s=1.0)
            load.is_publishing = load.is_consuming = False
        await load.publish_last()
        load.activity["snapshots"] = await _add_member(cluster)
        for member in cluster.members:
            await load.check_member(cluster.amqp_url(member))
        await store.backup(cluster)
    with Cluster(directory / "restored", members=1, amqp=True) as restored:
        succeeded(await store.restore(restored[1], "--voters", "1"))
        await restored.start_and_wait()
        await load.check_member(restored.amqp_url(1))
    load.activity["confirmed messages"] = load.confirmed
    load.activity["deliveries"] = sum(each.deliveries for each in load.ledgers.values())
    load.activity["resumptions"] = load.ledgers[KEPT].resumptions
    assert not load.unexpected_ends, load.unexpected_ends
    assert all(load.activity.values()), f"not enough activity: {load.activity}"
    return load.activity


async def _has_compacted(cluster: Cluster) -> bool:
    """Compaction is postponed until there is enough garbage."""
    pages = [await cluster.metrics(member) for member in cluster.members]
    return all(page["sybline_log_rewrites_total"] for page in pages)


async def _add_member(cluster: Cluster) -> int:
    """Add a member, and return how many snapshots it has installed."""
    joiner = cluster.add_joiner()
    joiner.start()
    await members(cluster[1].address, "add", joiner.peer_address)
    await cluster.wait_serving()
    return int((await cluster.metrics(joiner.id))["sybline_raft_checkpoints_installed_total"])
