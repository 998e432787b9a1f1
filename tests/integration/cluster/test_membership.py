"""Adding and removing members under load loses no confirmed message and redelivers no acked one."""

import asyncio
import signal
from pathlib import Path

import pytest

from sybline import limits
from sybline.errors import REMOVED
from sybline.v1 import admin_pb2 as admin
from tests.support.admin_cli import id_at, members, membership
from tests.support.checker import check
from tests.support.client import logged_in
from tests.support.cluster import Cluster, Member, stopwatch
from tests.support.digests import digests_of
from tests.support.load import LIGHT, Load, running_load
from tests.support.refusals import refused
from tests.support.waiting import HANG_S, wait_for, wait_until

pytestmark = pytest.mark.integration

CONFIRMS = 20  # between two steps, so that clients are served during each
LEASES = {"NODE_TTL": f"{LIGHT.lease_s:g}"}


class ChangingCluster:
    """A cluster under load whose members change."""

    def __init__(self, cluster: Cluster, load: Load) -> None:
        self.cluster = cluster
        self.load = load

    async def confirms(self) -> None:
        wanted = self.load.confirmed + CONFIRMS
        await wait_for(
            lambda: self.load.confirmed >= wanted,
            what=f"{CONFIRMS} more confirms; errors so far: {dict(self.load.refusals)}",
        )

    async def add(self) -> Member:
        """Start an empty member, add it, and use it."""
        joiner = self.cluster.add_joiner()
        joiner.start()
        await members(self._server(), "add", joiner.peer_address)
        await self.cluster.wait_serving(joiner.id)
        self.load.move_to(self.cluster.addresses)
        await self.confirms()
        return joiner

    async def remove(self, number: int) -> None:
        """Remove a member and stop it."""
        leaving = self.cluster[number]
        member = await id_at(self._server(), leaving.peer_address)
        self.cluster.forget(number)
        self.load.move_to(self.cluster.addresses)
        await members(self._server(), "remove", str(member))
        assert await asyncio.to_thread(leaving.stop) == 0
        await self.confirms()

    async def lose(self, number: int) -> None:
        """Kill a member for good and remove it."""
        lost = self.cluster.forget(number)
        await asyncio.to_thread(lost.kill)
        self.load.move_to(self.cluster.addresses)
        member = await id_at(self._server(), lost.peer_address)
        await members(self._server(), "remove", str(member))
        await self.confirms()

    async def voters(self) -> int:
        configured = (await membership(self._server())).configuration.members
        return sum(each.role == admin.MEMBER_ROLE_VOTER for each in configured)

    def _server(self) -> str:
        return self.cluster.addresses[0]


async def finish(growing: ChangingCluster) -> None:
    """End the load, empty the queues, and check the history."""
    load = growing.load
    await load.stop_publishing()
    await load.stop()
    await load.log_out()  # so that nothing is leased any more
    drained = await load.drain(quiet_s=1.0)
    digests = await digests_of(growing.cluster)
    report = check(load.history, drained=drained, lease_s=LIGHT.lease_s, digests=digests)
    print(report)
    assert report.is_clean, str(report)
    assert report.counts["confirmed"] >= 5 * CONFIRMS


async def test_replacing_all_three_members_under_load_loses_no_message(tmp_path: Path) -> None:
    with Cluster(tmp_path, settings=LEASES) as cluster:
        leader = await cluster.start_and_wait()
        followers = [number for number in cluster.members if number != leader]
        load = Load(cluster.addresses, LIGHT, seed=31)
        async with running_load(load):
            growing = ChangingCluster(cluster, load)
            await growing.confirms()
            await growing.add()  # a follower that stops cleanly
            await growing.remove(followers[0])
            await growing.lose(followers[1])  # one whose disk is gone
            await growing.add()
            await growing.add()  # the leader hands over and stops
            await growing.remove(leader)
            assert await growing.voters() == 3
            assert not {1, 2, 3} & set(cluster.members)
            await finish(growing)


async def test_new_cluster_rejects_publishes_until_it_first_reaches_the_minimum_voter_count(tmp_path: Path) -> None:
    seed = tmp_path / "seed"
    seed.mkdir()
    (seed / "member").write_text("member-1")
    (seed / "voters").write_text("2")  # as the operator writes it for three replicas
    with Cluster(tmp_path, members=1) as cluster:
        first = cluster[1]
        del first.environment["RAFT_NODE_ID"]
        first.environment["SYBLINE_MEMBER__BOOTSTRAP_SEED_FILE"] = str(seed / "member")
        await cluster.start_and_wait()
        async with await logged_in(first.address) as client:
            await client.create_queue("q")
            with refused("UNAVAILABLE", "once it has 2 voting members"):
                await client.publish("q", b"lost with one disk")
            (seed / "member").unlink()  # the operator withdraws the permission
            (seed / "voters").unlink()
            await asyncio.to_thread(first.kill)
            await cluster.restart()
            with refused("UNAVAILABLE", "once it has 2 voting members"):
                await client.publish("q", b"lost with one disk")
            joiner = cluster.add_joiner()
            joiner.start()
            await members(first.address, "add", joiner.peer_address)
            await client.publish("q", b"on two disks")
            cluster.forget(joiner.id)
            await members(first.address, "remove", str(await id_at(first.address, joiner.peer_address)))
            await asyncio.to_thread(joiner.stop)
            await cluster.restart()
            await client.publish("q", b"taken in any case")
            assert await client.drain("q") == [b"on two disks", b"taken in any case"]


async def test_clients_of_a_removed_member_get_an_error_immediately(tmp_path: Path) -> None:
    with Cluster(tmp_path, settings={"SYBLINE_GRPC__DRAIN_S": f"{HANG_S:g}"}) as cluster:
        leader = await cluster.start_and_wait()
        leaving, staying = (member for number, member in cluster.members.items() if number != leader)
        server = cluster[leader].address
        async with await logged_in(leaving.address) as client:
            await client.create_queue("q")
            await members(server, "remove", str(await id_at(server, leaving.peer_address)))

            async def knows() -> bool:
                return REMOVED in (await cluster.http_get(leaving.id, "/readyz"))[1]

            await wait_until(knows, what="the member knows that it was removed")
            took_s = []
            for call in (lambda: client.publish("q", b"a"), lambda: client.fetch("q")) * 3:
                began_s = stopwatch()
                with refused("UNAVAILABLE", "cannot communicate with non-leader nodes"):
                    await call()
                took_s.append(stopwatch() - began_s)
            assert min(took_s) < limits.LEADER_WAIT_S, "otherwise each would wait for so long"
            staying.signal(signal.SIGTERM)
            assert await asyncio.to_thread(leaving.stop) == 0
            assert staying.is_running, "a member of the cluster forwards calls for a while"
