"""Password hashing: stored format, cost, and responsiveness of the event loop (U-4, U-5)."""

import asyncio
import hashlib
import hmac
import threading
import time
from collections.abc import Iterator

import pytest
from msgspec.structs import replace

from sybline import limits
from sybline.auth import passwords
from sybline.auth.password_hash_text import BadPasswordHash, read_password_hash, write_password_hash
from sybline.auth.passwords import PasswordHasher
from sybline.errors import HashingOverloaded, NotProposed
from sybline.state_machine.commands import PasswordHash
from tests.support.waiting import wait_for

CHEAP_N = 16
DEADLINE_S = 60.0


@pytest.fixture
def hasher() -> Iterator[PasswordHasher]:
    built = PasswordHasher(cost_n=CHEAP_N)
    yield built
    built.close()


class HashGate:
    """Blocks hashing threads until it is opened, and counts them."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.opened = threading.Event()
        self.inside = 0
        self.most_inside = 0
        self.hashed: list[bytes] = []
        self._lock = threading.Lock()
        monkeypatch.setattr(passwords, "_scrypt", self._hash)

    def _hash(self, password: bytes, like: PasswordHash) -> bytes:
        with self._lock:
            self.inside += 1
            self.most_inside = max(self.most_inside, self.inside)
            self.hashed.append(password)
        assert self.opened.wait(DEADLINE_S)
        with self._lock:
            self.inside -= 1
        return b"digest"


@pytest.fixture
def gate(monkeypatch: pytest.MonkeyPatch) -> Iterator[HashGate]:
    built = HashGate(monkeypatch)
    yield built
    built.opened.set()


async def test_a_hash_verifies_its_own_password_only(hasher: PasswordHasher) -> None:
    stored = await hasher.hash("correct horse", deadline_s=DEADLINE_S)
    assert await hasher.verify("correct horse", stored, deadline_s=DEADLINE_S)
    assert not await hasher.verify("correct horsf", stored, deadline_s=DEADLINE_S)
    assert not await hasher.verify("", stored, deadline_s=DEADLINE_S)


@pytest.mark.slow
async def test_stored_hash_is_scrypt_with_a_random_salt(hasher: PasswordHasher) -> None:
    first = await hasher.hash("pässword", deadline_s=DEADLINE_S)
    second = await hasher.hash("pässword", deadline_s=DEADLINE_S)
    assert (first.scheme, first.cost_n, first.cost_r, first.cost_p) == ("scrypt", CHEAP_N, 8, 3)
    assert len(first.salt) >= 16
    assert first.salt != second.salt
    assert first.digest == hashlib.scrypt("pässword".encode(), salt=first.salt, n=CHEAP_N, r=8, p=3, dklen=32)
    usual = PasswordHasher()
    stored = await usual.hash("pässword", deadline_s=DEADLINE_S)
    usual.close()
    assert stored.cost_n == 32_768


async def test_a_stored_hash_is_verified_at_the_cost_it_was_made_with(hasher: PasswordHasher) -> None:
    dearer = PasswordHasher(cost_n=CHEAP_N * 4)
    stored = await dearer.hash("secret", deadline_s=DEADLINE_S)
    dearer.close()
    assert await hasher.verify("secret", stored, deadline_s=DEADLINE_S)


async def test_hash_of_release_0_1_verifies_and_is_marked_outdated(hasher: PasswordHasher) -> None:
    salt = b"s" * 16
    digest = hashlib.scrypt(b"secret", salt=salt, n=CHEAP_N, r=8, p=1, dklen=32)
    stored = PasswordHash("scrypt", salt, CHEAP_N, 8, 1, digest)
    assert await hasher.verify("secret", stored, deadline_s=DEADLINE_S)
    assert not await hasher.verify("secreT", stored, deadline_s=DEADLINE_S)
    assert hasher.is_outdated(stored)
    assert not hasher.is_outdated(await hasher.hash("secret", deadline_s=DEADLINE_S))
    assert not hasher.is_outdated(replace(stored, cost_n=CHEAP_N * 8)), "what costs more stays"


async def test_password_is_hmaced_with_the_pepper_and_only_the_pepper_fingerprint_is_stored(
    hasher: PasswordHasher,
) -> None:
    pepper = b"only on the members"
    peppered = PasswordHasher(pepper=pepper, cost_n=CHEAP_N)
    stored = await peppered.hash("secret", deadline_s=DEADLINE_S)
    keyed = hmac.digest(pepper, b"secret", "sha256")
    assert stored.digest == hashlib.scrypt(keyed, salt=stored.salt, n=CHEAP_N, r=8, p=3, dklen=32)
    assert await peppered.verify("secret", stored, deadline_s=DEADLINE_S)
    assert not await hasher.verify("secret", stored, deadline_s=DEADLINE_S)
    assert stored.pepper_check == peppered.pepper_check != b""
    assert pepper not in stored.pepper_check
    assert PasswordHasher(pepper=b"another").pepper_check != peppered.pepper_check
    assert hasher.pepper_check == b""
    peppered.close()


async def test_verifying_an_unknown_user_still_computes_a_hash(
    hasher: PasswordHasher, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Equal work prevents a timing attack, also on users with a hash of release 0.1.0 (U-5)."""
    stored = await hasher.hash("secret", deadline_s=DEADLINE_S)
    work: list[int] = []

    def hash_noted(password: bytes, like: PasswordHash) -> bytes:
        work[-1] += like.cost_n * like.cost_r * like.cost_p
        return b"x" * 32

    monkeypatch.setattr(passwords, "_scrypt", hash_noted)
    for known in (stored, replace(stored, cost_p=1), None):
        work.append(0)
        assert not await hasher.verify("guess", known, deadline_s=DEADLINE_S)
    assert work[0] == work[1] == work[2] > 0


