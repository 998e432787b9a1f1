"""On a full disk, publishes are rejected, other calls work, and no confirmed message is lost (Z-5)."""

from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import grpc
import pytest

from tests.support.client import Client, logged_in
from tests.support.cluster import STEADY, Cluster
from tests.support.refusals import refused
from tests.support.small_disks import BTRFS_BYTES, SmallDisks
from tests.support.waiting import wait_until

pytestmark = pytest.mark.integration
QUEUE = "full-disk"
PASSING = (grpc.StatusCode.RESOURCE_EXHAUSTED, grpc.StatusCode.UNAVAILABLE)


@pytest.fixture
def disks(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[SmallDisks]:
    """A small disk for each of three members: tmpfs, unless the test asks for btrfs."""
    is_btrfs = getattr(request, "param", "tmpfs") == "btrfs"
    options: dict[str, Any] = {"file_system": "btrfs", "disk_bytes": BTRFS_BYTES} if is_btrfs else {}
    with SmallDisks(tmp_path / "disks", 3, **options) as disks:
        yield disks


@pytest.fixture
async def cluster(tmp_path: Path, disks: SmallDisks) -> AsyncIterator[Cluster]:
    """Three members, each on a small disk of its own."""
    with Cluster(tmp_path / "members", settings=STEADY) as cluster:
        for number, member in cluster.members.items():
            member.environment["DATA_DIR"] = str(disks.data_dir(number))
        await cluster.start_and_wait()
        yield cluster


class Publisher:
    """Publishes numbered messages and remembers which were acknowledged."""

    def __init__(self, client: Client) -> None:
        self.client = client
        self.acknowledged: list[bytes] = []
        self._sent = 0

    async def publish(self) -> None:
        """Publish one message, and count it only if it is acknowledged."""
        self._sent += 1
        body = f"{self._sent:06}".encode()
        await self.client.publish(QUEUE, body)
        self.acknowledged.append(body)

    async def until_refused_for(self, *members: int) -> None:
        """Publish until a disk alarm of one of these members causes a rejection."""
        texts = {f"disk is almost full on member {member}" for member in members}

        async def is_refused() -> bool:
            error = await self._error_of_one()
            if error is None or error.code() == grpc.StatusCode.UNAVAILABLE:  # no leader, after a start
                return False
            assert error.code() == grpc.StatusCode.RESOURCE_EXHAUSTED
            assert error.details() in texts
            return True

        await wait_until(is_refused, what=f"a refused publish: {texts}")

    async def until_accepted(self) -> None:
        """Retry a publish through disk alarms and elections until it is confirmed."""

        async def is_accepted() -> bool:
            error = await self._error_of_one()
            assert error is None or error.code() in PASSING, error
            return error is None

        await wait_until(is_accepted, what="an acknowledged publish")

    async def _error_of_one(self) -> grpc.aio.AioRpcError | None:
        try:
            await self.publish()
        except grpc.aio.AioRpcError as error:
            return error
        return None

    def require_all(self, found: list[bytes]) -> None:
        """Require each acknowledged message once, in order; one of unknown outcome may be there, too."""
        assert len(set(found)) == len(found)
        acknowledged = set(self.acknowledged)
        assert [body for body in found if body in acknowledged] == self.acknowledged


async def until_another_leads(cluster: Cluster, full: int) -> int:
    return await cluster.wait_leader(among={1, 2, 3} - {full})


async def test_leader_with_a_full_disk_yields_and_two_full_disks_reject_only_publishes(
    cluster: Cluster, disks: SmallDisks
) -> None:
    full = await cluster.wait_leader()
    follower = full % 3 + 1
    async with await logged_in(cluster[follower].address) as client:
        await client.create_queue(QUEUE)
        publisher = Publisher(client)
        for _ in range(50):
            await publisher.publish()
        disks.fill(full)
        await until_another_leads(cluster, full)
        await publisher.until_accepted()

        disks.fill(follower)
        await publisher.until_refused_for(full, follower)
        leader = await cluster.wait_leader(among={follower % 3 + 1})

        taken = await client.fetch(QUEUE, 20)
        assert [body for _, body in taken] == publisher.acknowledged[:20]
        await client.batch_ack(QUEUE, [message for message, _ in taken])
        await client.create_queue("made-on-a-full-disk")
        async with await logged_in(cluster[leader].address) as other:
            [(message, _)] = await other.fetch(QUEUE, 1)
            await other.nack(QUEUE, message)
            with refused("RESOURCE_EXHAUSTED", f"disk is almost full on member {min(full, follower)}"):
                await other.publish(QUEUE, b"not taken")
        assert await cluster.wait_leader() == leader

        disks.free(full)
        await publisher.until_accepted()
        assert sorted(await client.drain(QUEUE)) == publisher.acknowledged[20:]
    assert await cluster.stop_all() == {1: 0, 2: 0, 3: 0}


async def test_killed_member_restarts_on_a_full_disk_without_losing_acknowledged_messages(
    cluster: Cluster, disks: SmallDisks
) -> None:
    full = await cluster.wait_leader()
    others = {1, 2, 3} - {full}
    async with await logged_in(cluster[min(others)].address) as client:
        await client.create_queue(QUEUE)
        publisher = Publisher(client)
        await publisher.publish()
        disks.fill(full)
        await until_another_leads(cluster, full)

        cluster[full].kill()
        disks.fill_without_reserve(full)
        await cluster.restart(full)
        # Whenever it looks for room, the file exists for a moment.

        async def lacks_reserve() -> bool:
            return not disks.has_reserve(full)

        await wait_until(lacks_reserve, what="a member without a reserve")
        await cluster.wait_leader()
        await publisher.until_accepted()

        low = max(others)
        disks.fill(low)  # a second one: soon no majority could write
        await publisher.until_refused_for(full, low)
        assert await cluster.stop_all() == {1: 0, 2: 0, 3: 0}
        cluster.start()
        await cluster.wait_serving()
        await publisher.until_refused_for(full, low)
        taken = await client.fetch(QUEUE, 1)
        await client.batch_ack(QUEUE, [message for message, _ in taken])

        disks.free(full)
        disks.free(low)
        await publisher.until_accepted()
        settled = [body for _, body in taken]
        publisher.require_all(settled + await client.drain(QUEUE))


@pytest.mark.parametrize("disks", ["btrfs"], indirect=True)
async def test_consumer_acks_and_a_member_restart_succeed_on_full_btrfs_disks(
    cluster: Cluster, disks: SmallDisks
) -> None:
    async with await logged_in(cluster[1].address) as client:
        await client.create_queue(QUEUE)
        publisher = Publisher(client)
        for _ in range(50):
            await publisher.publish()
        for member in cluster.members:
            disks.fill(member)
        for body in publisher.acknowledged[:20]:
            [(message, fetched)] = await client.fetch(QUEUE, 1)
            assert fetched == body
            await client.ack(QUEUE, message)

        cluster[3].kill()
        disks.fill_without_reserve(3)
        await cluster.restart(3)
        assert await client.drain(QUEUE) == publisher.acknowledged[20:]
    assert "disk_copies_on_write" not in cluster[1].log_text()
    assert await cluster.stop_all() == {1: 0, 2: 0, 3: 0}
