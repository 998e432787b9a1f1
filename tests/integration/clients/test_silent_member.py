"""A client fails over from a member that stops responding without closing its connections."""

import asyncio
import os
from asyncio.subprocess import PIPE

import pytest

from sybline.v1 import mq_pb2
from tests.support.client import Client
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, SYBLINE, Cluster
from tests.support.waiting import HANG_S

pytestmark = pytest.mark.integration

MOVED_S = HANG_S  # pings find it within 15 s; without them the command ends by its own time, after one message


async def test_consume_fails_over_from_an_unresponsive_member(cluster: Cluster, client: Client) -> None:
    queue = mq_pb2.QueueInfo(routingKey="silence", name="silence", size=10, retryLimit=3)
    await client.call("CreateQueue", queue)
    leader = await cluster.wait_leader()
    silent = next(member for member in cluster.members if member != leader)
    server = f"ipv4:{cluster[silent].address},{cluster[leader].address}"
    async with Client(cluster[leader].address) as publisher:
        publisher.metadata = client.metadata
        process = await asyncio.create_subprocess_exec(
            str(SYBLINE),
            "consume",
            "silence",
            "--count",
            "2",
            "--timeout",
            f"{MOVED_S:g}",
            "--server",
            server,
            "--user",
            ADMIN,
            env={**os.environ, "SYB_PASSWORD": ADMIN_PASSWORD},
            stdout=PIPE,
            stderr=PIPE,
        )
        assert process.stdout is not None
        await publisher.publish("silence", b"before")
        assert await asyncio.wait_for(process.stdout.readline(), HANG_S) == b"before\n"
        cluster[silent].pause()
        await publisher.publish("silence", b"after")
        out, err = await asyncio.wait_for(process.communicate(), MOVED_S + HANG_S)
    assert (process.returncode, out, err) == (0, b"after\n", b"")
