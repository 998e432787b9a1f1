"""A stopping member keeps serving for the configured drain time, because load balancers react late."""

import asyncio
import signal
import time
from pathlib import Path

import grpc
import pytest

from tests.support.amqp import AmqpClient
from tests.support.client import logged_in
from tests.support.cluster import Cluster
from tests.support.waiting import wait_for, wait_until

pytestmark = pytest.mark.integration

DRAIN_S = 8.0  # more than the default
NOTICED_S = 3.0  # when a balancer has noticed it, and a client has left


async def test_leader_keeps_serving_clients_during_the_drain_period_after_sigterm(tmp_path: Path) -> None:
    with Cluster(tmp_path, settings={"SYBLINE_GRPC__DRAIN_S": str(DRAIN_S)}) as cluster:
        leader = await cluster.start_and_wait()
        others = set(cluster.members) - {leader}
        member = cluster[leader]

        async def is_unready() -> bool:
            return (await cluster.http_get(leader, "/readyz"))[0] == 503

        async with await logged_in(member.address) as client:
            await client.create_queue("drain")
            told_s = time.monotonic()
            member.signal(signal.SIGTERM)
            await wait_until(is_unready, what="load balancers are told to send no new clients")
            published = 0
            while not published or time.monotonic() - told_s < NOTICED_S:
                try:
                    await client.publish("drain", b"while it stops")
                except grpc.RpcError:
                    assert time.monotonic() - told_s >= DRAIN_S, "a call failed in the time for new clients"
                    break  # the machine stood still
                published += 1

        async def is_refused() -> bool:
            # Asked before the login, because the HTTP port closes after the gRPC port.
            unready = await is_unready()
            try:
                async with await logged_in(member.address):
                    assert unready, "a member that stops must not call itself ready again"
            except grpc.RpcError:
                return True
            return False

        await wait_until(is_refused, what="new clients are refused", poll_s=0.2)
        assert time.monotonic() - told_s >= DRAIN_S
        assert await asyncio.to_thread(member.wait_stopped) == 0
        await cluster.wait_leader(among=others)
        async with await logged_in(cluster[min(others)].address) as client:
            assert len(await client.drain("drain")) - published in (0, 1)  # a call that fails may have stored one


async def test_only_member_serves_grpc_during_a_long_amqp_drain_because_no_other_can(tmp_path: Path) -> None:
    with Cluster(tmp_path, members=1, amqp=True, settings={"SYBLINE_AMQP__DRAIN_S": "300"}) as cluster:
        member = cluster[await cluster.start_and_wait()]
        worker = AmqpClient(*await asyncio.open_connection("127.0.0.1", member.amqp_port))
        try:
            await worker.log_in()
            jobs = await worker.channel()
            await jobs.call("queue.declare", queue="jobs", durable=True)
            await jobs.call("basic.consume", queue="jobs")
            jobs.publish("jobs", b"long")
            assert (await jobs.receive()).body == b"long"
            member.signal(signal.SIGTERM)
            await wait_for(lambda: "amqp_drain_started" in member.log_text(), what="the drain of AMQP")
            async with await logged_in(member.address) as client:
                await client.create_queue("meanwhile")
            jobs.send("basic.ack", delivery_tag=1)
            assert (await worker.wait_for_end())["reply_code"] == 320
        finally:
            await worker.drop()
        assert await asyncio.to_thread(member.wait_stopped) == 0
