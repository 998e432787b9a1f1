"""The steps of a rolling upgrade of real members."""

import asyncio

from sybline.state_machine import versions
from sybline.v1 import admin_pb2, admin_pb2_grpc
from tests.support.channels import open_channel
from tests.support.client import Client
from tests.support.cluster import CHANNEL_OPTIONS, Cluster
from tests.support.releases import Release
from tests.support.waiting import wait_until


async def membership(cluster: Cluster, member: int) -> admin_pb2.Membership:
    """Return the leader's view of the members, asked of a member."""
    async with Client(cluster[member].address) as client:
        await client.login()
        async with open_channel(cluster[member].address, CHANNEL_OPTIONS, None) as channel:
            answer = await admin_pb2_grpc.AdminStub(channel).ListMembers(
                admin_pb2.ListMembersRequest(), metadata=client.metadata, timeout=60
            )
    return answer.membership


async def replace_program(cluster: Cluster, member: int, release: Release) -> None:
    """Restart a member with another release, as an upgrade does: one at a time, and the next once this one serves."""
    assert await asyncio.to_thread(cluster[member].stop) == 0
    cluster[member].program = release.program
    await cluster.restart(member)


async def wait_for_common_version(cluster: Cluster) -> None:
    """Wait for the state version that all members support. The tests of the last release import this."""

    async def risen() -> bool:
        seen = await membership(cluster, 1)
        return seen.state_version >= min(each.known_state_version for each in seen.members)

    await wait_until(risen, what="the state version that all members support")


async def wait_for_newest_version(cluster: Cluster) -> None:
    async def risen() -> bool:
        seen = await membership(cluster, 2)
        return seen.state_version == versions.KNOWN and not seen.state_version_held_back_because

    await wait_until(risen, what="the version of the state rises")
