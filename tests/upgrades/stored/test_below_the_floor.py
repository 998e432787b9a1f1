"""A member that is upgraded alone, in a cluster of a release below the floor, says why it waits, and can go back."""

import asyncio
import secrets
import struct
from pathlib import Path

import pytest

from sybline.addresses import host_and_port
from sybline.membership.admission import Introduction
from sybline.replication.peers.handshake import NONCE_BYTES, Handshake, HandshakeParameters, RejectedByPeer
from sybline.state_machine.versions import FLOOR
from sybline.storage.identity import Identity
from tests.support import stored_releases
from tests.support.client import Client
from tests.support.cluster import Member
from tests.support.releases import THIS, StoredState, stored_state
from tests.support.stored_releases import CLUSTER_ID
from tests.support.waiting import HANG_S, wait_until
from tests.upgrades.stored.calls import answer

pytestmark = pytest.mark.integration
REMEDY = "Take a backup, stop all members, and start them all on the new release"
FRAME = struct.Struct("<IB")


async def dial_as_old_peer(member: Member, known_state_version: int) -> None:
    """Go through the handshake as member 2 of that cluster would."""
    side = HandshakeParameters(
        Identity(CLUSTER_ID, 2),
        Introduction(2, known_state_version=known_state_version),
        member.environment["CLUSTER_SECRET"].encode(),
        lambda _peer: None,
        secrets.token_bytes(NONCE_BYTES),
    )
    handshake = Handshake(side, dials=True, expected=member.id)
    reader, writer = await asyncio.open_connection(*host_and_port(member.peer_address))
    try:
        frames = handshake.first_frames()
        while not handshake.is_done:
            writer.writelines(FRAME.pack(len(body) + 1, kind) + body for kind, body in frames)
            size, kind = FRAME.unpack(await reader.readexactly(FRAME.size))
            frames = handshake.on_frame(kind, await reader.readexactly(size - 1))
    finally:
        writer.close()


async def test_member_that_is_rolled_by_mistake_names_the_remedy_serves_nothing_and_keeps_its_state(
    tmp_path: Path,
) -> None:
    manifest = stored_releases.load(stored_releases.since(FLOOR - 1)[0])
    with manifest.cluster(tmp_path) as cluster:
        (member := cluster[1]).start()

        async def has_started() -> bool:
            return "no leader is known" in (await cluster.http_get(1, "/readyz"))[1]

        await wait_until(has_started, what="the member has read its log")
        with pytest.raises(RejectedByPeer, match=REMEDY):
            await asyncio.wait_for(dial_as_old_peer(member, manifest.state_version), HANG_S)
        status, reason = await cluster.http_get(1, "/readyz")
        assert (status, REMEDY in reason, REMEDY in member.log_text()) == (503, True, True), reason
        with_stored_tokens = [each for each in manifest.changes if "syb-token" in each.metadata]
        async with Client(member.address) as client:
            answers = await asyncio.gather(*(answer(client, each) for each in with_stored_tokens))
        assert {each.get("error") for each in answers} == {"UNAVAILABLE"}
        assert await asyncio.to_thread(member.stop) == 0
        found = await asyncio.to_thread(stored_state, THIS, member.data_dir, cluster_id=CLUSTER_ID)
    assert found == StoredState(manifest.members[1].last_index, manifest.state_version, manifest.members[1].digest)
