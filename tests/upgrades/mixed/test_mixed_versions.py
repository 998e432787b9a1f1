"""Mixed-version clusters: rolling upgrade and rollback under load."""

import asyncio
from collections.abc import Callable

import grpc
import pytest

import sybline
from tests.faults.chaos import feature_topology
from tests.faults.chaos.feature_load import FeatureLoad
from tests.support.checker import check
from tests.support.client import Client
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.load import LIGHT, Load, running_load
from tests.support.releases import (
    FIRST,
    SECOND,
    THIS,
    Release,
    StoredState,
    installed,
    since,
    stored_state,
)
from tests.support.streams import frame, publish_frame, routed_frame, stream
from tests.support.upgrades import membership, replace_program, wait_for_newest_version
from tests.support.waiting import HANG_S, wait_for, wait_until

pytestmark = [pytest.mark.integration, pytest.mark.timeout(1500)]  # a minute on two idle cores
SEED = 18
CLUSTER_ID = "sybline"
START_STATUS, FAIL_STOP_STATUS = 1, 70


async def states(cluster: Cluster, releases: dict[int, Release]) -> dict[int, StoredState]:
    """Kill all members and return the state that each one's release finds on its disk, all up to the same entry."""
    cluster.kill_all()

    async def state(member: int, until: int | None = None) -> StoredState:
        directory = cluster[member].data_dir
        return await asyncio.to_thread(stored_state, releases[member], directory, cluster_id=CLUSTER_ID, until=until)

    found = {member: await state(member) for member in releases}
    last = min(each.last for each in found.values())
    return {member: each if each.last == last else await state(member, last) for member, each in found.items()}


async def test_upgrade_from_release_0_1_and_rollback_work_under_load(own_cluster: Callable[..., Cluster]) -> None:
    first = await asyncio.to_thread(installed, FIRST)
    cluster = own_cluster(settings={"NODE_TTL": f"{LIGHT.lease_s:g}"})
    for member in cluster.members.values():
        member.program = first.program
    await cluster.start_and_wait()

    async with running_load(Load(cluster.addresses, LIGHT, SEED)) as load:
        for member in (1, 2):
            await replace_program(cluster, member, THIS)

        async def held_back_by_the_last() -> bool:
            seen = await membership(cluster, 1)
            because = seen.state_version_held_back_because
            return (seen.state_version, because) == (1, "member 3 (member-3) runs an earlier version of Sybline")

        await wait_until(held_back_by_the_last, what="the version stays, because of the member that is not upgraded")
        await replace_program(cluster, 1, first)
        mixed = await states(cluster, {1: first, 2: THIS, 3: first})
        assert len({state.digest for state in mixed.values()}) == 1, f"seed {SEED}: {mixed}"
        assert {state.version for state in mixed.values()} == {1}

        await cluster.restart()
        for member in (1, 3):
            await replace_program(cluster, member, THIS)
        await wait_for_newest_version(cluster)
        await load.stop()
        await load.log_out()  # so that nothing is leased any more
        drained = await load.drain(quiet_s=1.0)
    report = check(load.history, drained=drained, lease_s=LIGHT.lease_s)
    assert report.is_clean, f"seed {SEED}: {report}"
    assert load.confirmed > 0
    print(f"seed {SEED}: {report.summary()}")
    await assert_rollback_fails(cluster, first)


async def test_upgrade_from_release_0_2_and_rollback_work_under_load(own_cluster: Callable[..., Cluster]) -> None:
    second = await asyncio.to_thread(installed, SECOND)
    cluster = own_cluster(settings={"NODE_TTL": f"{LIGHT.lease_s:g}"})
    for member in cluster.members.values():
        member.program = second.program
    await cluster.start_and_wait()
    async with running_load(Load(cluster.addresses, LIGHT, SEED)) as load:
        for member, release in ((1, THIS), (2, THIS), (1, second)):
            await replace_program(cluster, member, release)
        mixed = await states(cluster, {1: second, 2: THIS, 3: second})
        assert len({state.digest for state in mixed.values()}) == 1, f"seed {SEED}: {mixed}"
        assert {state.version for state in mixed.values()} == {2}
        await cluster.restart()
        for member in (1, 3):
            await replace_program(cluster, member, THIS)
        await wait_for_newest_version(cluster)
        await load.stop()
        await load.log_out()
        drained = await load.drain(quiet_s=1.0)
    report = check(load.history, drained=drained, lease_s=LIGHT.lease_s)
    assert report.is_clean, f"seed {SEED}: {report}"
    assert load.confirmed > 0
    await assert_rollback_fails(cluster, second)


