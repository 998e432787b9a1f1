"""Members with the memory limit of a small pod survive large messages that arrive or leave at once (Z-7)."""

import asyncio
import base64
import contextlib
import hashlib
import json
import os
import re
import urllib.error
import urllib.request
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import grpc
import pytest

import sybline
from sybline import limits
from sybline.util.memory_budget import MAPPED_FILES_BYTES
from sybline.v1 import mq_pb2
from tests.support.client import Client, logged_in
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, STEADY, Cluster, Member
from tests.support.memory_limit import memory_group, program_in
from tests.support.waiting import HANG_S, wait_until

pytestmark = pytest.mark.integration
LIMIT_BYTES = 128 * limits.MIB
CLIENTS, BODY_BYTES = 12, 3_000_000


@pytest.fixture
async def small(tmp_path: Path) -> AsyncIterator[Cluster]:
    """Three members with the limit. Without cgroups they only get its watermark, and `check_alive` has to judge."""
    with contextlib.ExitStack() as groups, Cluster(tmp_path, settings=STEADY) as cluster:
        for number, member in cluster.members.items():
            if group := groups.enter_context(memory_group(str(number), LIMIT_BYTES)):
                member.program = program_in(group, member.program, tmp_path / f"limited-{number}")
            else:
                mark = int(LIMIT_BYTES * limits.MEMORY_HIGH_MARK_RATIO_DEFAULT) + MAPPED_FILES_BYTES
                member.environment["SYBLINE_LIMITS__MEMORY_HIGH_MARK_BYTES"] = str(mark)
        await cluster.start_and_wait()
        yield cluster


def check_alive(cluster: Cluster, after: str) -> None:
    """Check that no member was killed or came above the limit, without the mapped files that the kernel can drop."""
    assert [member.id for member in cluster.members.values() if not member.is_running] == [], f"killed by {after}"
    peaks = []
    for member in cluster.members.values():
        assert member.process is not None
        process = Path(f"/proc/{member.process.pid}")
        status = dict(re.findall(r"(\w+):\s+(\d+) kB", (process / "status").read_text()))
        peaks.append((int(status["VmHWM"]) - int(status["RssFile"])) * limits.KIB)
        (process / "clear_refs").write_text("5")  # resets the peak
    print(f"{after}: {[peak // limits.MIB for peak in peaks]} MiB")
    assert max(peaks) < LIMIT_BYTES


class ByCall:
    """A client with a connection and a session of its own. It never retries by itself."""

    def __init__(self, member: Member, client: Client, stack: contextlib.AsyncExitStack) -> None:
        self.member, self.client, self.stack = member, client, stack

    async def open(self) -> None:
        pass

    async def publish(self, body: bytes) -> None:
        await self.client.publish("large", body)

    async def consume(self) -> bytes:
        ((message_id, body),) = await self.client.fetch("large", 1)
        await self.client.ack("large", message_id)
        return body


class ByStream(ByCall):
    async def open(self) -> None:
        connecting = sybline.connect(self.member.address, username=ADMIN, password=ADMIN_PASSWORD, timeout=HANG_S)
        self.broker = await self.stack.enter_async_context(connecting)

    async def publish(self, body: bytes) -> None:
        await self.broker.publish("large", body)

    async def consume(self) -> bytes:
        async with self.broker.consume("large", prefetch=1) as consumer:
            message = await anext(aiter(consumer))
            await message.ack()
            return bytes(message.body)


class ByRest(ByCall):
    async def post(self, method: str, **fields: Any) -> Any:
        request = urllib.request.Request(
            f"http://127.0.0.1:{self.member.http_port}/api/v1/Messages/{method}",
            json.dumps(fields).encode(),
            {"Authorization": f"Bearer {dict(self.client.metadata)['syb-token']}"},
        )

        def send() -> Any:
            with urllib.request.urlopen(request, timeout=HANG_S) as response:
                return json.load(response)

        return await asyncio.to_thread(send)

    async def publish(self, body: bytes) -> None:
        await self.post("SubmitMessage", routingKey="large", data=base64.b64encode(body).decode())

    async def consume(self) -> bytes:
        (message,) = (await self.post("GetMessages", queueName="large", amount=1))["messages"]
        await self.post("Ack", queueName="large", id=message["id"])
        return base64.b64decode(message["data"])


async def publish_despite_alarms(client: ByCall, body: bytes) -> None:
    """The burst's peak is about at the watermark, so it may raise the alarm. Any other rejection fails the test."""

    async def is_stored() -> bool:
        try:
            await client.publish(body)
        except (grpc.aio.AioRpcError, urllib.error.HTTPError) as error:
            text = error.details() if isinstance(error, grpc.aio.AioRpcError) else error.read().decode()
            if "memory is almost full" not in text:
                raise
            return False
        return True

    await wait_until(is_stored, what="the alarm has cleared", poll_s=0.5)


def digests(bodies: list[bytes]) -> list[bytes]:
    return sorted(hashlib.sha256(body).digest() for body in bodies)


@pytest.mark.parametrize("way", [ByCall, ByStream, ByRest])
async def test_members_with_128_mib_survive_twelve_concurrent_3_mb_messages(small: Cluster, way: type[ByCall]) -> None:
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(CLIENTS))
    leader = await small.wait_leader()
    async with await logged_in(small[leader].address) as admin:
        await admin.create_queue("large")
    places = {"the leader": [leader], "a follower": [leader % len(small.members) + 1], "all": list(small.members)}
    for place, numbers in places.items():
        async with contextlib.AsyncExitStack() as stack:
            clients = []
            for number in range(CLIENTS):
                member = small[numbers[number % len(numbers)]]
                clients.append(way(member, await stack.enter_async_context(await logged_in(member.address)), stack))
                await clients[-1].open()
            check_alive(small, "logins")
            bodies = [os.urandom(BODY_BYTES) for _ in clients]
            await asyncio.gather(*map(publish_despite_alarms, clients, bodies))
            check_alive(small, f"publishes at {place}")
            consumed = await asyncio.gather(*(client.consume() for client in clients))
            check_alive(small, f"consumers at {place}")
            assert digests(consumed) == digests(bodies)


async def test_password_hashing_does_not_block_publishes_under_128_mib_limit(small: Cluster) -> None:
    address = small[await small.wait_leader()].address
    async with await logged_in(address) as admin:
        await admin.create_queue("large")
        # Enough hashes for several measurements of the memory.
        users = (mq_pb2.UserCreds(username=f"user{number}", password=ADMIN_PASSWORD) for number in range(CLIENTS))
        hashing = asyncio.gather(*(admin.call("CreateUser", user, timeout_s=HANG_S) for user in users))
        while not hashing.done():
            await admin.publish("large", bytes(BODY_BYTES // 10))
            await asyncio.wait([hashing], timeout=0.1)
        await hashing
    check_alive(small, "hashes")
