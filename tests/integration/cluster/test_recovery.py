"""After permanent quorum loss, one survivor continues with its data, and the old members cannot rejoin."""

import asyncio
import base64
import contextlib
import json
import shutil
from pathlib import Path

import grpc
import pytest

from sybline.client.connections.access import Access
from sybline.console.gateway import Gateway, UserSession
from sybline.console.members import fetch_members_overview
from sybline.v1 import admin_pb2 as admin
from sybline.v1 import admin_pb2_grpc
from tests.support.admin_cli import members, membership, run_members
from tests.support.backups import Store, succeeded
from tests.support.channels import open_channel
from tests.support.client import logged_in
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, CHANNEL_OPTIONS, Cluster, Member
from tests.support.repairs import COMMAND, recover
from tests.support.waiting import HANG_S, wait_until

pytestmark = pytest.mark.integration

MESSAGES = 300


async def publish(member: Member) -> None:
    """Publish through a member and stop it, which ensures that its own disk has all the messages."""
    async with await logged_in(member.address) as client:
        await client.create_queue("orders")
        for first in range(0, MESSAGES, 20):
            numbers = range(first, first + 20)
            await asyncio.gather(*(client.publish("orders", f"order {number}".encode()) for number in numbers))
    assert await asyncio.to_thread(member.stop) == 0


async def test_recovery_request_file_forces_quorum_recovery_at_the_next_startup_only(tmp_path: Path) -> None:
    order = tmp_path / "order"
    settings = {"SNAPSHOT_THRESHOLD": "100", "SYBLINE_MEMBER__RECOVERY_FILE": str(order)}
    with Cluster(tmp_path, settings=settings) as cluster:
        await cluster.start_and_wait()
        survivor, *gone = (cluster[n] for n in (2, 1, 3))
        await publish(survivor)
        for member in gone:
            member.kill()
            shutil.rmtree(member.data_dir)
            cluster.forget(member.id)
        survivor.start()
        seen = await wait_until(lambda: own_status(survivor.address), what="an answer without a leader")
        assert [each.id for each in seen.configured] == [1, 2, 3]
        assert not seen.ready

        order.write_text(
            json.dumps(
                {
                    "member": seen.member.id,
                    "configuration_version": seen.configuration_version,
                    "cluster_uid": seen.cluster_uid,
                    "last_term": seen.last_log_term,
                    "last_index": seen.last_index,
                    "request": "two of three are gone",
                }
            )
        )
        survivor.kill()
        survivor.start()
        await cluster.wait_serving(survivor.id)
        first = (await membership(survivor.address)).configuration
        survivor.kill()
        survivor.start()
        await cluster.wait_serving(survivor.id)
        assert (await membership(survivor.address)).configuration == first, "carried out once"
        assert survivor.log_text().count("recovery_order_carried_out") == 1
        assert "recovery_order_ignored" in survivor.log_text()

        for _ in range(2):
            joiner = cluster.add_joiner()
            joiner.start()
            await members(survivor.address, "add", joiner.peer_address)
            await cluster.wait_serving(joiner.id)
        async with await logged_in(joiner.address) as client:
            bodies = await client.drain("orders")
        assert sorted(bodies) == sorted(f"order {n}".encode() for n in range(MESSAGES))


async def own_status(address: str) -> admin.MemberStatusResponse | None:
    """Return a member's local status, or None if it does not respond."""
    password = base64.b64encode(f"{ADMIN}:{ADMIN_PASSWORD}".encode()).decode()
    async with open_channel(address, CHANNEL_OPTIONS, None) as channel:
        stub = admin_pb2_grpc.AdminStub(channel)
        with contextlib.suppress(grpc.aio.AioRpcError):
            answer: admin.MemberStatusResponse = await stub.MemberStatus(
                admin.MemberStatusRequest(), metadata=(("authorization", f"Basic {password}"),), timeout=HANG_S
            )
            return answer
    return None


