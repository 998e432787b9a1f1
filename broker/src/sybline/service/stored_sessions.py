"""Sessions that are stored in Redis instead of the log (ADR-0011).

Redis records which tokens exist, and the log records which sessions are revoked, so a member can safely cache tokens.
It revalidates them after REVALIDATE_S, because another cluster may have revoked them. While Redis is unreachable,
a cached token stays valid for `sessions.outage_s`.
"""

import secrets
from collections import OrderedDict
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Final

import msgspec

from sybline import limits
from sybline.auth.session_store import SessionStore, StoredSession, StoreUnreachable
from sybline.clock import Clock
from sybline.replication.interface import ReplicatedLog
from sybline.service.errors import CallError, call_error, no_session
from sybline.state_machine.accounts.outside import RANDOM_BYTES, external_consumer
from sybline.state_machine.commands import Caller
from sybline.state_machine.machine import StateMachine

REVALIDATE_S: Final = 5.0
# The maximum clock skew between clusters that share a realm. A session from another cluster is treated as this much
# older, so that no revocation misses it.
CLOCK_SKEW_MS: Final = 60_000
_CACHE_MAX: Final = limits.SESSIONS_MAX


class ExternalStoreSessions:
    """Opens, looks up and deletes sessions in the store."""

    def __init__(
        self,
        store: SessionStore,
        *,
        log: ReplicatedLog,
        machine: Callable[[], StateMachine],
        clock: Clock,
        cluster_id: str,
        outage_s: float,
    ) -> None:
        """`outage_s` is how long a session stays valid after the store last confirmed it."""
        self._store = store
        self._log = log
        self._machine = machine
        self._clock = clock
        self._cluster_id = cluster_id
        self._outage_s = outage_s
        # The cached sessions, each with the time at which the store confirmed it.
        self._cache: OrderedDict[bytes, tuple[StoredSession, float]] = OrderedDict()

    async def close(self) -> None:
        """Close the connections to the store."""
        await self._store.close()

    # --- lookup ---
    async def caller_of(self, token_hash: bytes, user: str | None) -> Caller | None:
        """Return the user and session id that a valid token authenticates, or None.

        If `user` is given, the token must belong to that user.

        Raises:
            CallError: UNAVAILABLE if the store does not respond and the token is not cached.
        """
        session = await self._find_session(token_hash)
        if session is None or session.ends_ms <= self._log.now_ms() or user not in (None, session.user):
            return None
        caller = self._caller(session)
        return caller if self._machine().has_session(caller) else None

    async def ends_ms(self, token_hash: bytes) -> int:
        """Return the log time at which a token expires, or 0 if it does not exist.

        Raises:
            CallError: as `caller_of`.
        """
        session = await self._find_session(token_hash)
        return 0 if session is None else session.ends_ms

    async def _find_session(self, token_hash: bytes) -> StoredSession | None:
        now_s = self._clock.monotonic_s()
        session, confirmed_s = self._cache.get(token_hash, (None, 0.0))
        if session is not None and now_s - confirmed_s < REVALIDATE_S:
            return session
        try:
            found = await self._store.get(token_hash)
        except StoreUnreachable as error:
            if session is not None and now_s - confirmed_s < self._outage_s:
                return session
            raise store_unreachable_error() from error
        self._update_cache(token_hash, found)
        return found

    def _update_cache(self, token_hash: bytes, session: StoredSession | None) -> None:
        self._cache.pop(token_hash, None)
        if session is not None:
            self._cache[token_hash] = session, (now_s := self._clock.monotonic_s())
            oldest_s = now_s - max(REVALIDATE_S, self._outage_s)  # An older confirmation is never used.
            while len(self._cache) > _CACHE_MAX or next(iter(self._cache.values()))[1] < oldest_s:
                self._cache.popitem(last=False)

    def _caller(self, session: StoredSession) -> Caller:
        skew_ms = 0 if session.cluster == self._cluster_id else CLOCK_SKEW_MS
        return Caller(session.user, external_consumer(session.random, max(0, session.began_ms - skew_ms)))

    # --- login and logout ---
    async def open(self, user: str, began_ms: int, token_hash: bytes, token_ms: int, older_hash: bytes) -> bool:
        """Store a new token. It resumes the session of the user's older token, if there is one (S-6).

        `began_ms` is the session's start time. Take it from `next_session_start_ms` before verifying the password, so
        that a concurrent revocation covers the session. Returns False if the user's sessions have been revoked since
        then.

        Raises:
            CallError: UNAVAILABLE if the store does not respond.
        """
        now_ms = self._log.now_ms()
        try:
            older = await self._store.get(older_hash) if older_hash else None
            if older is not None and not self._may_resume(older, user, now_ms):
                older = None
            if older is None:
                random = secrets.token_bytes(RANDOM_BYTES)
                session = StoredSession(token_hash, user, random, began_ms, self._cluster_id, now_ms + token_ms)
            else:
                session = msgspec.structs.replace(
                    older, token_hash=token_hash, ends_ms=now_ms + token_ms, earlier=older_hash, later=b""
                )
            await self._store_session(session, now_ms)
            if older is not None:  # The older token stays valid for a grace period (S-7).
                ends_ms = max(older.ends_ms, now_ms + limits.OLD_TOKEN_GRACE_MS)
                prolonged = msgspec.structs.replace(older, ends_ms=ends_ms, later=token_hash)
                await self._store_session(prolonged, now_ms, only_existing=True)
        except StoreUnreachable as error:
            raise store_unreachable_error() from error
        return self._machine().has_session(self._caller(session))

    def _may_resume(self, older: StoredSession, user: str, now_ms: int) -> bool:
        is_in_time = now_ms < older.ends_ms + limits.RESUME_WINDOW_MS
        return older.user == user and is_in_time and self._machine().has_session(self._caller(older))

    async def renew(self, token_hash: bytes, token_ms: int) -> int:
        """Extend a valid token to `token_ms` from now (S-12), and return the log time at which it expires.

        Raises:
            CallError: UNAVAILABLE if the store does not respond, or UNAUTHENTICATED if the token is gone.
        """
        now_ms = self._log.now_ms()
        try:
            session = await self._store.get(token_hash)
            if session is None:
                raise no_session()
            renewed = msgspec.structs.replace(session, ends_ms=max(session.ends_ms, now_ms + token_ms))
            if not await self._store_session(renewed, now_ms, only_existing=True):
                raise no_session()
        except StoreUnreachable as error:
            raise store_unreachable_error() from error
        return renewed.ends_ms

    async def _store_session(self, session: StoredSession, now_ms: int, *, only_existing: bool = False) -> bool:
        keep_ms = session.ends_ms - now_ms + limits.RESUME_WINDOW_MS
        is_stored = await self._store.put(session, keep_ms=keep_ms, only_existing=only_existing)
        self._update_cache(session.token_hash, session if is_stored else None)
        return is_stored

    async def tokens_of_session(self, token_hash: bytes) -> tuple[frozenset[bytes], int]:
        """Return the hashes of all tokens of a token's session, and the log time at which the last one expires.

        The time is 0 if it is unknown, because the store does not respond or has lost the token.
        """
        last_ms, found = 0, set[bytes]()
        waiting = {token_hash}
        try:
            while waiting:
                each = waiting.pop()
                session = await self._store.get(each)
                if session is not None:
                    found.add(each)
                    last_ms = max(last_ms, session.ends_ms)
                    waiting |= {session.earlier, session.later} - found - {b""}
                if (each == token_hash and session is None) or len(found) > limits.TOKENS_PER_SESSION_MAX:
                    return frozenset(found), 0
        except StoreUnreachable:
            last_ms = 0
        return frozenset((*found, token_hash)), last_ms

    async def delete(self, token_hashes: Iterable[bytes]) -> None:
        """Delete the tokens of a revoked session. This is best effort, because the revocation is in the log."""
        with suppress(StoreUnreachable):
            for each in token_hashes:
                await self._store.delete(each)


def store_unreachable_error() -> CallError:
    """Return the error for an unreachable store. It is UNAVAILABLE, so that clients do not log in again (S-3)."""
    return call_error(
        "UNAVAILABLE", "session store is unreachable", reason="SESSION_STORE_UNREACHABLE", retry_after_s=1.0
    )
