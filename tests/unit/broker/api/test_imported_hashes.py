"""Users with RabbitMQ's password hashes log in, and their first login replaces the hash (U-6)."""

import asyncio
import contextlib
import threading
from base64 import b64encode
from collections.abc import Iterator
from hashlib import new

import pytest

from sybline import limits
from sybline.auth import passwords
from sybline.auth.password_hash_text import read_password_hash, write_password_hash
from sybline.auth.passwords import PasswordHasher
from sybline.auth.rabbitmq_hashes import read_exported_hash
from sybline.state_machine.commands import CreateUser, PasswordHash
from sybline.util.turn_budget import UNDER_WAY
from tests.support.api_server import Api
from tests.support.client import Client
from tests.support.preloaded import CHEAP_COST_N
from tests.support.refusals import refused
from tests.support.waiting import HANG_S, wait_for

# RabbitMQ 4.2.5 wrote this for the password "guest".
GUEST = read_exported_hash("/zk9avtk2fYeqbe4HKv14dhQSBwYlwu4dxNN6cmRW1XpB9RD", "rabbit_password_hashing_sha256")


def hashed(function: str, password: str) -> PasswordHash:
    """Follow "Computing password hashes" in RabbitMQ's manual."""
    salt = bytes.fromhex("908dc60a")
    text = b64encode(salt + new(function, salt + password.encode()).digest()).decode()
    return read_exported_hash(text, f"rabbit_password_hashing_{function}")


def stored(api: Api, user: str) -> PasswordHash:
    credential = api.log.machine.credential(user)
    assert credential is not None
    return credential.password


@pytest.mark.parametrize("function", ["sha256", "sha512", "md5"])
async def test_first_login_rehashes_an_imported_password_hash(api: Api, function: str) -> None:
    imported = hashed(function, "pässword")
    assert read_password_hash(write_password_hash(imported)) == imported
    api.log.apply(CreateUser(api.admin, "ann", imported))
    async with Client(api.address) as client:
        with refused("UNAUTHENTICATED", "invalid login details"):
            await client.login("ann", "password")
        assert stored(api, "ann") == imported
        await client.login("ann", "pässword")
        await wait_for(lambda: stored(api, "ann").scheme == "scrypt", what="the new hash")
        await client.login("ann", "pässword")


async def test_imported_hashes_of_concurrently_logging_in_users_are_all_replaced(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    may_hash, make_hash = asyncio.Event(), api.hasher.hash

    async def hash_later(password: str, *, deadline_s: float, beside: PasswordHash) -> PasswordHash:
        await may_hash.wait()
        return await make_hash(password, deadline_s=deadline_s, beside=beside)

    monkeypatch.setattr(api.hasher, "hash", hash_later)
    for user in "abc":
        api.log.apply(CreateUser(api.admin, user, GUEST))
        async with Client(api.address) as client:
            await client.login(user, "guest")
    may_hash.set()
    await wait_for(lambda: {stored(api, user).scheme for user in "abc"} == {"scrypt"}, what="the new hashes")


async def test_rehashing_an_imported_hash_adds_the_cluster_pepper() -> None:
    with contextlib.closing(PasswordHasher(pepper=b"pepper", cost_n=CHEAP_COST_N)) as hasher:
        assert hasher.knows_pepper_of(GUEST)
        assert await hasher.verify("guest", GUEST, deadline_s=HANG_S)
        renewed = await hasher.hash("guest", deadline_s=HANG_S, beside=GUEST)
        assert renewed.pepper_check == hasher.pepper_check != b""


async def test_wrong_password_for_an_imported_hash_takes_as_much_scrypt_work_as_a_login_of_an_unknown_user(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    costs: list[int] = []
    monkeypatch.setattr(passwords, "_scrypt", lambda _, like: costs.append(like.cost_n * like.cost_p) or b"-")
    for each in (None, GUEST):
        assert not await api.hasher.verify("wrong", each, deadline_s=HANG_S)
    assert costs == [CHEAP_COST_N * passwords.COST_P] * 2


@pytest.fixture
def stalled_hashes(api: Api, monkeypatch: pytest.MonkeyPatch) -> Iterator[threading.Event]:
    """Block all scrypt hashes until the event is set."""
    may_end, scrypt = threading.Event(), passwords._scrypt
    monkeypatch.setattr(passwords, "_scrypt", lambda *given: may_end.wait(HANG_S) and scrypt(*given))
    yield may_end
    may_end.set()


@pytest.mark.slow
@pytest.mark.usefixtures("stalled_hashes")
async def test_300_users_with_imported_hashes_log_in_concurrently_without_waiting_for_scrypt(api: Api) -> None:
    users = [f"user-{number}" for number in range(300)]
    for user in users:
        api.log.apply(CreateUser(api.admin, user, hashed("sha256", user)))
    async with Client(api.address) as client:
        await asyncio.gather(*(client.login(user, user) for user in users))


@pytest.mark.slow
async def test_concurrent_logins_of_one_user_share_one_scrypt_computation(
    api: Api, stalled_hashes: threading.Event
) -> None:
    stalled_hashes.set()
    api.log.apply(CreateUser(api.admin, "ann", await api.hasher.hash("secret", deadline_s=HANG_S)))
    stalled_hashes.clear()
    async with Client(api.address) as client:
        logins = asyncio.gather(*(client.login("ann", "secret") for _ in range(200)))
        await wait_for(lambda: api.metrics.started["/MQ.MQEndpoints/Login"] == 200, what="all logins")
        await client.is_leader()
        await UNDER_WAY.wait_for_loop_budget()  # Now each has reached the hasher, or waits for the first.
        assert api.hasher._in_flight <= 1
        stalled_hashes.set()
        await logins


async def test_failed_logins_count_toward_the_throttle_before_the_dummy_scrypt_finishes(
    api: Api, stalled_hashes: threading.Event
) -> None:
    api.log.apply(CreateUser(api.admin, "ann", GUEST))
    count = limits.FAILED_LOGINS_PER_MINUTE
    async with Client(api.address) as client:
        guesses = asyncio.gather(*(client.login("ann", f"guess {n}") for n in range(count)), return_exceptions=True)
        await wait_for(lambda: api.hasher._in_flight == count, what="the delay of each guess")
        with refused("RESOURCE_EXHAUSTED", "too many failed logins, retry in 1 s"):
            await client.login("ann", "guest")
        stalled_hashes.set()
        assert all(isinstance(each, Exception) for each in await guesses)
