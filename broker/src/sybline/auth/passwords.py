"""Password hashes: scrypt in its own threads, never on the loop and never in apply (U-4).

Owns how a password is hashed and compared, and how many hashes a member computes at once. Every check costs the same
time, so that it does not tell whether a user exists (U-5): for an unknown user the password is compared with a hash
that matches nothing, and for a hash of an earlier version, which cost less, the rest of today's cost is added.

A right password is hashed once for as long as its hash is stored. Otherwise a program that starts in many copies, or
tries again because a busy member took longer than its deadline, would keep that member busy for good.
"""

import asyncio
import hashlib
import hmac
import os
import secrets
import threading
from collections.abc import Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from typing import Final, TypeVar

from msgspec.structs import replace

from sybline import limits
from sybline.errors import HashingOverloaded, NotProposed
from sybline.state_machine.commands import PasswordHash
from sybline.util.operating_system import IS_LINUX

T = TypeVar("T")
SCHEME: Final = "scrypt"
# One of the equivalent sets that OWASP's Password Storage Cheat Sheet asks for at least. This one needs 32 MiB a hash,
# where N = 2^17 with p = 1 needs 128 MiB.
COST_N: Final = 32_768
COST_R: Final = 8
COST_P: Final = 3
SALT_BYTES: Final = 16
DIGEST_BYTES: Final = 32
PEPPER_CHECK_BYTES: Final = 8
_PEPPER_CHECK_TEXT: Final = b"sybline pepper check"
_RIGHT_PASSWORDS_MAX: Final = 10_000  # that are remembered, some 200 bytes each
_HASHING_NICENESS: Final = 10  # so that the loop goes first on a machine with few cores