@pytest.mark.parametrize(("version", "commit"), list(enumerate(since(3), 3)))
async def test_mixed_version_members_have_the_same_state_digest_with_all_delivery_features_in_use(
    own_cluster: Callable[..., Cluster], commit: str, version: int
) -> None:
    earlier = await asyncio.to_thread(installed, commit)
    cluster = own_cluster()
    cluster[1].program = earlier.program
    await cluster.start_and_wait()

    async def has_features() -> bool:
        return (await membership(cluster, 2)).state_version == version

    await wait_until(has_features, what=f"state version {version}")
    login = {"username": ADMIN, "password": ADMIN_PASSWORD, "timeout": HANG_S}
    async with (
        sybline.connect(cluster[2].address, **login) as publishing,
        sybline.connect(cluster[1].address, **login) as consuming,
    ):
        await feature_topology.declare(publishing, flow_control=False)
        load = FeatureLoad(publishing, consuming, SEED, flow_control=False)
        async with asyncio.TaskGroup() as workers:
            consumers = [workers.create_task(each) for each in load.consumers()]
            publishers = [workers.create_task(each) for each in load.publishers()]
            async with asyncio.timeout(HANG_S):
                while not load.activity["dead letters, expired"] or load.confirmed < 300:
                    # Several streams at once make the new member batch their frames.
                    await asyncio.gather(*(publish_on_own_stream(publishing) for _ in range(5)))
                    assert cluster[1].is_running, cluster.log_tails()
            load.stop_publishing()
            await asyncio.wait(publishers)
            for task in consumers:
                task.cancel()
    mixed = await states(cluster, {1: earlier, 2: THIS, 3: THIS})
    assert len({state.digest for state in mixed.values()}) == 1, f"seed {SEED}: {mixed}"
    assert {state.version for state in mixed.values()} == {version}


async def publish_on_own_stream(broker: sybline.Broker) -> None:
    async with broker.publisher() as publisher:
        await publisher.send("unrouted", b"batched", ttl=60)


async def test_delayed_publish_is_rejected_while_a_member_runs_release_0_2(
    own_cluster: Callable[..., Cluster],
) -> None:
    cluster = own_cluster()
    cluster[1].program = (await asyncio.to_thread(installed, SECOND)).program
    await cluster.start_and_wait()

    async def has_streams() -> bool:
        return (await membership(cluster, 2)).state_version == 2

    await wait_until(has_streams, what="state version 2")
    async with Client(cluster[1].address) as old, Client(cluster[2].address) as new:
        await old.login()
        await new.login()
        await new.create_queue("q")
        for client, code, text in (
            (old, grpc.StatusCode.INVALID_ARGUMENT, "there is no routing key of number 0"),
            (new, grpc.StatusCode.FAILED_PRECONDITION, "member 1 (member-1) runs an earlier version of Sybline"),
        ):
            async with stream(client, "Publish") as publish:
                await publish.write(routed_frame(1, b"later", delays_ms=[60_000]))
                ended = await publish.fails_with()
                assert ended[0] is code
                assert text in ended[1]
        response = await publish_frame(new, frame(1, b"", b"now"))
        assert [(each.sequence, each.text) for each in response.refusals] == [(1, "data must contain some information")]
        assert [body for _, body in await old.fetch("q")] == [b"now"]


async def assert_rollback_fails(cluster: Cluster, earlier: Release) -> None:
    """Assert that the earlier release fails to start with a reason, and that the later one still works."""
    await wait_for(
        lambda: all("checkpoint_written" in m.log_text().rpartition("--- start")[2] for m in cluster.members.values()),
        what="checkpoints of the new version",
    )
    upgraded = await states(cluster, dict.fromkeys(cluster.members, THIS))
    assert len({state.digest for state in upgraded.values()}) == 1, f"seed {SEED}: {upgraded}"
    member = cluster[1]
    member.program = earlier.program
    member.start()
    assert await asyncio.to_thread(member.wait_stopped) in (START_STATUS, FAIL_STOP_STATUS)
    # It stops at the mirrors first. Following its advice must neither let it start nor harm the later release.
    assert "/mirror-" in member.log_text().splitlines()[-1]
    for mirror in member.data_dir.glob("group-0/gen-*/mirror-*"):
        mirror.unlink()
    member.start()
    assert await asyncio.to_thread(member.wait_stopped) in (START_STATUS, FAIL_STOP_STATUS)
    assert "the checkpoint cannot be read by this version" in member.log_text().splitlines()[-1]
    member.program = THIS.program
    await cluster.restart()
    await cluster.wait_leader()
