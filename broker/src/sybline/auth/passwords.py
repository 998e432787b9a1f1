"""Hashes and verifies passwords with scrypt in a thread pool, never on the event loop or in apply (U-4).

Every failed login takes the same time, so it does not reveal whether a user exists (U-5). For an unknown user, the
password is compared with a dummy hash. A cheaper hash, from an earlier release or from RabbitMQ, is padded with extra
scrypt work.

Successful verifications are cached. Otherwise a client that starts many replicas, or that retries logins that timed
out, could keep a member busy hashing indefinitely.
"""

import asyncio
import hashlib
import hmac
import secrets
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from sybline import limits
from sybline.auth import rabbitmq_hashes
from sybline.auth.cpu_share import CpuShare
from sybline.errors import HashingOverloaded, NotProposed
from sybline.state_machine.commands import PasswordHash
from sybline.util.memory_room import MemoryRoom
from sybline.util.process import release_free_memory

SCHEME: Final = "scrypt"
# One of the equivalent minimum parameter sets in OWASP's Password Storage Cheat Sheet. It needs 32 MiB per hash,
# whereas N = 2^17 with p = 1 needs 128 MiB.
COST_N: Final = 32_768
COST_R: Final = 8
COST_P: Final = 3
SALT_BYTES: Final = 16
DIGEST_BYTES: Final = 32
PEPPER_CHECK_BYTES: Final = 8
_PEPPER_CHECK_TEXT: Final = b"sybline pepper check"
_ROOM_POLL_S: Final = 0.05
_ROOM_WAIT_S_MAX: Final = 5.0  # It is below the login timeouts, so that clients learn the reason.
_VERIFIED_MAX: Final = 10_000  # The size of the cache, at about 200 bytes per entry.


