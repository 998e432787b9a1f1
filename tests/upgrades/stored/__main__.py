"""Writes `tests/data/releases/VERSION/` with a release's own program: `python -m tests.upgrades.stored COMMIT`.

Run it once, when a release is pinned. No test runs it, and its output never has to change.

Three members store all of `contents.py` and `transient.py` twice: before their last checkpoint, and in the log after
it. They are killed, and their directories are archived. Then the release starts on them again, takes the backups, and
answers the questions. It also restores a backup, and answers them there. Another restore is archived before and after
its first checkpoint.
"""

import argparse
import asyncio
import contextlib
import json
import re
import shlex
import shutil
import subprocess
import tarfile
import tempfile
import time
from collections.abc import AsyncIterator, Iterable, Iterator
from pathlib import Path
from typing import Any, Final

import msgspec
import yaml

from sybline.delivery.consumers import RENEW_S
from tests.support import stored_releases
from tests.support.backups import Store, succeeded
from tests.support.client import logged_in
from tests.support.cluster import STEADY, Cluster, Member
from tests.support.issuer import Issuer
from tests.support.redis_server import RedisServer
from tests.support.releases import Release, installed, stored_state
from tests.support.stored_releases import CLUSTER_ID, KEY_FILE, PEER_PORTS, SETTINGS, Manifest, Question
from tests.support.waiting import HANG_S, wait_for, wait_until
from tests.upgrades.stored import flawed_backups, inventory, small_files, transient
from tests.upgrades.stored.calls import answer, call
from tests.upgrades.stored.contents import KINDS, create_queue
from tests.upgrades.stored.scene import Scene

COMPRESSING: Final = (1, 2)  # The third member keeps its cold files uncompressed.
BULK_MESSAGES, BULK_KEPT_EVERY = 48, 8


def build_cluster(place: Path, program: Path, version: int, *, members: int = 3) -> Cluster:
    settings = STEADY | SETTINGS if members > 1 else SETTINGS
    cluster = Cluster(place, members=members, settings=settings, amqp=version >= 3, management=version >= 11)
    for member in cluster.members.values():
        member.program = program
        del member.environment["SYBLINE_GRPC__DRAIN_S"]  # The first releases reject it.
        if members > 1:
            addresses = {each: f"127.0.0.1:{port}" for each, port in PEER_PORTS.items()}
            member.environment |= {
                "RAFT_PORT": str(PEER_PORTS[member.id]),
                "SYBLINE_MEMBER__ADDRESS": addresses.pop(member.id),
                "ADDRESSES": ",".join(addresses.values()),
                "SYBLINE_STORAGE__COMPRESS_COLD": str(member.id in COMPRESSING).lower(),
            }
    return cluster


def write_program(release: Release, program: Path) -> Path:
    program.write_text(f'#!/bin/sh\nexec {shlex.join([str(release.python), "-P", small_files.__file__])} "$@"\n')
    program.chmod(0o755)
    return program


async def store_contents(scene: Scene) -> None:
    async def has_its_version() -> bool:
        return (await scene.do("Admin.ListMembers")).membership.state_version == scene.version

    if scene.version > 1:
        await wait_until(has_its_version, what=f"state version {scene.version}")
    for version, kind in KINDS:
        if version <= scene.version:
            await kind(scene)
    await transient.store(scene)