async def test_forced_recovery_from_one_member_keeps_its_messages_and_old_members_cannot_rejoin(tmp_path: Path) -> None:
    with Cluster(tmp_path, settings={"SNAPSHOT_THRESHOLD": "100"}) as cluster:
        leader = await cluster.start_and_wait()
        survivor = next(n for n in cluster.members if n != leader)
        gone = [cluster[n] for n in cluster.members if n != survivor]
        data = str(cluster[survivor].data_dir)

        in_use = recover(data)
        assert in_use.returncode == 1
        assert "is in use by another process" in in_use.stderr

        await publish(cluster[survivor])
        cluster.kill_all()
        everybody = recover(*(str(member.data_dir) for member in cluster.members.values()))
        assert everybody.returncode == 0
        assert "A majority is here, and has every committed entry" in everybody.stdout

        before = content(cluster[survivor].data_dir)
        seen = recover(data)
        assert seen.returncode == 0, seen.stderr
        assert content(cluster[survivor].data_dir) == before, "a dry run changes nothing"
        print(seen.stdout)
        [command] = COMMAND.findall(seen.stdout)
        wrong = recover(*command.split()[1:-1], "0" * 16)
        assert (wrong.returncode, content(cluster[survivor].data_dir)) == (1, before)
        done = recover(*command.split()[1:])
        assert done.returncode == 0, done.stderr
        print(done.stdout)

        cluster[survivor].start()
        await cluster.wait_serving(survivor)
        old = gone[0]
        old.start()
        joiner = cluster.add_joiner()
        joiner.start()
        server = cluster[survivor].address
        await members(server, "add", joiner.peer_address)
        await cluster.wait_serving(joiner.id)

        async with await logged_in(joiner.address) as client:
            bodies = await client.drain("orders")
        assert sorted(bodies) == sorted(f"order {n}".encode() for n in range(MESSAGES))
        refused = await run_members(server, "add", old.peer_address, "--timeout", "3")
        assert refused.status == 1
        print(refused.err)
        configured = (await membership(server)).configuration.members
        assert [each.role for each in configured] == [admin.MEMBER_ROLE_VOTER] * 2
        assert await cluster.says_leader(old.id, timeout_s=HANG_S) is False
        status, text = await cluster.http_get(old.id, "/readyz")
        assert status == 503
        assert "no leader is known" in text, "it is alone, in a cluster that is gone"


async def test_joining_member_and_restored_backup_have_what_the_replay_after_a_gap_has_kept(tmp_path: Path) -> None:
    async def check_recovered(address: str) -> None:
        gateway = Gateway(Access((address,), "", ""))
        session = UserSession(gateway, await gateway.log_in(ADMIN, ADMIN_PASSWORD))
        assert (await fetch_members_overview(session))["recovery"] == {"lost_entries": 1, "kept_messages": 2}
        await gateway.close()
        async with await logged_in(address) as client:
            assert await client.drain("orders") == [b"before", b"after"]
            assert await client.drain("amq.recovered") == [b"first", b"second"]

    store = Store(str(tmp_path / "backups"))
    with Cluster(tmp_path / "damaged", members=1) as cluster, Cluster(tmp_path / "restored", members=1) as restored:
        await cluster.start_and_wait()
        async with await logged_in(cluster[1].address) as client:
            await client.create_queue("orders")
            await client.publish("orders", b"before")
            await client.create_queue("invoices")
            for queue, body in (("invoices", b"first"), ("invoices", b"second"), ("orders", b"after")):
                await client.publish(queue, body)
        cluster.kill_all()
        [log] = cluster[1].data_dir.rglob("log-*")
        log.write_bytes(log.read_bytes().replace(b"invoices", b"invoicez", 1))
        [command] = COMMAND.findall(recover(str(cluster[1].data_dir)).stdout)
        assert recover(*command.split()[1:]).returncode == 0
        await cluster.start_and_wait()
        await store.backup(cluster)
        succeeded(await store.restore(restored[1]))
        restored.start()
        joiner = cluster.add_joiner()
        joiner.start()
        await members(cluster[1].address, "add", joiner.peer_address)
        await cluster.wait_serving(joiner.id)
        await check_recovered(joiner.address)
        await restored.wait_serving(1)
        await check_recovered(restored[1].address)


def content(directory: Path) -> dict[str, bytes]:
    return {str(path.relative_to(directory)): path.read_bytes() for path in directory.rglob("*") if path.is_file()}