async def test_unknown_user_never_verifies(hasher: PasswordHasher, monkeypatch: pytest.MonkeyPatch) -> None:
    assert not await hasher.verify("", None, deadline_s=DEADLINE_S)
    assert not await hasher.verify("sybline", None, deadline_s=DEADLINE_S)


async def test_unknown_hash_scheme_is_an_error_and_not_a_wrong_password(hasher: PasswordHasher) -> None:
    stored = PasswordHash("argon2id", b"salt", 3, 1, 1, b"digest")
    with pytest.raises(ValueError, match="'argon2id' is not known"):
        await hasher.verify("secret", stored, deadline_s=DEADLINE_S)


async def test_hasher_allows_2_running_and_64_queued_hashes_and_rejects_more(
    hasher: PasswordHasher, gate: HashGate
) -> None:
    most = limits.PASSWORD_HASHES_AT_ONCE + limits.PASSWORD_HASH_QUEUE_MAX
    calls = [asyncio.create_task(hasher.hash("p", deadline_s=DEADLINE_S)) for _ in range(most)]
    await wait_for(lambda: gate.inside == 2, what="two hashes run", deadline_s=DEADLINE_S)
    with pytest.raises(HashingOverloaded) as refused:
        await hasher.verify("p", None, deadline_s=DEADLINE_S)
    assert refused.value.status == "RESOURCE_EXHAUSTED"
    assert refused.value.retry_after_s > 0
    gate.opened.set()
    assert len(await asyncio.gather(*calls)) == most
    assert gate.most_inside == limits.PASSWORD_HASHES_AT_ONCE
    await hasher.hash("there is room again", deadline_s=DEADLINE_S)


async def test_queued_hash_is_dropped_at_its_deadline(hasher: PasswordHasher, gate: HashGate) -> None:
    running = [asyncio.create_task(hasher.hash("p", deadline_s=DEADLINE_S)) for _ in range(2)]
    await wait_for(lambda: gate.inside == 2, what="two hashes run", deadline_s=DEADLINE_S)
    with pytest.raises(NotProposed):
        await hasher.hash("late", deadline_s=0.01)
    gate.opened.set()
    await asyncio.gather(*running)
    await hasher.hash("after", deadline_s=DEADLINE_S)
    assert gate.hashed == [b"p", b"p", b"after"]