class PasswordHasher:
    """Hashes and verifies passwords, PASSWORD_HASHES_AT_ONCE at a time. PASSWORD_HASH_QUEUE_MAX more may wait."""

    def __init__(self, *, pepper: bytes = b"", earlier_peppers: Sequence[bytes] = (), cost_n: int = COST_N) -> None:
        """`pepper` is a key for every hash (b"": none); `cost_n` is scrypt's N, which only tests lower.

        `earlier_peppers` are the same pepper as release 0.1.0 may have read it. A stored hash says which one it needs.
        """
        self._pepper = pepper
        self._peppers = {_pepper_check(each): each for each in (*earlier_peppers, pepper)}
        self._cost_n = cost_n
        self._pool = ThreadPoolExecutor(
            limits.PASSWORD_HASHES_AT_ONCE, thread_name_prefix="password-hash", initializer=_lower_priority
        )
        self._lock = threading.Lock()
        self._memory_key = secrets.token_bytes(DIGEST_BYTES)
        self._right: dict[bytes, None] = {}  # passwords that were right, as `_remembered_as` says
        self._under_way = 0  # running and waiting
        self._unmatched = self._stored(secrets.token_bytes(SALT_BYTES), digest=b"")

    @property
    def pepper_check(self) -> bytes:
        """Return a few bytes that identify the pepper and do not reveal it; b"": there is no pepper."""
        return _pepper_check(self._pepper)

    @property
    def pepper_checks(self) -> frozenset[bytes]:
        """Return what identifies the peppers of the hashes that can be compared; b"": hashes without one."""
        return frozenset(self._peppers)

    def knows_pepper_of(self, stored: PasswordHash) -> bool:
        """Return whether a hash was made with this pepper."""
        return stored.pepper_check in self._peppers

    async def hash(self, password: str, *, deadline_s: float, beside: PasswordHash | None = None) -> PasswordHash:
        """Return the hash of a password, with a new salt, and with the pepper of the stored hash `beside`.

        Raises:
            HashingOverloaded: too many passwords wait already.
            NotProposed: the deadline passed while the password waited.
        """
        salt = secrets.token_bytes(SALT_BYTES)
        wanted = self._stored(salt, digest=b"")
        if beside is not None and self.knows_pepper_of(beside):
            wanted = replace(wanted, pepper_check=beside.pepper_check)
        digest = await self._run(partial(_scrypt, self._peppered(password, wanted), wanted), deadline_s)
        return replace(wanted, digest=digest)

    async def verify(self, password: str, stored: PasswordHash | None, *, deadline_s: float) -> bool:
        """Return whether this is the stored password. With None the answer takes as long, and is False.

        Raises:
            HashingOverloaded: too many passwords wait already.
            NotProposed: the deadline passed while the password waited.
            ValueError: a newer version stored the hash, with a scheme that this one does not know.
        """
        asked = self._unmatched if stored is None else stored
        if asked.scheme != SCHEME:
            raise ValueError(f"password scheme {asked.scheme!r} is not known to this version")
        peppered = self._peppered(password, asked)
        if self._remembered_as(peppered, asked) in self._right:
            return True
        return await self._run(partial(self._compare, peppered, asked), deadline_s)

    def is_outdated(self, stored: PasswordHash) -> bool:
        """Return whether a hash costs a thief less than one that is made today."""
        return stored.scheme == SCHEME and _cost(stored) < _cost(self._unmatched)

    def close(self) -> None:
        """Take no more work, and drop waiting work. Its callers get NotProposed."""
        self._pool.shutdown(wait=False, cancel_futures=True)

    def _stored(self, salt: bytes, digest: bytes) -> PasswordHash:
        return PasswordHash(
            scheme=SCHEME,
            salt=salt,
            cost_n=self._cost_n,
            cost_r=COST_R,
            cost_p=COST_P,
            digest=digest,
            pepper_check=self.pepper_check,
        )

    def _remembered_as(self, password: bytes, stored: PasswordHash) -> bytes:
        """Return a name for a password and its hash. A guess can be tested with it only inside this process."""
        return hmac.digest(self._memory_key, stored.salt + stored.digest + password, "sha256")

    def _compare(self, password: bytes, stored: PasswordHash) -> bool:
        """Return whether the password is right, and remember that, also if its caller has left. Runs in a thread."""
        name = self._remembered_as(password, stored)
        if name in self._right:  # since this began to wait
            return True
        is_right = hmac.compare_digest(self._derive_in_full_time(password, stored), stored.digest)
        if is_right:
            with self._lock:
                self._right[name] = None
                if len(self._right) > _RIGHT_PASSWORDS_MAX:
                    del self._right[next(iter(self._right))]
        return is_right

    def _derive_in_full_time(self, password: bytes, like: PasswordHash) -> bytes:
        """Return the digest with the salt and cost of `like`, after the time that today's cost takes."""
        digest = _scrypt(password, like)
        today = self._unmatched
        missing = (_cost(today) - _cost(like)) * today.cost_p // _cost(today)
        if missing > 0:  # scrypt takes time in proportion to p
            _scrypt(password, replace(today, cost_p=missing))
        return digest

    async def _run(self, function: Callable[[], T], deadline_s: float) -> T:
        """Run a function in a hashing thread, and return its result."""
        work = self._submit(function)
        try:
            await asyncio.wait([asyncio.wrap_future(work)], timeout=deadline_s)
        finally:
            work.cancel()  # gives up the place in the queue if the caller left
        if work.cancelled() or not work.done():
            raise NotProposed("the deadline passed before the password was hashed")
        return work.result()

    def _submit(self, function: Callable[[], T]) -> "Future[T]":
        with self._lock:
            if self._under_way >= limits.PASSWORD_HASHES_AT_ONCE + limits.PASSWORD_HASH_QUEUE_MAX:
                raise HashingOverloaded("passwords that wait to be hashed")
            self._under_way += 1
        try:
            work = self._pool.submit(function)
        except RuntimeError as error:  # closed
            self._ended()
            raise NotProposed("the member shuts down") from error
        work.add_done_callback(self._ended)
        return work

    def _ended(self, _work: "Future[T] | None" = None) -> None:
        """Count work that ended. Runs in a hashing thread, or where the work was cancelled."""
        with self._lock:
            self._under_way -= 1

    def _peppered(self, password: str, like: PasswordHash) -> bytes:
        """Return the password with the pepper that a hash was made with, if this member knows it."""
        raw, pepper = password.encode(), self._peppers.get(like.pepper_check, self._pepper)
        return hmac.digest(pepper, raw, "sha256") if pepper else raw


def _pepper_check(pepper: bytes) -> bytes:
    return hmac.digest(pepper, _PEPPER_CHECK_TEXT, "sha256")[:PEPPER_CHECK_BYTES] if pepper else b""


def _cost(like: PasswordHash) -> int:
    """Return a number that the time of a hash is in proportion to."""
    return like.cost_n * like.cost_r * like.cost_p


def _scrypt(password: bytes, like: PasswordHash) -> bytes:
    n, r, p = like.cost_n, like.cost_r, like.cost_p
    return hashlib.scrypt(
        password,
        salt=like.salt,
        n=n,
        r=r,
        p=p,
        maxmem=128 * r * (n + p + 2) + limits.KIB,  # scrypt needs so much; OpenSSL's default is less
        dklen=len(like.digest) or DIGEST_BYTES,
    )


def _lower_priority() -> None:
    """Let publishes go before logins on a busy machine. Only Linux can lower the priority of one thread."""
    if IS_LINUX:
        os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), _HASHING_NICENESS)
