"""Kills, pauses and restarts of real members (C-6)."""

import asyncio
import time
from collections.abc import Callable

import grpc
import pytest

from tests.support.client import Client, Metadata, outcome_of
from tests.support.cluster import Cluster
from tests.support.waiting import HANG_S, wait_until

pytestmark = pytest.mark.integration
SERVING, NOT_SERVING = b"\x08\x01", b"\x08\x02"  # answers of grpc.health.v1


async def assert_same_applied(cluster: Cluster) -> None:
    """Wait until every member applied the same index and counts the same messages."""

    async def agreed() -> bool:
        pages = [await cluster.metrics(member) for member in cluster.members]
        applied = {page.get("sybline_raft_applied_index") for page in pages}
        counts = {
            tuple(sorted((k, v) for k, v in page.items() if k.startswith("sybline_queue_messages"))) for page in pages
        }
        return None not in applied and len(applied) == 1 and len(counts) == 1

    await wait_until(agreed, what="members that agree", poll_s=0.2)


async def test_confirmed_publishes_survive_killing_all_members(cluster: Cluster, client: Client) -> None:
    await client.create_queue("r1")
    bodies = [f"r1-{number}".encode() for number in range(1_000)]
    for start in range(0, 900, 100):
        await client.publish_batch([("r1", body) for body in bodies[start : start + 100]])
    for body in bodies[900:]:
        await client.publish("r1", body)
    cluster.kill_all()
    await cluster.restart()
    async with Client(cluster.addresses[2]) as elsewhere:
        elsewhere.metadata = client.metadata  # the session survived, too
        assert await elsewhere.drain("r1") == bodies
    await assert_same_applied(cluster)


async def test_clean_shutdown_keeps_all_data_and_exits_with_zero(cluster: Cluster, client: Client) -> None:
    await client.create_queue("clean-stop")
    await client.publish_batch([("clean-stop", b"a"), ("clean-stop", b"b")])
    [(held, _)] = await client.fetch("clean-stop", 1)
    assert await cluster.stop_all() == {1: 0, 2: 0, 3: 0}
    await cluster.restart()
    async with Client(cluster.addresses[1]) as elsewhere:
        elsewhere.metadata = client.metadata
        await elsewhere.ack("clean-stop", held)
        assert await elsewhere.drain("clean-stop") == [b"b"]


async def test_nothing_is_confirmed_while_both_followers_are_suspended(cluster: Cluster, metadata: Metadata) -> None:
    leader = await cluster.wait_leader()
    async with Client(cluster[leader].address) as client:
        client.metadata = metadata
        await client.create_queue("r2")
        for follower in set(cluster.members) - {leader}:
            cluster[follower].pause()
        with pytest.raises(grpc.aio.AioRpcError) as info:
            await client.publish("r2", b"unconfirmed", timeout_s=3.0)
        assert info.value.code() in (
            grpc.StatusCode.DEADLINE_EXCEEDED,
            grpc.StatusCode.UNAVAILABLE,
            grpc.StatusCode.UNKNOWN,
        )
        with pytest.raises(grpc.aio.AioRpcError):
            await client.fetch("r2", timeout_s=3.0)
        for follower in set(cluster.members) - {leader}:
            cluster[follower].resume()
        await cluster.wait_leader()
        got = await client.drain("r2")
        assert got in ([], [b"unconfirmed"])
        if outcome_of(info.value) == "failed":
            assert got == []


async def test_suspended_leader_is_replaced_and_loses_no_confirmed_publish_after_resuming(
    cluster: Cluster, metadata: Metadata
) -> None:
    old = await cluster.wait_leader()
    others = set(cluster.members) - {old}
    async with Client(cluster[old].address) as client:
        client.metadata = metadata
        await client.create_queue("r4")
        cluster[old].pause()
        late = asyncio.ensure_future(client.publish("r4", b"sent to the stopped leader", timeout_s=8.0))
        new = await cluster.wait_leader(among=others)
        async with Client(cluster[new].address) as elsewhere:
            elsewhere.metadata = metadata
            await elsewhere.publish("r4", b"under the new leader")
        cluster[old].resume()
        outcome = "ok"
        try:
            await late
        except grpc.aio.AioRpcError as error:
            outcome = outcome_of(error)
        await cluster.wait_leader()
        got = await client.drain("r4")
    assert b"under the new leader" in got
    assert (b"sent to the stopped leader" in got) or outcome != "ok"