async def test_queued_hash_is_dropped_when_its_caller_cancels(hasher: PasswordHasher, gate: HashGate) -> None:
    running = [asyncio.create_task(hasher.hash("p", deadline_s=DEADLINE_S)) for _ in range(2)]
    await wait_for(lambda: gate.inside == 2, what="two hashes run", deadline_s=DEADLINE_S)
    waiting = asyncio.create_task(hasher.hash("gone", deadline_s=DEADLINE_S))
    await asyncio.sleep(0)
    waiting.cancel()
    with pytest.raises(asyncio.CancelledError):
        await waiting
    gate.opened.set()
    await asyncio.gather(*running)
    await hasher.hash("after", deadline_s=DEADLINE_S)
    assert gate.hashed == [b"p", b"p", b"after"]


async def test_closing_cancels_queued_hashes_and_rejects_new_ones(hasher: PasswordHasher, gate: HashGate) -> None:
    running = [asyncio.create_task(hasher.hash("p", deadline_s=DEADLINE_S)) for _ in range(2)]
    await wait_for(lambda: gate.inside == 2, what="two hashes run", deadline_s=DEADLINE_S)
    waiting = asyncio.create_task(hasher.hash("waits", deadline_s=DEADLINE_S))
    await asyncio.sleep(0)
    hasher.close()
    with pytest.raises(NotProposed):
        await waiting
    with pytest.raises(NotProposed, match="shutting down"):
        await hasher.hash("late", deadline_s=DEADLINE_S)
    gate.opened.set()
    await asyncio.gather(*running)


async def test_correct_password_is_cached_even_if_its_caller_cancels(hasher: PasswordHasher, gate: HashGate) -> None:
    stored = PasswordHash("scrypt", b"salt", CHEAP_N, 8, 3, b"digest")
    leaving = asyncio.create_task(hasher.verify("right", stored, deadline_s=DEADLINE_S))
    await wait_for(lambda: gate.inside == 1, what="the hash runs", deadline_s=DEADLINE_S)
    leaving.cancel()
    with pytest.raises(asyncio.CancelledError):
        await leaving
    gate.opened.set()
    await wait_for(lambda: hasher._verified, what="the hash is done", deadline_s=DEADLINE_S)
    hasher.close()  # nothing is hashed any more
    assert await hasher.verify("right", stored, deadline_s=DEADLINE_S)
    with pytest.raises(NotProposed):
        await hasher.verify("right", replace(stored, salt=b"another"), deadline_s=DEADLINE_S)


async def test_a_wrong_password_is_hashed_each_time(hasher: PasswordHasher, gate: HashGate) -> None:
    gate.opened.set()
    stored = PasswordHash("scrypt", b"salt", CHEAP_N, 8, 3, b"another digest")
    for _ in range(3):
        assert not await hasher.verify("wrong", stored, deadline_s=DEADLINE_S)
    assert len(gate.hashed) == 3


async def test_event_loop_stays_responsive_during_a_hundred_logins() -> None:
    """Publishes are not stalled by key derivation."""
    hasher = PasswordHasher()
    gaps_s: list[float] = []
    logins = asyncio.gather(
        *(hasher.verify("guess", None, deadline_s=DEADLINE_S) for _ in range(100)), return_exceptions=True
    )
    while not logins.done() and len(gaps_s) < 1000:
        before_s = time.perf_counter()
        await asyncio.sleep(0)
        gaps_s.append(time.perf_counter() - before_s)
    logins.cancel()
    hasher.close()
    gaps_s.sort()
    assert len(gaps_s) == 1000
    assert gaps_s[len(gaps_s) // 2] < 0.01  # one hash takes about 0.3 s


async def test_hash_round_trips_as_text_and_its_cost_is_capped() -> None:
    hasher = PasswordHasher(pepper=b"pepper")
    stored = replace(hasher._dummy, digest=bytes(range(32)))
    hasher.close()
    text = write_password_hash(stored)
    assert text.startswith("$scrypt$ln=15,r=8,p=3,keyid=")
    assert read_password_hash(text) == stored
    for wrong in (text.replace("ln=15", "ln=16"), text.replace("p=3", "p=0"), text[:-1], f"{text} ", "", "secret"):
        with pytest.raises(BadPasswordHash):
            read_password_hash(wrong)
