"""Login, LogOut and IsLeaderNode (S-1 to S-8, U-5, wire contract §3 and §7)."""

import asyncio
import contextlib
import dataclasses
import hashlib
from collections import Counter
from collections.abc import AsyncIterator
from typing import Any
from unittest import mock

import grpc
import pytest
from structlog.testing import capture_logs

from sybline import limits
from sybline.auth import passwords
from sybline.auth.passwords import PasswordHasher
from sybline.errors import DeadlinePassed, NoLeader
from sybline.service.credentials import Credentials
from sybline.state_machine.commands import (
    Caller,
    ChangePassword,
    CloseSession,
    CreateUser,
    OpenSession,
    PasswordHash,
    RenewPasswordHash,
)
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.reads.accounts import Credential
from sybline.v1 import mq_pb2
from tests.support.api_server import LEASE_S, TOKEN_S, Api, serving_api
from tests.support.balancer import Balancer
from tests.support.client import Client
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.old_client import OldClient, OldClientError
from tests.support.preloaded import CHEAP_COST_N
from tests.support.refusals import refused
from tests.support.waiting import HANG_S, wait_for

NO_AUTH = "no valid auth token provided"
WRONG = "invalid login details"


@pytest.fixture
async def unauthenticated_client(api: Api) -> AsyncIterator[Client]:
    """An unauthenticated client."""
    async with Client(api.address) as client:
        yield client


async def test_login_response_metadata_is_only_username_and_token(unauthenticated_client: Client) -> None:
    call = unauthenticated_client.stub.Login(mq_pb2.Credentials(username=ADMIN, password=ADMIN_PASSWORD))
    assert (await call).status
    assert [key for key, _ in await call.initial_metadata()] == ["username", "syb-token"]
    assert not await call.trailing_metadata()


async def test_user_just_created_at_another_member_can_log_in(api: Api, unauthenticated_client: Client) -> None:
    """Another member created the user, and this member has not applied that entry yet."""
    password = await api.hasher.hash("secret", deadline_s=HANG_S)
    api.log.commit_elsewhere(CreateUser(api.admin, "new", password))
    await unauthenticated_client.login("new", "secret")