async def make_cold(scene: Scene) -> None:
    """Bury the contents under messages of which few stay, until every member has compacted them."""
    kept, dropped = await create_queue(scene, "bulk"), await create_queue(scene, "acked")
    scene.deliver(kept)
    for number in range(BULK_MESSAGES):
        await scene.client.publish(dropped if number % BULK_KEPT_EVERY else kept, f"bulk {number}, ".encode() * 200)
    await scene.client.drain(dropped)
    last = (await scene.do("Admin.MemberStatus")).last_index
    members = scene.cluster.members.values()
    # Each needs its own login, because one keeps its sessions in Redis.
    clients = [await scene.until_killed.enter_async_context(await logged_in(each.address)) for each in members]

    async def is_cold() -> bool:
        await scene.client.publish(dropped, bytes(small_files.SEGMENT_BYTES // 4))
        await scene.client.drain(dropped)
        firsts = [(await call(each, "Admin.MemberStatus", {}, {})).first_index for each in clients]
        return min(firsts) > last and all(any(each.data_dir.rglob("cold-*")) for each in members)

    await wait_until(is_cold, what="cold files on all members", poll_s=0.3)


@contextlib.asynccontextmanager
async def killed_afterwards(cluster: Cluster, version: int, prefix: str, issuer: Issuer) -> AsyncIterator[Scene]:
    """Start the members, and kill them at the end while the clients of the scene are still connected."""
    await cluster.start_and_wait()
    async with await logged_in(cluster[1].address) as client, contextlib.AsyncExitStack() as clients:
        try:
            yield Scene(cluster, client, version, prefix, issuer, clients)
        finally:
            cluster.kill_all()


@contextlib.contextmanager
def keeping_sessions_in_redis(member: Member, version: int) -> Iterator[None]:
    """Give a member a Redis for its sessions, if its release can use one."""
    redis, before = RedisServer(member.directory / "redis").start(), member.environment
    settings = {"SYBLINE_SESSIONS__STORE": "redis", "SYBLINE_SESSIONS__REALM": "stored"}
    if version >= 2:
        member.environment = before | settings | {"REDIS_IP": f"redis://127.0.0.1:{redis.port}"}
    try:
        yield
    finally:
        redis.stop()
        member.environment = before


async def fill(cluster: Cluster, version: int, issuer: Issuer) -> tuple[list[Question], list[Question]]:
    """Store everything twice, kill the members, and return the questions."""
    members = cluster.members.values()
    for member in members:
        member.environment |= {small_files.EAGER: "1"} | (issuer.environment() if version >= 5 else {})
    async with killed_afterwards(cluster, version, "old", issuer) as old:
        await store_contents(old)
        if version >= 9:
            await wait_for(lambda: any(small_files.MERGED in each.log_text() for each in members), what="a merge")
        await make_cold(old)
    for member in members:
        del member.environment[small_files.EAGER]
    async with killed_afterwards(cluster, version, "recent", issuer) as recent:
        await store_contents(recent)
        if version >= 2:
            await asyncio.sleep(RENEW_S + 0.5)  # The log gets the renewals of the connected clients.
    reads = {msgspec.json.encode(each): each for each in old.reads + recent.reads}
    return list(reads.values()), old.changes + recent.changes


async def ask(cluster: Cluster, questions: Iterable[Question]) -> list[dict[str, Any]]:
    async with await logged_in(cluster[1].address) as client:
        return [await answer(client, each) for each in questions]


async def note_answers(cluster: Cluster, questions: list[Question]) -> None:
    for question, found in zip(questions, await ask(cluster, questions), strict=True):
        assert ("error" in found) == ("error" in question.answer), f"{question} got {found}"
        question.answer = found


async def note_restored_answers(cluster: Cluster, store: Store, questions: list[Question]) -> None:
    succeeded(await store.restore(cluster[1], "--voters", "1"))
    await cluster.start_and_wait()
    for question, found in zip(questions, await ask(cluster, questions), strict=True):
        if found != question.answer:
            assert "error" not in found or "syb-token" in question.metadata, f"{question} got {found}"
            question.restored = found


async def restore_twice(cluster: Cluster, store: Store, version: int, issuer: Issuer) -> list[Path]:
    """Return a directory with the entries of a restore in its log, and one with their effects in its checkpoint."""
    member, logged = cluster[1], cluster.directory / inventory.LOGGED
    succeeded(await store.restore(member, "--voters", "1", *["--suspend-expiry"] * (version >= 6)))
    shutil.copytree(member.data_dir, logged)
    member.environment[small_files.EAGER] = "1"
    async with killed_afterwards(cluster, version, "restored", issuer) as scene:
        await make_cold(scene)
        if version >= 6:
            await scene.do("Admin.ResumeExpiry")
    return [logged, member.data_dir.rename(cluster.directory / inventory.CHECKPOINTED)]


async def take_backups(cluster: Cluster, place: Path, version: int) -> dict[str, list[str]]:
    """Return the id of the backup in each store."""
    taken = {}
    place.mkdir()
    (place / KEY_FILE).write_text(b"a key for tests, not a secret...".hex())
    for name, since in (("plain", 3), ("encrypted", 4)):
        if version >= since:
            store = Store(str(place / name), program=cluster[1].program)
            taken[name] = [(await store.backup(cluster, *stored_releases.key_flags(place, name)))["id"]]
    return taken


def describe_member(release: Release, directory: Path) -> stored_releases.StoredMember:
    command = [release.program, "log", "inspect", "--json", directory]
    told = json.loads(subprocess.run(command, stdout=subprocess.PIPE, check=True, timeout=HANG_S).stdout)
    state = stored_state(release, directory, cluster_id=CLUSTER_ID)
    files = [each["name"] for each in told["files"]]
    return stored_releases.StoredMember(told["checkpoint_index"], state.last, state.digest, files)


def archive(path: Path, members: Iterable[Path]) -> None:
    with tarfile.open(path, "w:xz", preset=9) as file:
        for each in members:
            file.add(each, arcname=each.name)


def read_state_version(release: Release) -> int:
    """Return the state version of a release, which names it too: the package of 0.2.0 still called itself 0.1.0."""
    file = release.source / "broker/src/sybline/state_machine/versions.py"
    return int(re.findall(r"^KNOWN: Final = (\d+)", file.read_text(), re.MULTILINE)[0]) if file.exists() else 1


async def write(commit: str, place: Path, issuer: Issuer) -> Path:
    release = installed(commit)
    version = read_state_version(release)
    name, program = f"0.{version}.0", write_program(release, place / "sybline")
    (target := stored_releases.FILES / name).mkdir(parents=True, exist_ok=True)
    backups: dict[str, list[str]] = {}
    with build_cluster(place / "cluster", program, version) as cluster:
        with keeping_sessions_in_redis(cluster[transient.WITH_REDIS], version):
            reads, changes = await fill(cluster, version, issuer)
        archive(target / stored_releases.MEMBERS, (each.data_dir for each in cluster.members.values()))
        members = {number: describe_member(release, each.data_dir) for number, each in cluster.members.items()}
        await cluster.start_and_wait()
        if version >= 3:
            backups = await take_backups(cluster, place / "backups", version)
        await note_answers(cluster, reads + changes)
        backups |= await flawed_backups.take(cluster, place / "backups", target, version)
    restores: dict[str, stored_releases.StoredMember] = {}
    if backups:
        store = Store(str(place / "backups/plain"), program=program)
        archive(target / stored_releases.BACKUPS, sorted((place / "backups").iterdir()))
        with build_cluster(place / "restored", program, version, members=1) as restored:
            await note_restored_answers(restored, store, reads + changes)
        with build_cluster(place / "archived", program, version, members=1) as restored:
            directories = await restore_twice(restored, store, version, issuer)
        archive(target / stored_releases.RESTORED, directories)
        restores = {each.name: describe_member(release, each) for each in directories}
    manifest = Manifest(name, commit, version, time.time_ns() // 1_000_000, members, restores, backups, reads, changes)
    text = yaml.safe_dump(msgspec.to_builtins(manifest), default_flow_style=None, sort_keys=False, width=160)
    (target / stored_releases.MANIFEST).write_text(f"# Written by `python -m tests.upgrades.stored {commit}`.\n{text}")
    return target


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("commit", help="of the release")
    commit = parser.parse_args().commit
    # After a failure, the directory stays, with the members' logs.
    place = tempfile.TemporaryDirectory(prefix="sybline-stored-", delete=False)
    print(f"working in {place.name}")
    with Issuer(Path(place.name)) as issuer:
        print(f"wrote {asyncio.run(write(commit, Path(place.name), issuer))}")
    place.cleanup()


if __name__ == "__main__":
    main()
