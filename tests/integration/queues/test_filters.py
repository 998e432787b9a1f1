"""Filters on real members: through the death of a leader, and beside members of earlier releases."""

import asyncio
import os
import subprocess
from collections.abc import Callable
from functools import partial

import pytest

import sybline
from tests.support.client import Client, logged_in
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, SYBLINE, Cluster
from tests.support.filter_model import Comparison
from tests.support.releases import SEVENTH, SIXTH, installed
from tests.support.waiting import HANG_S

pytestmark = pytest.mark.integration
SEED = int(os.environ.get("SEED", "3"))


async def test_filtered_operations_agree_with_a_plain_loop_when_the_leader_dies_between_two_calls(
    own_cluster: Callable[..., Cluster],
) -> None:
    print(f"SEED={SEED}")
    cluster = own_cluster(settings={"SYBLINE_RAFT__CHECKPOINT_ENTRIES": "100"})
    leader = await cluster.start_and_wait()

    async def fail_over(comparison: Comparison) -> None:
        if cluster[leader].is_running:
            cluster[leader].kill()
            await cluster.wait_leader(among=set(cluster.members) - {leader})
            comparison.client = survivor

    async with await logged_in(cluster[leader].address) as first, Client(cluster[leader % 3 + 1].address) as survivor:
        survivor.metadata = first.metadata
        await Comparison(SEED, first, fail_over).run(operations=8)
    assert not cluster[leader].is_running


async def run_queues(cluster: Cluster, member: int, line: str) -> tuple[int, str]:
    command = [SYBLINE, "queues", *line.split(), "--server", cluster[member].address]
    options = {"env": {**os.environ, "SYB_PASSWORD": ADMIN_PASSWORD}, "input": "", "timeout": HANG_S}
    ran = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True, **options)
    return ran.returncode, (ran.stdout + ran.stderr).strip()


async def test_purge_stops_at_its_count_on_a_member_that_has_none(own_cluster: Callable[..., Cluster]) -> None:
    cluster = own_cluster(members=1)
    cluster[1].program = (await asyncio.to_thread(installed, SEVENTH)).program
    await cluster.start_and_wait()
    async with sybline.connect(cluster[1].address, username=ADMIN, password=ADMIN_PASSWORD) as broker:
        await broker.create_queue("q")
        await asyncio.gather(*(broker.publish("q", b"job", group=f"g{n % 400}") for n in range(1_200)))
    for flags, expected in (
        ("--state ready", "400 messages deleted"),
        ("--contains job --count 100", "100 messages deleted"),
        ("--count 699", "sybline: the queue has 700 messages now"),
        ("--count 700", "700 messages deleted"),
    ):
        assert (await run_queues(cluster, 1, f"purge q --yes {flags}"))[1].startswith(expected)


async def test_member_of_the_last_release_never_purges_or_redrives_without_the_filter(
    own_cluster: Callable[..., Cluster],
) -> None:
    cluster = own_cluster()
    cluster[1].program = (await asyncio.to_thread(installed, SIXTH)).program
    await cluster.start_and_wait()

    run = partial(run_queues, cluster)
    async with sybline.connect(cluster[1].address, username=ADMIN, password=ADMIN_PASSWORD) as broker:
        await broker.create_queue("q", dead_letters=True)
        await broker.publish_many("q", [b"good", b"bad", b"other"])
        async with broker.consume("q") as consumer:
            for _ in range(3):
                await (await consumer.receive()).reject(error="ignored by this member")
        for line in ("purge q-dlq --contains bad --yes", "redrive q --contains good"):
            status, said = await run(1, line)
            assert (status, "MEMBERS_TOO_OLD" in said, (await broker.queue_info("q-dlq")).ready) == (1, True, 3), said
        assert (await run(1, "show q"))[0] == 0
        assert await run(2, "purge q-dlq --contains bad --yes") == (0, "1 message deleted")
        assert await run(2, "redrive q --contains good") == (0, "1 message moved out of q-dlq")
        assert [(await broker.queue_info(name)).ready for name in ("q", "q-dlq")] == [1, 1]
        for reason, moved in (("expired", "0 messages"), ("discarded", "1 message")):  # That release has this flag.
            status, said = await run(1, f"redrive q --reason {reason}")
            assert (status, said.startswith(f"{moved} moved out of q-dlq")) == (0, True), said
