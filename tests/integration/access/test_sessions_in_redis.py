"""Members that keep their sessions in Redis: a token works on each of them, and publishes go on while Redis is away."""

import asyncio
import time
from pathlib import Path

import grpc
import pytest

from sybline.client.connections.access import Access
from sybline.console.gateway import Gateway
from sybline.v1 import admin_pb2 as admin
from tests.support.admin_cli import ask
from tests.support.client import Client, logged_in
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.redis_server import RedisServer
from tests.support.refusals import refused

pytestmark = pytest.mark.integration
OUTAGE_S = 6.0  # longer than a member trusts an answer of Redis without asking again


async def test_sessions_survive_a_redis_outage_and_logins_resume_afterwards(tmp_path: Path) -> None:
    redis = RedisServer(tmp_path / "redis", ("requirepass secret",)).start()
    password = tmp_path / "password"
    password.write_text("secret\n")
    settings = {
        "SYBLINE_SESSIONS__STORE": "redis",
        "SYBLINE_SESSIONS__REALM": "test",
        "REDIS_IP": f"redis://127.0.0.1:{redis.port}",
        "REDIS_PASSWORD_FILE": str(password),
    }
    try:
        with Cluster(tmp_path / "members", settings=settings) as cluster:
            await cluster.start_and_wait()
            first = await logged_in(cluster.addresses[0])
            await first.create_queue("q")
            async with Client(cluster.addresses[1]) as second, Client(cluster.addresses[2]) as new_client:
                second.metadata = first.metadata
                await second.publish("q", b"before")
                assert (await cluster.metrics(1))["sybline_session_store_up"] == 1
                redis.stop()
                ends_s, published = time.monotonic() + OUTAGE_S, 1
                while time.monotonic() < ends_s:
                    for client in (first, second):
                        await client.publish("q", b"meanwhile")
                        published += 1
                    await asyncio.sleep(0.05)
                with refused("UNAVAILABLE", "session store is unreachable"):
                    await new_client.login()
                status = await ask(cluster.addresses[2], "MemberStatus", admin.MemberStatusRequest())
                assert status.session_store_unreachable_because
                assert (await cluster.metrics(1))["sybline_session_store_up"] == 0
                console = Gateway(Access((cluster.addresses[2],), "", ""))
                assert await console.log_in(ADMIN, ADMIN_PASSWORD), "the console shows it only to users who get in"
                await console.close()
                redis.start()
                # A member that has just failed to reach Redis does not try again at once.
                async with Client(cluster.addresses[1]) as another:
                    for client in (new_client, another):
                        await _until_logged_in(client)
                assert len(await new_client.drain("q")) == published
                await new_client.logout()
                second.metadata = new_client.metadata
                with refused("UNAUTHENTICATED", "no valid auth token provided"):
                    await second.publish("q", b"after")
            await first.close()
    finally:
        redis.stop()


async def _until_logged_in(client: Client) -> None:
    """Log in as soon as the client's member reaches Redis again."""
    async with asyncio.timeout(60):
        while True:
            try:
                await client.login()
                return
            except grpc.aio.AioRpcError as error:
                if error.code() is not grpc.StatusCode.UNAVAILABLE:
                    raise
                await asyncio.sleep(0.1)
