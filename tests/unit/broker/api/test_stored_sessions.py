"""Sessions in a real Redis server: S-1 to S-12 as with sessions in the log, and what differs (ADR-0011)."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from itertools import count
from pathlib import Path

import grpc
import pytest
from redis.asyncio import Redis

from sybline import limits
from sybline.auth.session_store import StoreOptions
from sybline.client.connections.access import Access
from sybline.client.connections.connection import Connection
from sybline.client.errors import UnavailableError
from sybline.service.stored_sessions import REVALIDATE_S
from sybline.state_machine.accounts.outside import is_external
from sybline.state_machine.commands import CloseSession, OpenSession
from sybline.v1 import accounts_pb2, accounts_pb2_grpc, admin_pb2, mq_pb2
from tests.support.api_server import OUTAGE_S, TOKEN_S, Api, serving_api
from tests.support.client import Client
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.redis_server import RedisServer
from tests.support.refusals import refused

NO_AUTH = "no valid auth token provided"
AWAY = "session store is unreachable"
_realms = count()
pytestmark = [pytest.mark.usefixtures("redis_has_time"), pytest.mark.slow]  # they need Redis


@pytest.fixture(scope="module")
def redis(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RedisServer]:
    server = RedisServer(tmp_path_factory.mktemp("redis")).start()
    yield server
    server.stop()


@pytest.fixture
def options(redis: RedisServer) -> StoreOptions:
    """A realm of its own for each test."""
    return StoreOptions("single", (redis.address,), f"realm-{next(_realms)}")


@pytest.fixture
async def api(options: StoreOptions) -> AsyncIterator[Api]:
    async with serving_api(store=options) as serving:
        yield serving


@pytest.fixture
async def client(api: Api) -> AsyncIterator[Client]:
    async with api.client() as logged_in:
        yield logged_in


async def test_session_stored_in_redis_is_added_to_the_raft_state_only_on_its_first_fetch(
    api: Api, client: Client
) -> None:
    before = api.log.machine.session_count()
    await client.create_queue("q")
    await client.publish("q", b"a")
    assert api.log.machine.session_count() == before
    [(message, _)] = await client.fetch("q")
    assert api.log.machine.session_count() == before + 1
    await client.ack("q", message)
    assert not any(isinstance(command, OpenSession) for command in api.log.proposed)
    api.log.machine.check_invariants()


async def test_redis_does_not_store_the_plain_token_and_its_key_expires_when_the_session_cannot_be_resumed(
    redis: RedisServer, options: StoreOptions, client: Client
) -> None:
    token = dict(client.metadata)["syb-token"]
    async with Redis(host="127.0.0.1", port=redis.port) as direct:
        [key] = await direct.keys(f"{options.realm}:*")
        left_s = await direct.pttl(key) / 1000
        value = await direct.get(key)
    assert key.decode().startswith(f"{options.realm}:session:")
    assert token.encode() not in key + value
    assert 0 <= TOKEN_S + limits.RESUME_WINDOW_MS / 1000 - left_s < 60


async def test_login_that_presents_an_expired_token_resumes_the_session_with_its_unacked_messages(
    api: Api, client: Client
) -> None:
    await client.create_queue("q", retry_limit=9)
    await client.publish("q", b"a")
    api.log.advance(TOKEN_S - 10)
    held = await client.fetch("q")
    api.log.advance(11)
    with refused("UNAUTHENTICATED", NO_AUTH):
        await client.publish("q", b"b")
    before = client.metadata
    await client.login(resume=True)
    assert client.metadata != before
    assert await client.fetch("q", repeated=True) == held
    client.metadata = before  # the old one speaks for a while (S-7)
    await client.ack("q", held[0][0])
    await client.logout()
    await client.login()


async def test_logout_revokes_all_session_tokens_and_requeues_leased_messages(
    api: Api, redis: RedisServer, options: StoreOptions, client: Client
) -> None:
    await client.create_queue("q")
    await client.publish("q", b"a")
    first = client.metadata
    await client.login(resume=True)
    second = client.metadata
    await client.fetch("q")
    assert api.log.machine.ready_messages("q") == 0
    client.metadata = first
    async with Redis(host="127.0.0.1", port=redis.port) as direct:
        keys = await direct.keys(f"{options.realm}:*")
        values = {key: await direct.get(key) for key in keys}
        assert len(values) == 2
        await client.logout()
        assert not await direct.exists(*keys)
        for key, value in values.items():
            await direct.set(key, value)
    for each in (first, second):  # Redis has them again, as after a restart with older data
        client.metadata = each
        with refused("UNAUTHENTICATED", NO_AUTH):
            await client.publish("q", b"b")
    assert api.log.machine.ready_messages("q") == 1


async def test_a_changed_password_ends_the_other_sessions_at_once(api: Api, client: Client) -> None:
    async with api.client() as other:
        await other.create_queue("q")
        credentials = mq_pb2.ChangeCredentials(username=ADMIN, oldPassword=ADMIN_PASSWORD, newPassword="another")
        await client.call("ChangePassword", credentials)
        with refused("UNAUTHENTICATED", NO_AUTH):
            await other.publish("q", b"a")
        await client.publish("q", b"a")
        await other.login(ADMIN, "another")
        await other.publish("q", b"a")


async def test_recreated_user_inherits_no_sessions(api: Api) -> None:
    await api.add_user("ann", "ROOT")
    async with api.client("ann") as ann, api.client() as admin:
        await admin.call("DeleteUser", mq_pb2.UserInformation(username="ann"))
        with refused("UNAUTHENTICATED", NO_AUTH):
            await ann.create_queue("q")
        await api.add_user("ann", "ROOT")
        with refused("UNAUTHENTICATED", NO_AUTH):
            await ann.create_queue("q")


async def test_session_can_renew_its_token_and_end_the_users_other_sessions(api: Api, client: Client) -> None:
    async with api.client() as other, grpc.aio.insecure_channel(api.address) as channel:
        accounts = accounts_pb2_grpc.AccountsStub(channel)
        metadata = tuple(client.metadata)
        api.log.advance(TOKEN_S - 5)
        renewed = await accounts.RenewSession(accounts_pb2.RenewSessionRequest(), metadata=metadata)
        assert renewed.token_ends_in_ms == TOKEN_S * 1000
        shown = await accounts.WhoAmI(accounts_pb2.WhoAmIRequest(), metadata=metadata)
        assert shown.token_ends_in_ms == TOKEN_S * 1000
        await accounts.EndSessions(accounts_pb2.EndSessionsRequest(username=ADMIN), metadata=metadata)
        with refused("UNAUTHENTICATED", NO_AUTH):
            await other.create_queue("q")
        api.log.advance(10)
        await client.create_queue("q")


async def test_streaming_rpc_ends_when_its_token_expires(api: Api, client: Client) -> None:
    await client.create_queue("q")
    api.log.advance(TOKEN_S - 0.1)
    stream = client.channel.stream_stream("/sybline.v1.Streams/Publish")(metadata=client.metadata)
    async with asyncio.timeout(60):  # by its age alone, it would last for minutes
        assert await stream.read() is grpc.aio.EOF
    assert await stream.code() is grpc.StatusCode.OK


# --- clusters ---
async def test_clusters_sharing_a_session_store_accept_each_others_logins_and_logouts(
    options: StoreOptions, api: Api
) -> None:
    async with serving_api(store=options, cluster_id="second") as second, api.client() as client:
        second.clock.now_s = api.clock.now_s = api.clock.now_s + 3_600
        await client.login()
        async with Client(second.address) as there:
            there.metadata = client.metadata
            await there.create_queue("q")
            await client.logout()
            second.clock.now_s += REVALIDATE_S
            with refused("UNAUTHENTICATED", NO_AUTH):
                await there.publish("q", b"a")


async def test_member_drops_cached_sessions_that_no_outage_could_use(api: Api) -> None:
    for _ in range(3):
        api.clock.now_s += 0.6 * OUTAGE_S
        async with api.client() as client:
            await client.create_queue("q")
    assert len(api.server.services.api_context.stored_sessions._cache) == 2


# --- Redis away ---
async def test_cached_sessions_survive_a_short_redis_outage_but_logins_are_unavailable(tmp_path: Path) -> None:
    redis = RedisServer(tmp_path).start()
    try:
        async with serving_api(store=StoreOptions("single", (redis.address,), "r")) as api, api.client() as client:
            await client.create_queue("q")
            redis.stop()
            api.clock.now_s += OUTAGE_S - 1
            await client.publish("q", b"a")
            async with Client(api.address) as new_client:
                with refused("UNAVAILABLE", AWAY):
                    await new_client.login()
                api.clock.now_s += 2
                with refused("UNAVAILABLE", AWAY):
                    await client.publish("q", b"a")
                redis.start()
                await _until_logged_in(new_client)
            with refused("UNAUTHENTICATED", NO_AUTH):  # it came back without its data
                await client.publish("q", b"a")
    finally:
        redis.stop()


async def test_admin_connection_works_while_redis_is_unreachable(tmp_path: Path) -> None:
    """Otherwise the operator could not revert wrong Redis settings."""
    redis = RedisServer(tmp_path)  # never started
    async with serving_api(store=StoreOptions("single", (redis.address,), "r")) as api:
        access = Access((api.address,), ADMIN, ADMIN_PASSWORD)
        program, operator = (Connection(each, timeout_s=0, call_s=60) for each in (access, access.for_administration()))
        with pytest.raises(UnavailableError, match=AWAY):
            await program.session()
        assert await operator.call("ListMembers", admin_pb2.ListMembersRequest())
        for each in (program, operator):
            await each.close()


async def _until_logged_in(client: Client) -> None:
    async with asyncio.timeout(60):
        while True:
            try:
                return await client.login()
            except grpc.aio.AioRpcError as error:
                if error.details() != AWAY:
                    raise
                await asyncio.sleep(0.05)


async def test_logout_needs_no_redis(tmp_path: Path) -> None:
    redis = RedisServer(tmp_path).start()
    try:
        async with serving_api(store=StoreOptions("single", (redis.address,), "r")) as api, api.client() as client:
            redis.stop()
            await client.logout()
            with refused("UNAUTHENTICATED", NO_AUTH):
                await client.create_queue("q")
            command = api.log.proposed[-1]
            assert isinstance(command, CloseSession)
            assert is_external(command.caller.consumer)
    finally:
        redis.stop()
