"""Online backups of real members into a real S3 server and a directory, and restores from them, under faults."""

import asyncio
import contextlib
import itertools
import os
import re
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path

import grpc
import pytest

import sybline
from sybline.v1 import admin_pb2, mq_pb2, queues_pb2, vhosts_pb2
from tests.support.admin_cli import ask, members, membership
from tests.support.backups import Store, succeeded
from tests.support.client import Client, logged_in
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.s3_server import BUCKET, S3Server
from tests.support.small_disks import MIB, SmallDisks
from tests.support.waiting import wait_for

pytestmark = pytest.mark.integration

PEPPER = {"SYBLINE_PASSWORDS__PEPPER": "the pepper of these tests"}
BULK = [os.urandom(MIB // 2) for _ in range(40)]  # three chunks
MakeCluster = Callable[..., Cluster]


@pytest.fixture(scope="module")
def s3(tmp_path_factory: pytest.TempPathFactory) -> Iterator[S3Server]:
    with S3Server(tmp_path_factory.mktemp("s3")) as server:
        yield server


@pytest.fixture
def store(s3: S3Server, tmp_path: Path) -> Store:
    return Store(f"s3://{BUCKET}/{tmp_path.name}", s3.endpoint)


@pytest.fixture(scope="module")
def filled(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    async def fill() -> None:
        await cluster.start_and_wait()
        async with await logged_in(cluster.addresses[0]) as client:
            await client.create_queue("bulk")
            for body in BULK:
                await client.publish("bulk", body)

    with Cluster(tmp_path_factory.mktemp("source"), settings=PEPPER) as cluster:
        asyncio.run(fill())
        yield cluster


@pytest.fixture
async def source(filled: Cluster) -> Cluster:
    await filled.restart()
    return filled


class Traffic:
    """Publishes numbered messages and acks some, through one member."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self.confirmed: set[bytes] = set()
        self.sent: set[bytes] = set()
        self.acked: set[bytes] = set()
        self.ack_sent: set[bytes] = set()

    async def run(self) -> None:
        for number in itertools.count():
            self.sent.add(body := b"order %d" % number)
            with contextlib.suppress(grpc.aio.AioRpcError):  # its outcome is unknown
                await self._client.publish("orders", body)
                self.confirmed.add(body)
                for message_id, fetched in await self._client.fetch("orders", 1) if number % 3 == 0 else ():
                    self.ack_sent.add(fetched)
                    await self._client.ack("orders", message_id)
                    self.acked.add(fetched)


@contextlib.asynccontextmanager
async def traffic_at(address: str) -> AsyncIterator[Traffic]:
    async with await logged_in(address) as client:
        await client.create_queue("orders")
        traffic = Traffic(client)
        task = asyncio.create_task(traffic.run())
        try:
            await wait_for(lambda: len(traffic.acked) > 20, what="traffic")
            yield traffic
        finally:
            task.cancel()


def chunk_keys(s3: S3Server, store: Store) -> list[str]:
    """Return the keys of all chunks, the largest first."""
    prefix = store.location.removeprefix(f"s3://{BUCKET}/")
    found = s3.client.list_objects_v2(Bucket=BUCKET, Prefix=f"{prefix}/chunks/").get("Contents", ())
    return [each["Key"] for each in sorted(found, key=lambda each: -each["Size"])]


async def test_backup_taken_under_load_restores_into_a_differently_named_cluster(
    source: Cluster, store: Store, own_cluster: MakeCluster
) -> None:
    leader = source[await source.wait_leader()]
    async with traffic_at(leader.address) as traffic, await logged_in(leader.address) as holder:
        await holder.create_queue("held", retry_limit=1)
        await holder.publish("held", b"leased during the backup")
        assert await holder.fetch("held")
        confirmed, acked = set(traffic.confirmed), set(traffic.acked)
        running = await store.start_backup(source, "--rate", "4")
        victim = int(re.search(r"member (\d+)", await running.wait_for_line("reading member"))[1])
        assert victim != leader.id, "a follower is preferred"
        await running.wait_for_line("%")
        source[victim].kill()
        ended = await running.end()
        assert len(traffic.confirmed) > len(confirmed)
    taken = succeeded(ended)
    assert "trying again" in ended.err
    assert taken["member"] != victim
    assert taken["seconds"] > taken["uploaded_bytes"] / (4 * MIB) - 1, "the rate is limited"

    password = "the password of the new cluster"
    settings = {**PEPPER, "SYBLINE_MEMBER__CLUSTER_ID": "staging", "SYBLINE_ADMIN_PASSWORD": password}
    assert succeeded(await store.restore(own_cluster(members=1, settings=settings)[1]))["voters"] == 3
    restored = own_cluster(members=1, settings=settings)
    result = succeeded(await store.restore(restored[1], "--voters", "2"))
    assert result["cluster_uid"] != taken["cluster_uid"]
    await restored.start_and_wait()
    async with Client(restored[1].address) as client:
        client.metadata = holder.metadata
        with pytest.raises(grpc.aio.AioRpcError, match="UNAUTHENTICATED"):
            await client.fetch("orders")
        await client.login(ADMIN, password)
        with pytest.raises(grpc.aio.AioRpcError, match="2 voting members"):
            await client.publish("orders", b"too early")
    (password_file := restored.directory / "password").write_text(password)
    joiner = restored.add_joiner()
    joiner.start()
    await members(restored[1].address, "add", joiner.peer_address, "--password-file", str(password_file))
    await restored.wait_serving()
    async with Client(joiner.address) as client:
        await client.login(ADMIN, password)
        orders = await client.drain("orders")
        assert await client.drain("held") == [b"leased during the backup"]
        assert await client.drain("bulk") == BULK
        await client.publish("orders", b"a new one")
    print(f"{len(confirmed)} confirmed and {len(acked)} acked before the backup, {len(orders)} restored")
    assert len(orders) == len(set(orders))
    assert confirmed - traffic.ack_sent <= set(orders) <= traffic.sent - acked


async def test_killed_backup_leaves_earlier_backups_intact_and_the_next_one_reuses_its_chunks(
    source: Cluster, store: Store, s3: S3Server
) -> None:
    def has_whole_chunk() -> bool:
        keys = chunk_keys(s3, store)
        return bool(keys) and s3.client.head_object(Bucket=BUCKET, Key=keys[0])["ContentLength"] == 8 * MIB

    running = await store.start_backup(source, "--rate", "4")
    await wait_for(has_whole_chunk, what="an uploaded chunk", deadline_s=60)
    await running.kill()
    assert await store.ids() == []
    first = await store.backup(source)
    assert first["uploaded_bytes"] < first["bytes"] - 7 * MIB
    status = await ask(source.addresses[0], "MemberStatus", admin_pb2.MemberStatusRequest())
    assert status.last_backup.id == first["id"], "the console shows it"

    for _ in range(2):  # a member serves only two backups at a time, so it must release those of killed ones
        running = await store.start_backup(source, "--rate", "1", "--full", "--keep", "1")
        await running.wait_for_line("reading member")
        await running.kill()
    assert await store.ids() == [first["id"]]
    succeeded(await store.verify())
    second = await store.backup(source, "--keep", "1")
    assert (second["member"], second["expired"]) == (first["member"], 1)
    assert second["uploaded_bytes"] < 8 * MIB
    assert await store.ids() == [second["id"]]
    succeeded(await store.verify())


async def test_damaged_object_is_reported_and_not_restored_until_a_full_backup_repairs_it(
    source: Cluster, store: Store, s3: S3Server, own_cluster: MakeCluster
) -> None:
    first = await store.backup(source)
    key = chunk_keys(s3, store)[0]
    data = bytearray(s3.client.get_object(Bucket=BUCKET, Key=key)["Body"].read())
    data[len(data) // 2] ^= 1
    s3.client.put_object(Bucket=BUCKET, Key=key, Body=bytes(data))
    verified = await store.verify("latest")
    assert (verified.status, verified.json[0]["problems"]) == (1, [f"s3://{BUCKET}/{key} fails its checksum"])

    restored = own_cluster(members=1, settings=PEPPER)
    failed = await store.restore(restored[1])
    assert failed.status == 1
    assert f"{key} fails its checksum" in failed.err
    restored[1].start()
    assert await asyncio.to_thread(restored[1].wait_stopped) == 1, "it must not start empty"
    assert "a restore has not finished" in restored[1].log_text()

    await store.backup(source, "--full")
    result = succeeded(await store.restore(restored[1], "--backup", first["id"]))
    assert succeeded(await store.restore(restored[1], "--skip-if-restored")) == result
    again = await store.restore(restored[1])
    assert (again.status, "is not empty" in again.err) == (1, True)
    await restored.start_and_wait()
    assert len((await membership(restored[1].address)).members) == 1
    async with await logged_in(restored[1].address) as client:
        assert await client.drain("bulk") == BULK


async def test_a_wrong_pepper_is_rejected_before_the_download(
    source: Cluster, store: Store, own_cluster: MakeCluster
) -> None:
    await store.backup(source)
    member = own_cluster(members=1)[1]
    for pepper in ({}, {"SYBLINE_PASSWORDS__PEPPER": "another pepper than before"}):
        ended = await store.restore(member, **pepper)
        assert (ended.status, "wrong pepper" in ended.err) == (1, True), ended.err
    assert not member.data_dir.exists()


@pytest.mark.parametrize("kind", ["s3", "directory"])
async def test_backup_to_a_store_without_free_space_fails_and_keeps_earlier_backups_intact(
    source: Cluster, tmp_path: Path, kind: str
) -> None:
    with SmallDisks(tmp_path, 1, disk_bytes=48 * MIB) as disks, contextlib.ExitStack() as stack:
        store = Store(str(disks.data_dir(1)))
        if kind == "s3":
            disks.data_dir(1).mkdir()
            server = stack.enter_context(S3Server(tmp_path / "s3", data=disks.data_dir(1)))
            store = Store(f"s3://{BUCKET}/orders", server.endpoint)
        first = await store.backup(source)
        disks.fill(1)
        ended = await (await store.start_backup(source, "--full", "--keep", "1", "--retry-for", "1")).end()
        assert (ended.status, "cannot write" in ended.err, "Traceback" in ended.err) == (1, True, False), ended.err
        assert await store.ids() == [first["id"]]
        succeeded(await store.verify())
    assert all(member.is_running for member in source.members.values())


async def test_restore_from_an_empty_store_fails_unless_an_empty_cluster_is_explicitly_allowed(
    store: Store, own_cluster: MakeCluster
) -> None:
    restored = own_cluster(members=1)
    assert "there is no backup" in (await store.restore(restored[1])).err
    mistyped = await Store("s3://no-such-bucket", store.endpoint).restore(restored[1], "--if-none", "empty")
    assert (mistyped.status, "NoSuchBucket" in mistyped.err) == (1, True), mistyped.err
    assert succeeded(await store.restore(restored[1], "--if-none", "empty"))["backup"] is None
    await restored.start_and_wait()
    async with await logged_in(restored[1].address) as client:
        await client.create_queue("orders")


async def test_wrong_s3_credentials_and_a_missing_root_role_give_clear_errors(source: Cluster, store: Store) -> None:
    ended = await (await store.start_backup(source, AWS_SECRET_ACCESS_KEY="wrong")).end()
    assert (ended.status, "SignatureDoesNotMatch" in ended.err) == (1, True), ended.err
    async with await logged_in(source.addresses[0]) as client:
        await client.call("CreateUser", mq_pb2.UserCreds(username="operator", password="a long password"))
        role = '{"role": "cluster", "actions": {"ManageCluster": "allow"}}'
        await client.call("CreateRole", mq_pb2.CreateRoleRequest(role=role))
        await client.call("AssignRole", mq_pb2.AssignRoleRequest(username="operator", role="cluster"))
    ended = await (await store.start_backup(source, "--user", "operator", SYB_PASSWORD="a long password")).end()
    assert (ended.status, "role ROOT" in ended.err) == (1, True), ended.err
    assert await store.ids() == []


async def test_a_backup_restores_each_virtual_host_with_its_policies_limits_and_error_texts(
    own_cluster: MakeCluster, tmp_path: Path
) -> None:
    def connect(cluster: Cluster, vhost: str) -> sybline.Broker:
        return sybline.connect(*cluster.addresses, username=ADMIN, password=ADMIN_PASSWORD, vhost=vhost)

    original, restored, store = own_cluster(members=1), own_cluster(members=1), Store(str(tmp_path / "store"))
    await original.start_and_wait()
    for name in ("eu", "us"):
        await ask(
            original[1].address, "Vhosts.PutVhost", vhosts_pb2.PutVhostRequest(name=name, limits={"max_queues": 1})
        )
    policy = vhosts_pb2.Policy(name="short", pattern="orders", definition='{"max-length": 5}')
    await ask(original[1].address, "Vhosts.PutPolicy", vhosts_pb2.PutPolicyRequest(policy=policy))
    for vhost in ("/", "eu", "us"):
        async with connect(original, vhost) as broker:
            await broker.create_queue("orders")
            await broker.publish("orders", vhost.encode())
            async with broker.consume("orders") as messages:
                await (await messages.receive()).nack(error="TimeoutError")
    await store.backup(original)
    succeeded(await store.verify())
    succeeded(await store.restore(restored[1]))
    await restored.start_and_wait()
    peeked = await ask(restored[1].address, "Queues.PeekMessages", queues_pb2.PeekMessagesRequest(name="orders"))
    assert [each.error for each in peeked.messages] == ["TimeoutError"]
    for vhost in ("/", "eu", "us"):
        async with connect(restored, vhost) as broker:
            info = await broker.queue_info("orders")
            assert (info.ready, info.policy) == (1, "short" if vhost == "/" else "")
            async with broker.consume("orders") as messages:
                assert (await messages.receive()).body == vhost.encode()
    listed = await ask(restored[1].address, "Vhosts.ListVhosts", vhosts_pb2.ListVhostsRequest())
    assert [(each.name, each.queues, each.limits.max_queues) for each in listed.vhosts] == [
        ("/", 1, 0),
        ("eu", 1, 1),
        ("us", 1, 1),
    ]
