"""Backups of real members whose disks go back to an earlier copy. `make test SUITE=chaos` has longer runs."""

import os
import secrets
import shutil
from pathlib import Path

import pytest

from tests.faults.chaos.rollbacks import run_rollbacks
from tests.support import stored_releases
from tests.support.backups import Store, succeeded
from tests.support.client import logged_in
from tests.support.cluster import STEADY, Cluster

pytestmark = pytest.mark.integration


async def test_backups_after_a_rollback_stay_and_latest_restores_the_new_history(tmp_path: Path) -> None:
    print(f"SEED={(seed := int(os.environ.get('SEED') or secrets.randbits(31)))}")
    assert (await run_rollbacks(tmp_path, seed, members=1, rounds=1))["recognised"] == 1


async def test_rollback_is_recognised_after_the_new_log_has_passed_the_old_end_in_the_same_term(tmp_path: Path) -> None:
    store = Store(str(tmp_path / "store"))

    async def run_and_back_up(messages: int) -> dict:
        await cluster.start_and_wait()
        async with await logged_in(member.address) as client:
            await client.create_queue(queue := f"orders-{messages}")
            for _ in range(messages):
                await client.publish(queue, b"order")
        taken = await store.backup(cluster)
        await cluster.stop_all()
        return taken

    with Cluster(tmp_path, members=1, settings=STEADY) as cluster:
        member = cluster[1]
        await run_and_back_up(1)
        shutil.copytree(member.data_dir, tmp_path / "copy")
        abandoned = await run_and_back_up(10)
        assert not abandoned["warning"]  # A restart is no rollback.
        shutil.rmtree(member.data_dir)
        shutil.copytree(tmp_path / "copy", member.data_dir)
        taken = await run_and_back_up(50)
    assert taken["index"] > abandoned["index"]
    assert f"backup {abandoned['id']} has, as after a rollback" in taken["warning"]


async def test_rollback_that_release_0_6_did_not_record_fails_latest_until_the_next_backup(tmp_path: Path) -> None:
    manifest = stored_releases.load("0.6.0")
    store = Store(str(manifest.unpack(stored_releases.BACKUPS, tmp_path) / "rolled-back"))
    abandoned, _ = manifest.backups["rolled-back"]
    assert "no clear order" in (await store.verify("latest")).err
    assert succeeded(await store.run("prune", "--keep", "1"))["deleted"] == []
    with manifest.cluster(tmp_path / "cluster") as cluster:
        await cluster.start_and_wait()
        taken = succeeded(await (await store.start_backup(cluster, "--keep", "1", **manifest.environment())).end())
    assert f"backup {abandoned} has, as after a rollback" in taken["warning"]
    assert succeeded(await store.verify("latest"))[0]["id"] == taken["id"]
    states = {each["id"]: (each["pinned"], each["before_rollback"]) for each in succeeded(await store.run("list"))}
    assert states == {abandoned: (True, True), taken["id"]: (False, False)}
