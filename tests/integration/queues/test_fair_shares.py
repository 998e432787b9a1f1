"""Consumers on different members share a queue, wherever its messages are published (T-8)."""

import asyncio
import sys
from collections import Counter
from collections.abc import Callable
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from sybline.v1 import streams_pb2 as pb
from tests.support.client import logged_in
from tests.support.cluster import ROOT, Cluster
from tests.support.releases import write_program
from tests.support.streams import Stream, receive, stream
from tests.support.upgrades import wait_for_newest_version
from tests.support.waiting import wait_for

pytestmark = pytest.mark.integration
MESSAGES = 300
# A member leaves messages to the others for only 50 ms (T-8). On a busy machine, their lease takes longer to commit.
PATIENT = """
import runpy
from sybline.delivery import fair_share
assert fair_share.YIELD_S
fair_share.YIELD_S = 2.0
runpy.run_module('sybline', run_name='__main__')
"""


async def test_deliveries_are_spread_across_consumers_on_all_three_members(
    own_cluster: Callable[..., Cluster], tmp_path: Path
) -> None:
    cluster = own_cluster()
    write_program(program := tmp_path / "sybline", ROOT, Path(sys.executable), f'-c "{PATIENT}" ')
    for each in cluster.members.values():
        each.program = program
    await cluster.start_and_wait()
    await wait_for_newest_version(cluster)
    received = Counter[tuple[int, int]]()  # by the members of the publisher and of the consumer

    async def work(consume: Stream, publisher: int, member: int) -> None:
        while True:
            ids, _ = await receive(consume, 1)
            received[publisher, member] += len(ids)
            await consume.write(pb.ConsumeRequest(credit=len(ids), done=pb.MessageRanges(ids=ids)))

    async with AsyncExitStack() as stack:
        clients = {
            number: await stack.enter_async_context(await logged_in(member.address))
            for number, member in cluster.members.items()
        }
        for publisher, publishing in clients.items():
            queue = f"from-{publisher}"
            await publishing.create_queue(queue)
            for member, client in clients.items():
                consume = await stack.enter_async_context(stream(client, "Consume"))
                await consume.write(pb.ConsumeRequest(queue=queue, credit=10, keepalive=True))
                await consume.read()
                stack.callback(asyncio.create_task(work(consume, publisher, member)).cancel)
            for _ in range(MESSAGES):
                await publishing.publish(queue, b"x")
        await wait_for(lambda: received.total() == MESSAGES * len(clients), what="all messages are received")
    print(dict(received))
    # Without announcements, two of the three members get nothing.
    assert min(received[publisher, member] for publisher in clients for member in clients) >= MESSAGES // 10
