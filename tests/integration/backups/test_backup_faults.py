"""Backups of real members under damage and in difficult stores: each one restores exactly, or is reported as bad.

BACKUP_RUNS and SEED set the number of random faults and the first seed.
"""

import asyncio
import contextlib
import itertools
import os
import random
import secrets
import shutil
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from sybline.storage.log.segment import HEADER_BYTES
from tests.support import stored_releases
from tests.support.backups import Store, succeeded
from tests.support.client import logged_in
from tests.support.cluster import STEADY, Cluster
from tests.support.faulty_s3 import CUT, FLIP, FaultyS3, flipped
from tests.support.preloaded import SMALL_FILES
from tests.support.waiting import wait_for

pytestmark = pytest.mark.integration

MakeCluster = Callable[..., Cluster]
MIB = 1 << 20
ACKED = b"consumed long ago"
BODIES = [b"in the clear", *(os.urandom(MIB // 2) for _ in range(18))]  # two chunks


async def fill(cluster: Cluster, bodies: list[bytes]) -> Cluster:
    await cluster.start_and_wait()
    async with await logged_in(cluster.addresses[0]) as client:
        await client.create_queue("orders")
        await client.publish("orders", ACKED)
        await client.drain("orders")
        for body in bodies:
            await client.publish("orders", body)
    return cluster


async def drain(cluster: Cluster) -> list[bytes]:
    await cluster.start_and_wait()
    async with await logged_in(cluster.addresses[0]) as client:
        return await client.drain("orders")


@pytest.fixture(scope="module")
def source(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("source"), settings=STEADY) as cluster:
        yield asyncio.run(fill(cluster, BODIES))


@pytest.fixture
def s3() -> Iterator[FaultyS3]:
    with FaultyS3() as server:
        yield server


@pytest.fixture
def store(s3: FaultyS3) -> Store:
    return Store("s3://backups/orders", s3.endpoint)


@contextlib.contextmanager
def flipped_on_disk(path: Path, at: int) -> Iterator[None]:
    """Flip a bit of a file for the duration of the block."""
    with path.open("r+b", buffering=0) as file:
        before = os.pread(file.fileno(), 1, at)
        os.pwrite(file.fileno(), flipped(before), at)
        try:
            yield
        finally:
            os.pwrite(file.fileno(), before, at)


def flip_acked_message(cluster: Cluster, member: int) -> contextlib.AbstractContextManager[None]:
    [log] = cluster[member].data_dir.rglob("log-*")
    return flipped_on_disk(log, log.read_bytes().index(ACKED))


async def test_backup_skips_a_member_with_a_corrupt_log_file(source: Cluster, store: Store) -> None:
    victim = (await store.backup(source))["member"]
    with flip_acked_message(source, victim):
        taken = await store.backup(source, "--keep", "1")
        assert taken["member"] != victim
        assert f"member {victim} has a damaged file" in taken["warning"]
        alone = await (await store.start("backup", "--server", source[victim].address, flag="--to")).end()
        assert (alone.status, "no member with intact files" in alone.err) == (1, True), alone.err
    assert await store.ids() == [taken["id"]]


async def test_incremental_backup_does_not_copy_corruption_in_an_already_uploaded_segment(
    own_cluster: MakeCluster, tmp_path: Path
) -> None:
    cluster, store = own_cluster(members=1, settings={SMALL_FILES: "1"}), Store(str(tmp_path / "store"))
    await fill(cluster, BODIES)
    # It has one live message, so compaction leaves it as it is.
    cold = next(each for each in cluster[1].data_dir.rglob("log-000000000[3-5]") if each.stat().st_size > MIB // 2)
    await wait_for(cold.with_suffix(".index").exists, what="the segment is cold")
    await store.backup(cluster)
    records = cold.read_bytes()[HEADER_BYTES:]  # A backup's header names no cluster UID.
    [chunk] = [each for each in (tmp_path / "store").glob("chunks/*/*") if each.read_bytes()[HEADER_BYTES:] == records]
    with flipped_on_disk(cold, 1000):
        assert not (await store.backup(cluster)).get("warning")
        succeeded(await store.verify())
        chunk.unlink()
        failed = await (await store.start_backup(cluster)).end()
        assert (failed.status, "has a damaged file" in failed.err, chunk.exists()) == (1, True, False)


async def test_release_0_3_backups_restore_unless_they_contain_corrupt_data(
    own_cluster: MakeCluster, tmp_path: Path
) -> None:
    manifest = stored_releases.load("0.3.0")
    store = Store(str(manifest.unpack(stored_releases.BACKUPS, tmp_path) / "corrupt"))
    good, corrupt = manifest.backups["corrupt"]
    verified = await store.verify()
    assert verified.status == 1
    assert {each["id"]: bool(each["problems"]) for each in verified.json} == {good: False, corrupt: True}
    succeeded(await store.run("prune", "--keep", "1", "--yes"))
    restored = own_cluster(members=1, settings=manifest.environment())
    succeeded(await store.restore(restored[1], "--backup", good))
    await restored.start_and_wait()
    async with await logged_in(restored[1].address) as client:
        assert await client.drain("old-once") == [b"stored once"]


async def test_restoring_latest_fails_if_the_original_cluster_and_a_restored_copy_both_kept_taking_backups(
    own_cluster: MakeCluster, tmp_path: Path
) -> None:
    store = Store(str(tmp_path / "store"))
    production, drill, again = (own_cluster(members=1) for _ in range(3))
    await store.backup(await fill(production, BODIES[:1]))
    succeeded(await store.restore(drill[1]))
    await drill.start_and_wait()
    copy = await store.backup(drill)
    assert (await store.verify("latest")).json[0]["id"] == copy["id"], "so far it continues the only history"
    last = await store.backup(production, "--keep", "1")
    copy = await store.backup(drill, "--keep", "1")
    stopped = await store.restore(again[1], "--if-none", "empty")
    assert (stopped.status, last["id"] in stopped.err, copy["id"] in stopped.err) == (1, True, True), stopped.err
    succeeded(await store.run("delete", copy["cluster_uid"], "--yes"))
    assert succeeded(await store.restore(again[1]))["backup"]["id"] == last["id"]
    other = own_cluster(members=1, settings={"SYBLINE_MEMBER__CLUSTER_ID": "billing"})
    assert succeeded(await store.restore(other[1], "--if-none", "empty"))["backup"] is None


async def test_restoring_an_encrypted_backup_needs_the_key_and_resumes_after_a_failed_download(
    source: Cluster, store: Store, s3: FaultyS3, own_cluster: MakeCluster, tmp_path: Path
) -> None:
    for name in ("right", "wrong"):
        (tmp_path / name).write_text(secrets.token_hex(32))
    right, wrong = (f"--encryption-key-file={tmp_path / name}" for name in ("right", "wrong"))
    s3.is_locked = True
    await store.backup(source, right)
    await store.backup(source, right, "--full")
    assert not any(BODIES[0] in data for data in s3.objects.values())
    restored = own_cluster(members=1)
    assert "is encrypted" in (await store.restore(restored[1])).err
    assert "wrong encryption key" in (await store.restore(restored[1], wrong)).err
    largest, *others = s3.keys("chunks")
    s3.fault = lambda request: "AccessDenied" if request.key in others[:2] else None
    assert (await store.restore(restored[1], right)).status == 1
    s3.fault = lambda request: "AccessDenied" if request.key == largest else None
    succeeded(await store.restore(restored[1], right))
    assert await drain(restored) == BODIES


async def test_next_backup_uploads_corrupt_and_archived_chunks_again(
    source: Cluster, store: Store, s3: FaultyS3
) -> None:
    await store.backup(source)
    shared = s3.keys("chunks")[0]
    intact = s3.objects[shared]
    s3.objects[shared] = flipped(intact)
    taken = await store.backup(source, "--keep", "1")
    assert (s3.objects[shared] == intact, await store.ids()) == (True, [taken["id"]])
    s3.archived.add(shared)
    await store.backup(source)
    assert shared not in s3.archived


async def test_lowering_retention_lets_a_backup_succeed_on_a_full_store(
    source: Cluster, store: Store, s3: FaultyS3
) -> None:
    def used() -> int:
        return sum(map(len, s3.objects.copy().values()))

    for _ in range(2):
        await store.backup(source)
    quota = used() + MIB // 2
    s3.fault = lambda request: "QuotaExceeded" if used() + len(request.body) > quota else None
    full = await (await store.start_backup(source, "--keep", "2")).end()
    assert (full.status, "sybline backup prune" in full.err) == (1, True), full.err
    assert (await store.backup(source, "--keep", "1"))["expired"] == 2


@contextlib.contextmanager
def random_damage(rng: random.Random, kind: str, cluster: Cluster, member: int, s3: FaultyS3) -> Iterator[str]:
    """Damage one place, and yield what it is."""
    if kind == "member":
        files = sorted(path for path in cluster[member].data_dir.glob("*/gen-*/*") if path.name != "reserve")
        path = rng.choice([*files, *(each for each in files if each.name.startswith("log"))])
        at = rng.randrange(len(path.read_bytes().rstrip(b"\0")) - 1)
        with flipped_on_disk(path, at):
            yield f"{path.name} at {at}"
    elif kind == "object":
        key = rng.choice([*s3.keys("chunks"), s3.keys("chunks")[0], *s3.keys("backups")])
        data = s3.objects.pop(key)
        at, how = rng.randrange(len(data)), rng.choice(["flipped", "truncated", "missing"])
        if how != "missing":
            s3.objects[key] = flipped(data, at) if how == "flipped" else data[:at]
        yield f"{key} {how} at {at}"
    else:
        fault, victim, calls = rng.choice([CUT, FLIP]), rng.randrange(70), itertools.count()
        s3.fault = lambda _: fault if next(calls) == victim else None
        yield f"request {victim} {fault}"


async def check_backups(store: Store, own_cluster: MakeCluster, confirmed: dict[str, list[bytes]]) -> Counter[str]:
    """Restore every backup, and compare the outcome with what `verify` says and with what was confirmed."""
    outcomes = Counter[str]()
    for verdict in (await store.verify()).json:
        with own_cluster(members=1) as restored:
            ended = await store.restore(restored[1], "--backup", verdict["id"])
            assert bool(ended.status) == bool(verdict["problems"]), (verdict, ended.err)
            assert "Traceback" not in ended.err
            assert ended.status or await drain(restored) == confirmed[verdict["id"]]
        shutil.rmtree(restored.directory)
        outcomes["reported as bad" if ended.status else "restored exactly"] += 1
    return outcomes


async def test_after_random_damage_each_backup_restores_exactly_or_is_reported(own_cluster: MakeCluster) -> None:
    first_seed = int(os.environ.get("SEED") or secrets.randbits(31))
    bodies, outcomes = list(BODIES), Counter[str]()
    cluster = await fill(own_cluster(settings=STEADY), bodies)
    for seed in range(first_seed, first_seed + int(os.environ.get("BACKUP_RUNS", "1"))):
        rng, kind = random.Random(seed), ("member", "object", "transfer")[seed % 3]
        await cluster.restart()
        with FaultyS3() as s3:
            store = Store("s3://backups/orders", s3.endpoint)
            before = await store.backup(cluster)
            confirmed = {before["id"]: list(bodies)}
            async with await logged_in(cluster.addresses[0]) as client:
                bodies.append(rng.randbytes(rng.randrange(1, 10_000)))
                await client.publish("orders", bodies[-1])
            with random_damage(rng, kind, cluster, before["member"], s3) as place:
                print(f"SEED={seed}: {kind}: {place}")
                await store.backup(cluster, *rng.choice([(), ("--keep", "1")]))
                confirmed = dict.fromkeys(await store.ids(), bodies) | confirmed
                found = await check_backups(store, own_cluster, confirmed)
        assert kind == "object" or not found["reported as bad"], "another member or a retry must have helped"
        outcomes.update({f"{kind}: {outcome}": count for outcome, count in found.items()})
    print(dict(outcomes))