class PasswordHasher:
    """Hashes and verifies passwords, `at_once` at a time. About PASSWORD_HASH_QUEUE_MAX more may wait."""

    def __init__(
        self,
        *,
        pepper: bytes = b"",
        earlier_peppers: Sequence[bytes] = (),
        cost_n: int = COST_N,
        at_once: int = limits.PASSWORD_HASHES_AT_ONCE,
        room: MemoryRoom | None = None,
    ) -> None:
        """`pepper` is an optional secret mixed into every hash. `cost_n` is scrypt's N, which only tests lower.

        `earlier_peppers` are variants of the pepper as release 0.1.0 may have read it. Each stored hash records which
        one it used. Each hash waits until `room` has its memory.
        """
        self._pepper = pepper
        self._peppers = {_pepper_fingerprint(each): each for each in (*earlier_peppers, pepper)}
        self._cost_n = cost_n
        self._pool = ThreadPoolExecutor(at_once, thread_name_prefix="password-hash")
        self._share = CpuShare()
        self._room = room or MemoryRoom()
        self._next_in_line = threading.Lock()
        self._lock = threading.Lock()
        self._cache_secret = secrets.token_bytes(DIGEST_BYTES)
        self._verified: dict[bytes, None] = {}  # The verified passwords, keyed by `_cache_key`.
        self._in_flight = 0  # Hashes that are running or queued.
        self._dummy = self._build_hash(secrets.token_bytes(SALT_BYTES), digest=b"")

    @property
    def pepper_check(self) -> bytes:
        """Return a few bytes that identify the pepper without revealing it, or b"" without a pepper."""
        return _pepper_fingerprint(self._pepper)

    @property
    def pepper_checks(self) -> frozenset[bytes]:
        """Return the fingerprints of all peppers that this hasher knows. b"" stands for no pepper."""
        return frozenset(self._peppers)

    def knows_pepper_of(self, stored: PasswordHash) -> bool:
        """Return whether this hasher has the pepper needed to verify `stored`. Imported hashes need none."""
        return stored.is_imported or stored.pepper_check in self._peppers

    async def hash(self, password: str, *, deadline_s: float, beside: PasswordHash | None = None) -> PasswordHash:
        """Hash a password with a new salt. If the stored hash `beside` is given, reuse its pepper.

        Raises:
            HashingOverloaded: the hashing queue is full, or there is no memory for the hash.
            NotProposed: the deadline passed before the hash was computed.
        """
        salt = secrets.token_bytes(SALT_BYTES)
        wanted = self._build_hash(salt, digest=b"")
        if beside is not None and not beside.is_imported and self.knows_pepper_of(beside):
            wanted = replace(wanted, pepper_check=beside.pepper_check)
        digest = await self._run_in_pool(partial(_scrypt, self._apply_pepper(password, wanted), wanted), deadline_s)
        return replace(wanted, digest=digest)

    async def verify(self, password: str, stored: PasswordHash | None, *, deadline_s: float) -> bool:
        """Return whether a password matches `stored`. For None (unknown user), do a dummy hash and return False.

        Raises:
            HashingOverloaded: the hashing queue is full, or there is no memory for the hash.
            NotProposed: the deadline passed before the hash was computed.
            ValueError: a newer version stored the hash, with a scheme that this one does not know.
        """
        asked = self._dummy if stored is None else stored
        if asked.scheme != SCHEME and not rabbitmq_hashes.is_rabbitmq_hash(asked):
            raise ValueError(f"password hash scheme {asked.scheme!r} is not known to this version")
        peppered = self._apply_pepper(password, asked)
        if self._cache_key(peppered, asked) in self._verified:
            return True
        return await self._run_in_pool(partial(self._verify_and_cache, peppered, asked), deadline_s)

    @staticmethod
    def matches_imported(password: str, stored: PasswordHash) -> bool:
        """Return whether a password matches a hash imported from RabbitMQ. This takes only microseconds.

        On a mismatch the caller must still call `verify`, so that all failed logins take the same time.
        """
        return hmac.compare_digest(rabbitmq_hashes.compute_digest(password.encode(), stored), stored.digest)

    def is_outdated(self, stored: PasswordHash) -> bool:
        """Return whether a hash has a lower cost than new hashes."""
        return _cost(stored) < _cost(self._dummy)

    def close(self) -> None:
        """Shut down the pool. Callers whose work is still queued get NotProposed."""
        self._pool.shutdown(wait=False, cancel_futures=True)

    def _build_hash(self, salt: bytes, digest: bytes) -> PasswordHash:
        return PasswordHash(
            scheme=SCHEME,
            salt=salt,
            cost_n=self._cost_n,
            cost_r=COST_R,
            cost_p=COST_P,
            digest=digest,
            pepper_check=self.pepper_check,
        )

    def _cache_key(self, password: bytes, stored: PasswordHash) -> bytes:
        """Return the cache key for a password and its stored hash: an HMAC under a per-process secret."""
        return hmac.digest(self._cache_secret, stored.salt + stored.digest + password, "sha256")

    def _verify_and_cache(self, password: bytes, stored: PasswordHash) -> bool:
        """Verify a password in a hashing thread, and cache a success even if the caller has gone."""
        name = self._cache_key(password, stored)
        if name in self._verified:  # Another call verified it while this one was queued.
            return True
        is_correct = hmac.compare_digest(self._hash_with_uniform_cost(password, stored), stored.digest)
        if is_correct:
            with self._lock:
                self._verified[name] = None
                if len(self._verified) > _VERIFIED_MAX:
                    del self._verified[next(iter(self._verified))]
        return is_correct

    def _hash_with_uniform_cost(self, password: bytes, like: PasswordHash) -> bytes:
        """Hash with the salt and parameters of `like`, adding dummy work if those are cheaper than the current ones."""
        digest = rabbitmq_hashes.compute_digest(password, like) if like.is_imported else _scrypt(password, like)
        today = self._dummy
        missing = (_cost(today) - _cost(like)) * today.cost_p // _cost(today)
        if missing > 0:  # The time of scrypt is proportional to p.
            _scrypt(password, replace(today, cost_p=missing))
        return digest

    async def _run_in_pool[T](self, function: Callable[[], T], deadline_s: float) -> T:
        """Run a function in a hashing thread, and return its result."""
        abandoned = threading.Event()
        ends_s = time.monotonic() + min(deadline_s * limits.SHARE_OF_DEADLINE, _ROOM_WAIT_S_MAX)
        work = self._submit(partial(self._run_with_room, function, ends_s, abandoned))
        try:
            await asyncio.wait([asyncio.wrap_future(work)], timeout=deadline_s)
        finally:
            abandoned.set()
            work.cancel()  # Free the queue slot if the caller has gone.
        if work.cancelled() or not work.done():
            raise NotProposed("the deadline passed before the password was hashed")
        if (result := work.result()) is None:
            raise HashingOverloaded("memory for a password check", retry_after_s=_ROOM_WAIT_S_MAX)
        return result

    def _run_with_room[T](self, function: Callable[[], T], ends_s: float, abandoned: threading.Event) -> T | None:
        """Call a function that hashes once there is memory for it, or return None."""
        if self._room.spare_bytes() <= 0:  # Below the watermark, nothing else may release what a burst has left.
            release_free_memory()
        with self._next_in_line:  # Otherwise the thread that has just hashed would always take the room again.
            while True:
                # Behind another hash it waits for its turn, as it would in the queue.
                is_late = time.monotonic() >= ends_s and not self._room.is_hashing
                if self._room.begin_hash():
                    break
                if is_late or abandoned.wait(_ROOM_POLL_S):
                    return None
        try:
            return function()
        finally:
            self._room.end_hash()

    def _submit[T](self, function: Callable[[], T]) -> "Future[T]":
        with self._lock:
            if self._in_flight >= limits.PASSWORD_HASHES_AT_ONCE + limits.PASSWORD_HASH_QUEUE_MAX:
                raise HashingOverloaded("pending password hashes")
            self._in_flight += 1
        try:
            work = self._pool.submit(self._share.run, function)
        except RuntimeError as error:  # The pool is shut down.
            self._on_work_done()
            raise NotProposed("the member is shutting down") from error
        work.add_done_callback(self._on_work_done)
        return work

    def _on_work_done(self, _work: Future[Any] | None = None) -> None:
        """Free a queue slot. This runs in a hashing thread, or in the thread that cancelled the work."""
        with self._lock:
            self._in_flight -= 1

    def _apply_pepper(self, password: str, like: PasswordHash) -> bytes:
        """Mix in the pepper that `like` was hashed with, or the current pepper if that one is unknown."""
        raw, pepper = password.encode(), self._peppers.get(like.pepper_check, self._pepper)
        return hmac.digest(pepper, raw, "sha256") if pepper and not like.is_imported else raw


def _pepper_fingerprint(pepper: bytes) -> bytes:
    return hmac.digest(pepper, _PEPPER_CHECK_TEXT, "sha256")[:PEPPER_CHECK_BYTES] if pepper else b""


def _cost(like: PasswordHash) -> int:
    """Return a hash's cost, which is proportional to the time needed to compute it."""
    return like.cost_n * like.cost_r * like.cost_p


def _scrypt(password: bytes, like: PasswordHash) -> bytes:
    n, r, p = like.cost_n, like.cost_r, like.cost_p
    return hashlib.scrypt(
        password,
        salt=like.salt,
        n=n,
        r=r,
        p=p,
        maxmem=128 * r * (n + p + 2) + limits.KIB,  # OpenSSL's default is too low for these parameters.
        dklen=len(like.digest) or DIGEST_BYTES,
    )
