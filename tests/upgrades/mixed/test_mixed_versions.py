"""Members of the last release beside this tree's: a rolling upgrade, and a rollback, under load."""

import asyncio
from collections.abc import Callable
from functools import partial

import pytest

import sybline
from sybline.state_machine import versions
from sybline.v1.exchanges_pb2 import CreateExchangeRequest
from tests.faults.chaos import feature_topology
from tests.faults.chaos.feature_load import FeatureLoad
from tests.support.admin_cli import ask
from tests.support.checker import check
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.load import LIGHT, Load, running_load
from tests.support.preloaded import SMALL_FILES
from tests.support.releases import LATEST_VERSION, THIS, Release, StoredState, installed, stored_state
from tests.support.repairs import connect
from tests.support.stored_releases import has_compressed_record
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


async def test_upgrade_from_the_last_release_and_rollback_lose_nothing_under_load(
    own_cluster: Callable[..., Cluster],
) -> None:
    earlier = await asyncio.to_thread(installed)
    cluster = own_cluster(settings={"NODE_TTL": f"{LIGHT.lease_s:g}"})
    for member in cluster.members.values():
        member.program = earlier.program
    await cluster.start_and_wait()

    async with running_load(Load(cluster.addresses, LIGHT, SEED)) as load:
        for member in (1, 2):
            await replace_program(cluster, member, THIS)

        async def is_held_back() -> bool:
            seen = await membership(cluster, 1)
            because = seen.state_version_held_back_because
            return (seen.state_version, because) == (
                LATEST_VERSION,
                "member 3 (member-3) runs an earlier version of Sybline",
            )

        await wait_until(is_held_back, what="the version stays, because of the member that is not upgraded")
        async with connect(cluster[1]) as broker:
            for call in (partial(broker.store_result, "q", "job", b""), partial(broker.cancel_jobs, "job")):
                with pytest.raises(sybline.BrokerError, match="member-3") as raised:
                    await call()
                assert raised.value.reason == "MEMBERS_TOO_OLD"
            assert await broker.get_result("job") is None
        await replace_program(cluster, 1, earlier)
        mixed = await states(cluster, {1: earlier, 2: THIS, 3: earlier})
        assert len({state.digest for state in mixed.values()}) == 1, f"seed {SEED}: {mixed}"
        assert {state.version for state in mixed.values()} == {LATEST_VERSION}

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
    await assert_rollback_fails(cluster, earlier)


async def test_mixed_version_members_have_the_same_state_digest_with_all_delivery_features_in_use(
    own_cluster: Callable[..., Cluster],
) -> None:
    earlier = await asyncio.to_thread(installed)
    cluster = own_cluster()
    cluster[1].program = earlier.program
    await cluster.start_and_wait()
    login = {"username": ADMIN, "password": ADMIN_PASSWORD, "timeout": HANG_S}
    async with (
        sybline.connect(cluster[2].address, **login) as publishing,
        sybline.connect(cluster[1].address, **login) as consuming,
    ):
        await feature_topology.declare(publishing)
        delayed = CreateExchangeRequest(name=feature_topology.LATER, kind="EXCHANGE_KIND_FANOUT", delayed=True)
        await ask(cluster[2].address, "Exchanges.CreateExchange", delayed)
        await publishing.bind("reminders", exchange=feature_topology.LATER)
        load = FeatureLoad(publishing, consuming, SEED)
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
    assert {state.version for state in mixed.values()} == {LATEST_VERSION}


async def publish_on_own_stream(broker: sybline.Broker) -> None:
    async with broker.publisher() as publisher:
        await publisher.send("unrouted", b"batched", ttl=60)


async def test_last_release_reads_the_compressed_files_and_job_history_of_a_held_state_version(
    own_cluster: Callable[..., Cluster],
) -> None:
    settings = {"SYBLINE_MEMBER__MAX_STATE_VERSION": str(LATEST_VERSION), "SYBLINE_STORAGE__COMPRESS_COLD": "true"}
    cluster = own_cluster(members=1, settings=settings | {SMALL_FILES: "1"})  # Alone, it has no peer's copy to read.
    await cluster.start_and_wait()
    member, kept = cluster[1], b"compressible " * 100
    async with connect(member) as broker:
        await broker.create_queue("jobs", job_history_ms=86_400_000)
        await broker.create_queue("bulk", max_messages=1, overflow="drop_oldest")
        await broker.publish("jobs", b"[]", {"task": "shop.invoice", "id": "job-1"})
        async with broker.consume("jobs") as consumer:
            await (await consumer.receive()).ack()
        await broker.publish("jobs", kept)

        async def is_compacted() -> bool:
            await broker.publish("bulk", bytes(64 * 1024))
            return not any(member.data_dir.glob("group-0/gen-*/log-0000000001"))

        await wait_until(is_compacted, what="the first segment is compacted")
    await replace_program(cluster, 1, await asyncio.to_thread(installed))
    assert any(map(has_compressed_record, member.data_dir.rglob("cold-0000000001-*[0-9]")))
    async with connect(member) as broker, asyncio.timeout(HANG_S):
        assert [(run.id, run.outcome) for run in (await broker.job_history("jobs")).runs] == [("job-1", "done")]
        async with broker.consume("jobs") as consumer:
            assert (await consumer.receive()).body == kept


async def assert_rollback_fails(cluster: Cluster, earlier: Release) -> None:
    """Assert that the earlier release fails to start with a reason, and that the later one still works."""
    await wait_for(
        lambda: all("checkpoint_written" in m.log_text().rpartition("--- start")[2] for m in cluster.members.values()),
        what="checkpoints of the new version",
    )
    upgraded = await states(cluster, dict.fromkeys(cluster.members, THIS))
    assert len({state.digest for state in upgraded.values()}) == 1, f"seed {SEED}: {upgraded}"
    assert {state.version for state in upgraded.values()} == {versions.KNOWN}
    member = cluster[1]
    member.program = earlier.program
    member.start()
    assert await asyncio.to_thread(member.wait_stopped) in (START_STATUS, FAIL_STOP_STATUS)
    assert f"this program knows versions up to {LATEST_VERSION}" in member.log_text().rpartition("--- start")[2]
    member.program = THIS.program
    await cluster.restart()
    await cluster.wait_leader()