async def test_login_before_bootstrap_is_not_reported_as_a_wrong_password(
    api: Api, unauthenticated_client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Clients may connect before a new cluster has created its administrator."""
    monkeypatch.setattr(StateMachine, "is_bootstrapped", False)
    with refused("UNAVAILABLE", "the first administrator is not created yet, nothing was done"):
        await unauthenticated_client.login(ADMIN, ADMIN_PASSWORD)
    assert api.metrics.failed_logins == 0


async def test_unknown_users_and_wrong_passwords_are_indistinguishable(
    api: Api, unauthenticated_client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Text, status code and timing are equal, because each case costs one hash (U-5)."""
    texts, hashed, scrypt = [], [], passwords._scrypt

    def hash_noted(password: bytes, like: PasswordHash) -> bytes:
        hashed.append(password)
        return scrypt(password, like)

    monkeypatch.setattr(passwords, "_scrypt", hash_noted)
    for name, password in ((ADMIN, "wrong"), ("nobody", ADMIN_PASSWORD), ("no/body", "x")):
        with refused("UNAUTHENTICATED", WRONG) as info:
            await unauthenticated_client.login(name, password)
        texts.append(info.value.details())
    assert set(texts) == {WRONG}
    assert hashed == [b"wrong", ADMIN_PASSWORD.encode(), b"x"]
    assert api.metrics.failed_logins == 3
    assert not any(isinstance(command, OpenSession) for command in api.log.proposed)


async def test_failed_logins_are_throttled_for_known_and_unknown_users_alike(
    api: Api, unauthenticated_client: Client
) -> None:
    for name in (ADMIN, "nobody"):
        for number in range(limits.FAILED_LOGINS_PER_MINUTE):
            with refused("UNAUTHENTICATED", WRONG):
                await unauthenticated_client.login(name, f"wrong {number}")
        with refused("RESOURCE_EXHAUSTED", "too many failed logins, retry in "):
            await unauthenticated_client.login(name, ADMIN_PASSWORD)
    api.clock.now_s += limits.FAILED_LOGIN_BACKOFF_S_MAX
    await unauthenticated_client.login(ADMIN, ADMIN_PASSWORD)


async def test_retries_with_a_stale_password_do_not_lock_out_the_correct_one(
    api: Api, unauthenticated_client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The retries also cost no CPU time, because a recently rejected password is not hashed again."""
    verify, tries = mock.AsyncMock(wraps=api.hasher.verify), limits.FAILED_LOGINS_PER_MINUTE * 2
    monkeypatch.setattr(api.hasher, "verify", verify)
    for _ in range(tries):
        with refused("UNAUTHENTICATED", WRONG):
            await unauthenticated_client.login(ADMIN, "old")
    assert verify.call_count == 1
    await unauthenticated_client.login()
    assert api.metrics.failed_logins == tries
    change = mq_pb2.ChangeCredentials(username=ADMIN, oldPassword=ADMIN_PASSWORD, newPassword="old")
    await unauthenticated_client.call("ChangePassword", change)
    await unauthenticated_client.login(ADMIN, "old")


async def test_concurrent_wrong_passwords_cannot_exceed_the_failed_login_rate_limit(
    unauthenticated_client: Client,
) -> None:
    guesses = (f"wrong {number}" for number in range(limits.FAILED_LOGINS_PER_MINUTE * 3))
    logins = (unauthenticated_client.login(ADMIN, guess) for guess in guesses)
    errors = await asyncio.gather(*logins, return_exceptions=True)
    assert Counter(e.code().name for e in errors if isinstance(e, grpc.aio.AioRpcError)) == {
        "UNAUTHENTICATED": limits.FAILED_LOGINS_PER_MINUTE,
        "RESOURCE_EXHAUSTED": limits.FAILED_LOGINS_PER_MINUTE * 2,
    }


async def test_throttled_login_does_not_reveal_a_correct_password(
    api: Api, unauthenticated_client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    verify = api.hasher.verify

    async def verify_slowly(*arguments: Any, **named: Any) -> bool:
        """Record other failed logins from the same address during the check."""
        monkeypatch.setattr(api.hasher, "verify", verify)
        for number in range(limits.FAILED_LOGINS_PER_MINUTE):
            with refused("UNAUTHENTICATED", WRONG):
                await unauthenticated_client.login(ADMIN, f"wrong {number}")
        return await verify(*arguments, **named)

    monkeypatch.setattr(api.hasher, "verify", verify_slowly)
    with refused("RESOURCE_EXHAUSTED", "too many failed logins, retry in "):
        await unauthenticated_client.login()


async def test_successful_login_resets_the_failure_count(unauthenticated_client: Client) -> None:
    for _ in range(2):
        for number in range(limits.FAILED_LOGINS_PER_MINUTE - 1):
            with refused("UNAUTHENTICATED", WRONG):
                await unauthenticated_client.login(ADMIN, f"wrong {number}")
        await unauthenticated_client.login()


@pytest.mark.parametrize("changed_to", ["another", ADMIN_PASSWORD])
async def test_password_changed_during_login_is_rechecked(
    api: Api, unauthenticated_client: Client, monkeypatch: pytest.MonkeyPatch, changed_to: str
) -> None:
    old = api.log.machine.credential(ADMIN)
    assert old is not None
    new = await api.hasher.hash(changed_to, deadline_s=HANG_S)
    verify = api.hasher.verify

    async def change_after(*arguments: Any, **named: Any) -> bool:
        monkeypatch.setattr(api.hasher, "verify", verify)
        matches = await verify(*arguments, **named)
        api.log.commit_elsewhere(ChangePassword(api.admin, new, old.epoch))
        return matches

    monkeypatch.setattr(api.hasher, "verify", change_after)
    if changed_to == ADMIN_PASSWORD:
        await unauthenticated_client.login()
    else:
        with refused("UNAUTHENTICATED", WRONG):
            await unauthenticated_client.login()
        await unauthenticated_client.login(ADMIN, changed_to)


# --- hashes of the first release ---
@pytest.fixture
def old_hash(api: Api) -> PasswordHash:
    """The administrator's hash as the first release made it."""
    salt = b"s" * 16
    digest = hashlib.scrypt(ADMIN_PASSWORD.encode(), salt=salt, n=CHEAP_COST_N, r=8, p=1, dklen=32)
    stored = PasswordHash("scrypt", salt, CHEAP_COST_N, 8, 1, digest)
    api.log.apply(RenewPasswordHash(ADMIN, _admin(api).epoch, stored))
    return stored


def _admin(api: Api) -> Credential:
    found = api.log.machine.credential(ADMIN)
    assert found is not None
    return found


async def test_login_rehashes_an_outdated_hash_once_in_the_background(
    api: Api, client: Client, old_hash: PasswordHash, monkeypatch: pytest.MonkeyPatch
) -> None:
    may_hash, make_hash = asyncio.Event(), api.hasher.hash

    async def hash_later(*arguments: Any, **named: Any) -> PasswordHash:
        await may_hash.wait()
        return await make_hash(*arguments, **named)

    monkeypatch.setattr(api.hasher, "hash", hash_later)
    epoch = _admin(api).epoch
    for _ in range(2):
        await client.login()  # does not wait for the hash
    assert _admin(api).password == old_hash
    may_hash.set()
    await wait_for(lambda: _admin(api).password.cost_p > 1, what="renewed")
    assert _admin(api).epoch == epoch
    await client.create_queue("the session goes on")
    await client.login()
    assert sum(isinstance(command, RenewPasswordHash) for command in api.log.proposed) == 1


@pytest.mark.usefixtures("old_hash")
async def test_whitespace_around_credentials_is_accepted_and_left_out_of_the_rehash(api: Api, client: Client) -> None:
    await client.login(f"{ADMIN}\r\n", f" {ADMIN_PASSWORD}\r\n")
    await wait_for(lambda: _admin(api).password.cost_p > 1, what="renewed")
    await client.login(ADMIN, ADMIN_PASSWORD)


async def test_password_rehash_keeps_the_original_pepper(api: Api) -> None:
    """Release 0.1.0 kept a trailing line break in the pepper, and the other stored hashes depend on it."""
    earlier = PasswordHasher(pepper=b"pepper\n", cost_n=CHEAP_COST_N)
    today = PasswordHasher(pepper=b"pepper", earlier_peppers=[b"pepper\n"], cost_n=CHEAP_COST_N * 2)
    stored = await earlier.hash(ADMIN_PASSWORD, deadline_s=HANG_S)
    api.log.apply(RenewPasswordHash(ADMIN, _admin(api).epoch, stored))
    Credentials(dataclasses.replace(api.api_context, hasher=today)).rehash_in_background(_admin(api), ADMIN_PASSWORD)
    await wait_for(lambda: _admin(api).password != stored, what="renewed")
    assert _admin(api).password.pepper_check == earlier.pepper_check
    assert await earlier.verify(ADMIN_PASSWORD, _admin(api).password, deadline_s=HANG_S)
    earlier.close()
    today.close()


async def test_old_hash_stays_valid_if_rehashing_fails(
    api: Api, client: Client, old_hash: PasswordHash, monkeypatch: pytest.MonkeyPatch
) -> None:
    make_hash = api.hasher.hash

    async def lose_the_leader(*arguments: Any, **named: Any) -> PasswordHash:
        api.log.error = NoLeader("nobody leads")
        return await make_hash(*arguments, **named)

    with monkeypatch.context() as patch, capture_logs() as lines:
        patch.setattr(api.hasher, "hash", lose_the_leader)
        await client.login()
        await wait_for(lambda: bool(lines), what="told")
    assert [(line["event"], line["reason"]) for line in lines] == [("password_hash_not_renewed", "nobody leads")]
    api.log.error = None
    assert _admin(api).password == old_hash
    await client.login()
    await wait_for(lambda: _admin(api).password.cost_p > 1, what="renewed at the next login")


async def test_each_login_creates_a_separate_session(client: Client, other: Client) -> None:
    await client.create_queue("q")
    await client.publish("q", b"a")
    assert len(await client.fetch("q")) == 1
    assert await other.fetch("q") == []


# --- resume ---
async def test_login_with_the_previous_token_resumes_the_session_and_keeps_its_unacked_messages(client: Client) -> None:
    await client.create_queue("q")
    await client.publish("q", b"a")
    held = await client.fetch("q")
    before = client.metadata
    await client.login(resume=True)
    assert client.metadata != before
    assert await client.fetch("q", repeated=True) == held
    client.metadata = before
    await client.ack("q", held[0][0])


async def test_expired_token_works_again_after_its_session_is_resumed(api: Api, client: Client) -> None:
    await client.create_queue("q", retry_limit=9)
    await client.publish_batch([("q", b"a"), ("q", b"b")])
    api.log.advance(TOKEN_S - LEASE_S / 2)
    held = await client.fetch("q")
    api.log.advance(LEASE_S / 2 + 1)
    old = client.metadata
    with refused("UNAUTHENTICATED", NO_AUTH):
        await client.nack("q", held[0][0])
    await client.login(resume=True)
    client.metadata = old
    await client.nack("q", held[0][0])
    await client.batch_nack("q", [held[1][0]])
    await client.call("DeleteQueue", mq_pb2.DeleteQueueInfo(queueName="q"))


async def test_token_of_another_user_resumes_no_session(api: Api, client: Client) -> None:
    await api.add_user("ann", "CONSUMER")
    await client.create_queue("q")
    await client.publish("q", b"a")
    await client.fetch("q")
    async with Client(api.address) as ann:
        ann.metadata = client.metadata
        await ann.login("ann", "ann", resume=True)
        assert await ann.fetch("q") == []
        ann.metadata = (("username", "ann"), client.metadata[1])
        await ann.login("ann", "ann", resume=True)
        assert await ann.fetch("q") == []


async def test_mismatched_username_and_token_resume_no_session(client: Client) -> None:
    await client.create_queue("q")
    await client.publish("q", b"a")
    await client.fetch("q")
    client.metadata = (("username", "somebody-else"), client.metadata[1])
    await client.login(resume=True)
    assert await client.fetch("q") == []


# --- logout ---
async def test_a_logout_ends_this_session_and_no_other(client: Client, other: Client) -> None:
    await client.create_queue("q", retry_limit=1)
    await client.publish("q", b"a")
    await client.fetch("q")
    await client.logout()
    with refused("UNAUTHENTICATED", NO_AUTH):
        await client.fetch("q")
    assert [body for _, body in await other.fetch("q")] == [b"a"]


async def test_logout_at_another_member_applies_immediately(api: Api, client: Client, other: Client) -> None:
    await client.create_queue("q")
    consumer = api.log.proposed[-1].caller.consumer
    api.log.commit_elsewhere(CloseSession(Caller(ADMIN, consumer)))
    with refused("UNAUTHENTICATED", NO_AUTH):
        await client.fetch("q")
    await other.fetch("q")


# --- who leads ---
async def test_is_leader_rpc_returns_true_only_if_a_quorum_confirms_the_leadership(
    api: Api, unauthenticated_client: Client
) -> None:
    assert await unauthenticated_client.is_leader()
    api.log.quorum_confirmed = False
    assert not await unauthenticated_client.is_leader()
    api.log.is_leader = False
    assert not await unauthenticated_client.is_leader()


async def test_is_leader_rpc_returns_false_instead_of_an_error_when_there_is_no_leader(
    api: Api, unauthenticated_client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked_s: list[float] = []

    async def wait(*, deadline_s: float, note: bytes = b"") -> bytes:
        asked_s.append(deadline_s)
        raise NoLeader("no leader confirmed a read in time")

    api.log.barrier = wait
    api.log.is_leader = api.log.has_leader = False
    assert not await unauthenticated_client.is_leader()
    assert asked_s == [limits.IS_LEADER_WAIT_S]
    monkeypatch.setattr(limits, "IS_LEADER_WAIT_S", 60.0)
    answer = await unauthenticated_client.stub.IsLeaderNode(mq_pb2.LeaderNodeRequest(), timeout=30.0)
    assert not answer.status
    assert asked_s[1] < 29.0, "answers before its caller gives up"


async def test_is_leader_rpc_returns_true_on_a_member_elected_during_the_call(
    api: Api, unauthenticated_client: Client
) -> None:
    """The previous leader has died, so returning false would leave the client without a member."""

    async def elected(*, deadline_s: float, note: bytes = b"") -> bytes:
        api.log.is_leader = True
        return b""

    api.log.barrier = elected
    api.log.is_leader = False
    assert await unauthenticated_client.is_leader()


async def test_is_leader_rpc_returns_true_on_followers_behind_a_load_balancer(
    api: Api, unauthenticated_client: Client
) -> None:
    api.has_shared_address = True
    api.log.is_leader = False
    assert await unauthenticated_client.is_leader()
    api.log.has_leader = False
    assert await unauthenticated_client.is_leader(), "the login that comes next waits for a leader"
    api.log.is_removed = True
    assert not await unauthenticated_client.is_leader()


@pytest.mark.parametrize(("is_shared", "connected"), [(True, 9), (False, 3)])
async def test_legacy_clients_behind_a_load_balancer_connect_reliably_only_with_the_shared_address_setting(
    *, is_shared: bool, connected: int
) -> None:
    async with contextlib.AsyncExitStack() as members:
        apis = [await members.enter_async_context(serving_api()) for _ in range(3)]
        for number, api in enumerate(apis):
            api.has_shared_address, api.log.is_leader = is_shared, number == 0
        served = 0
        async with Balancer([api.address for api in apis]) as balancer:
            for _ in range(9):
                client = OldClient([balancer.address], ADMIN, ADMIN_PASSWORD)
                with contextlib.suppress(OldClientError):
                    await client.connect()
                    await client.create_queue("k", "q", 10, 3, has_dl_queue=False)
                    served += 1
                await client.close()
    assert served == connected


# --- overload ---
async def test_logins_above_the_hashing_capacity_are_rejected_immediately(
    api: Api, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "PASSWORD_HASH_QUEUE_MAX", 0)
    monkeypatch.setattr(limits, "PASSWORD_HASHES_AT_ONCE", 0)
    async with Client(api.address) as unauthenticated_client:
        with refused("RESOURCE_EXHAUSTED", "pending password hashes"):
            await unauthenticated_client.login(password="not hashed yet")
    await client.create_queue("q")


async def test_a_login_that_is_not_replicated_in_time_gives_no_token(api: Api, unauthenticated_client: Client) -> None:
    api.log.lost_reply = DeadlinePassed("no majority")
    with refused("DEADLINE_EXCEEDED"):
        await unauthenticated_client.login()
    assert unauthenticated_client.metadata == ()


async def test_concurrent_invalid_tokens_do_not_block_authenticated_calls(api: Api, client: Client) -> None:
    async def bad(number: int) -> None:
        async with Client(api.address) as unauthenticated_client:
            unauthenticated_client.metadata = (("username", ADMIN), ("syb-token", f"{number}"))
            with refused("UNAUTHENTICATED", NO_AUTH):
                await unauthenticated_client.publish("q", b"a")

    await asyncio.gather(client.create_queue("q"), *(bad(number) for number in range(20)))
    await wait_for(lambda: api.log.barriers >= 20, what="the look-ups")