async def test_suspended_follower_does_not_block_clients_and_catches_up_after_resuming(
    cluster: Cluster, metadata: Metadata
) -> None:
    leader = await cluster.wait_leader()
    follower = min(set(cluster.members) - {leader})
    async with Client(cluster[leader].address) as client:
        client.metadata = metadata
        await client.create_queue("r6")
        cluster[follower].pause()
        times_s = sorted([await publish_timed(client, "r6") for _ in range(300)])
        assert times_s[150] < 1.0, "whatever waits for a silent member waits for a second at least"
        cluster[follower].resume()
        await assert_same_applied(cluster)
        async with Client(cluster[follower].address) as behind:
            behind.metadata = metadata
            assert len(await behind.drain("r6")) == 300


async def publish_timed(client: Client, queue: str) -> float:
    """Publish a message, and return how long that took."""
    start = time.monotonic()
    await client.publish(queue, b"timed")
    return time.monotonic() - start


async def test_leader_in_a_minority_partition_steps_down_and_confirms_no_publish(
    own_cluster: Callable[..., Cluster],
) -> None:
    cluster = own_cluster()
    await cluster.start_and_wait()
    cluster.kill_all()
    cluster.route_through_proxies()
    assert cluster.network is not None
    old = await cluster.start_and_wait()
    others = set(cluster.members) - {old}
    async with Client(cluster[old].address, timeout_s=HANG_S) as inside:
        metadata = await inside.login()
        await inside.create_queue("split")
        cluster.network.isolate(old)
        new = await cluster.wait_leader(among=others)
        async with Client(cluster[new].address) as majority:
            majority.metadata = metadata
            await majority.publish("split", b"majority")
        await wait_until(lambda: _says_no(cluster, old), what="the old leader steps down")
        await wait_until(lambda: _knows_no_leader(cluster, old), what="it knows that no other leads it")
        began = time.monotonic()
        calls = (inside.publish("split", b"minority"), inside.fetch("split"))
        for error in await asyncio.gather(*calls, return_exceptions=True):
            assert isinstance(error, grpc.aio.AioRpcError), error
            assert error.code() == grpc.StatusCode.UNAVAILABLE
            assert error.details() == "cannot communicate with non-leader nodes"
        assert time.monotonic() - began < HANG_S / 2, "they do not wait for as long as a call may last"
        await wait_until(lambda: _is_healthy(inside, NOT_SERVING), what="NOT_SERVING")
        cluster.network.heal()
        await cluster.wait_leader()
        await wait_until(lambda: _is_healthy(inside, SERVING), what="SERVING")
        await assert_same_applied(cluster)
        assert await inside.drain("split") == [b"majority"]


async def test_at_most_one_member_claims_leadership_during_an_election(cluster: Cluster) -> None:
    old = await cluster.wait_leader()
    await asyncio.to_thread(cluster[old].kill)
    others = sorted(set(cluster.members) - {old})
    new = None
    until = time.monotonic() + HANG_S
    while new is None and time.monotonic() < until:
        answers = await asyncio.gather(*(cluster.says_leader(m, timeout_s=HANG_S) for m in others))
        assert None not in answers, "IsLeaderNode is always answered"
        assert sum(1 for answer in answers if answer) <= 1
        new = next((m for m, answer in zip(others, answers, strict=True) if answer), None)
    assert new is not None


async def _is_healthy(client: Client, status: bytes) -> bool:
    """Return whether gRPC's health check says this of a member."""
    check = client.channel.unary_unary("/grpc.health.v1.Health/Check")
    return bool(await check(b"", timeout=HANG_S) == status)


async def _knows_no_leader(cluster: Cluster, member: int) -> bool:
    return "no leader is known" in (await cluster.http_get(member, "/readyz"))[1]


async def _says_no(cluster: Cluster, member: int) -> bool:
    return await cluster.says_leader(member, timeout_s=10.0) is False
