"""Stores of backups with flaws that later releases prevent, and that they must still recognise."""

import os
import shutil
import tarfile
from functools import partial
from pathlib import Path
from typing import Final

from tests.support.backups import Store
from tests.support.client import logged_in
from tests.support.cluster import Cluster
from tests.support.faulty_s3 import flipped
from tests.support.stored_releases import MEMBERS
from tests.support.waiting import wait_for

ACKED: Final = b"consumed before the backup"
ABANDONED_ENTRIES: Final = 200  # More than a start and an upgrade append.


async def take(cluster: Cluster, backups: Path, archives: Path, version: int) -> dict[str, list[str]]:
    """Return the ids of the backups in each flawed store of a release, oldest first."""
    if version == 3:
        return {"corrupt": await take_corrupt(cluster, Store(str(backups / "corrupt"), program=cluster[1].program))}
    if version == 6:
        store = Store(str(backups / "rolled-back"), program=cluster[1].program)
        return {"rolled-back": await take_around_rollback(cluster, store, archives / MEMBERS)}
    return {}


async def take_corrupt(cluster: Cluster, store: Store) -> list[str]:
    """Take a good backup, and one of a damaged log, which release 0.3.0 does not notice."""
    good = await store.backup(cluster)
    async with await logged_in(cluster[1].address) as client:
        await client.create_queue("corrupt")
        await client.publish("corrupt", ACKED)
        await client.drain("corrupt")
    for member in cluster.members.values():
        [log] = await wait_for(partial(find_acked, member.data_dir), what=f"the message on member {member.id}")
        with log.open("r+b", buffering=0) as file:
            os.pwrite(file.fileno(), flipped(ACKED), log.read_bytes().index(ACKED))
    return [good["id"], (await store.backup(cluster))["id"]]


def find_acked(directory: Path) -> list[Path]:
    return [each for each in directory.rglob("log-*") if ACKED in each.read_bytes()]


async def take_around_rollback(cluster: Cluster, store: Store, earlier_disks: Path) -> list[str]:
    """Take a backup, put the archived disks back, and take another. Release 0.6.0 records no rollback."""
    async with await logged_in(cluster[1].address) as client:
        await client.create_queue("abandoned")
        for _ in range(ABANDONED_ENTRIES):
            await client.publish("abandoned", b"abandoned")
    abandoned = await store.backup(cluster)
    cluster.kill_all()
    for member in cluster.members.values():
        shutil.rmtree(member.data_dir)
    with tarfile.open(earlier_disks) as archive:
        archive.extractall(cluster.directory)
    await cluster.start_and_wait()
    return [abandoned["id"], (await store.backup(cluster))["id"]]
