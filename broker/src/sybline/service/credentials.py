"""Verifies passwords off the event loop, with throttling. Timing does not reveal whether a user exists (U-5)."""

import asyncio
import hmac
from collections.abc import Callable
from math import ceil

import structlog

from sybline import limits
from sybline.auth import rabbitmq_hashes
from sybline.auth.password_hash_text import format_pepper_id
from sybline.errors import SyblineError
from sybline.service.call import Call
from sybline.service.context import ApiContext
from sybline.service.error_mapping import invalid_login, no_users_yet_error
from sybline.service.errors import CallError, call_error
from sybline.state_machine.commands import Caller, PasswordHash, RenewPasswordHash
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.reads.accounts import Credential
from sybline.util.text import trim
from sybline.util.turn_budget import UNDER_WAY

log = structlog.get_logger(__name__)


class Credentials:
    """Verifies passwords against the local state, which may be stale unless the caller has caught up first."""

    def __init__(self, api_context: ApiContext) -> None:
        self._machine: Callable[[], StateMachine] = api_context.machine
        self._hasher = api_context.hasher
        self._throttle = api_context.throttle
        self._metrics = api_context.metrics
        self._first_admin = api_context.first_admin
        self._earlier_admin_passwords = api_context.earlier_admin_passwords
        self._log = api_context.log
        self._matching: dict[tuple[str, str], asyncio.Event] = {}  # By user and password. It is set at the end.
        self._renewal: asyncio.Task[None] | None = None
        self._to_renew: dict[str, tuple[Credential, str]] = {}  # By user, with the verified password.

    def credential_of(self, username: str) -> Credential | None:
        """Return a user's credential, or None for an unknown user."""
        found = self._machine().credential(username)
        return None if found is None else found.without_expired_previous(self._log.now_ms())

    def pepper_ids(self) -> list[str]:
        """Return the ids of this member's peppers, as they appear in a password hash."""
        return sorted(map(format_pepper_id, self._hasher.pepper_checks))

    def has_pepper_for(self, password: PasswordHash) -> bool:
        """Return whether this member has the pepper that a hash was made with."""
        return self._hasher.knows_pepper_of(password)

    def recently_created_user(self, caller: Caller, username: str) -> bool:
        """Return whether the caller's session recently created this user (G-4)."""
        return self._machine().recently_created_user(caller, username)

    def check_bootstrapped(self) -> None:
        """Check that the first administrator exists.

        Raises:
            CallError: UNAVAILABLE if it does not, because no password can be verified yet.
        """
        if not self._machine().is_bootstrapped:
            raise no_users_yet_error()

    def check_throttle(self, call: Call, username: str) -> None:
        """Check that the login throttle allows another attempt for this user and address.

        Raises:
            CallError: RESOURCE_EXHAUSTED after too many failures, with the retry delay.
        """
        wait_s = ceil(self._throttle.retry_after_s(username, call.source()))
        if wait_s > 0:
            raise call_error(
                "RESOURCE_EXHAUSTED",
                "too many failed logins, retry in {} s",
                wait_s,
                reason="TOO_MANY_FAILED_LOGINS",
                retry_after_s=wait_s,
            )

    async def verify(self, call: Call, username: str, password: str, stored: Credential | None) -> bool:
        """Return whether the password is correct. If `stored` is None, return False after an equally slow hash.

        A password that recently failed against the same credential is not hashed again, because clients often keep
        retrying an old password.

        Raises:
            CallError: as `check_throttle`, which runs again after the hash. Otherwise concurrent guesses would get more
                results than sequential ones.
        """
        self.check_throttle(call, username)
        if self._throttle.is_known_wrong_password(username, call.source(), _throttle_key(password, stored)):
            return False
        is_right = await self._hasher.verify(
            password, None if stored is None else stored.password, deadline_s=call.remaining_s()
        )
        if not is_right and stored is not None and stored.previous is not None:  # during a rotation (M-4)
            is_right = await self._hasher.verify(password, stored.previous, deadline_s=call.remaining_s())
        self.check_throttle(call, username)
        return is_right

    async def is_current_password(self, call: Call, password: str, stored: Credential) -> bool:
        """Return whether `password` matches the current hash.

        The check is not throttled, because the caller is allowed to reset that password anyway.
        """
        return await self._hasher.verify(password, stored.password, deadline_s=call.remaining_s())

    async def match_password(self, call: Call, username: str, password: str, stored: Credential | None) -> str | None:
        """Like `verify`, but tolerate surrounding whitespace, which is easy to miss in a Secret.

        Returns the password variant that matched, or None if the password is wrong.
        """
        if (earlier := self._matching.get((username, password))) is not None:
            await earlier.wait()  # The replicas of a program need one hash, and not a place each in the hasher's queue.
            return await self._match_password_variants(call, username, password, stored)
        self._matching[username, password] = asyncio.Event()
        try:
            return await self._match_password_variants(call, username, password, stored)
        finally:
            self._matching.pop((username, password)).set()

    async def _match_password_variants(
        self, call: Call, username: str, password: str, stored: Credential | None
    ) -> str | None:
        await UNDER_WAY.wait_for_loop_budget()
        if stored is not None and stored.previous is None and rabbitmq_hashes.is_rabbitmq_hash(stored.password):
            return await self._match_imported_hash(call, password, stored)
        for meant in self.list_password_variants(password):
            if await self.verify(call, username, meant, stored):
                return meant
        return None

    async def _match_imported_hash(self, call: Call, password: str, stored: Credential) -> str | None:
        """Return the password variant that matches an imported RabbitMQ hash, or None.

        A match returns at once, so that many migrated users can log in together. A mismatch takes as long as scrypt.
        """
        username, spellings = stored.username, self.list_password_variants(password)
        self.check_throttle(call, username)
        for meant in spellings:
            if self._hasher.matches_imported(meant, stored.password):
                return meant
        new = [
            each
            for each in spellings
            if not self._throttle.is_known_wrong_password(username, call.source(), _throttle_key(each, stored))
        ]
        self.count_wrong_password_in_throttle(
            call, username, stored, password
        )  # The delay tells the result, so a guesser would not wait.
        for meant in new:
            await self._hasher.verify(meant, None, deadline_s=call.remaining_s())
        return None

    def record_failure_for_password_variants(
        self, call: Call, username: str, stored: Credential | None, password: str
    ) -> CallError:
        """Like `record_failure`, for all password variants that `match_password` tried."""
        return self.record_failure(call, username, stored, *self.list_password_variants(password))

    def count_wrong_password_in_throttle(self, call: Call, username: str, stored: Credential, password: str) -> None:
        """Count a wrong password. A later `record_failure_for_password_variants` does not count it twice."""
        self._throttle.failed(
            username, call.source(), *(_throttle_key(each, stored) for each in self.list_password_variants(password))
        )

    def list_password_variants(self, password: str) -> tuple[str, ...]:
        """Return the password variants to try: as sent, trimmed, and as release 0.1.0 may have hashed it.

        The 0.1.0 variant is added only for the configured administrator password, so wrong guesses cost no extra hash.
        """
        trimmed = trim(password)
        earlier = (each for each in self._earlier_admin_passwords if trim(each) == trimmed)
        return tuple(dict.fromkeys(each for each in (password, trimmed, *earlier) if each)) or (password,)

    async def verify_bootstrap_admin_password(self, call: Call, username: str, password: str) -> None:
        """Check a name and password against the first administrator's in the settings.

        Raises:
            CallError: UNAUTHENTICATED, or RESOURCE_EXHAUSTED as `check_throttle`.
        """
        self.check_throttle(call, username)
        given = f"{username}:{trim(password)}".encode()
        known = await asyncio.to_thread(self._first_admin)
        self.check_throttle(call, username)  # Other attempts may have failed in the meantime.
        if known is None or not hmac.compare_digest(given, ":".join(known).encode()):
            raise self.record_failure(call, username, None, password)

    async def hash(self, call: Call, password: str) -> PasswordHash:
        """Return the hash of a new password, with the same pepper as the hash of the caller's own password."""
        own = self.credential_of(call.caller.user)
        return await self._hasher.hash(
            password, deadline_s=call.remaining_s(), beside=None if own is None else own.password
        )

    def rehash_in_background(self, credential: Credential, password: str) -> None:
        """Rehash a verified password in the background if its hash is weaker than the current parameters.

        Only one rehash runs at a time, so that a hashing thread stays free for logins. The others are queued rather
        than dropped, because their users may not log in again for months.
        """
        # The hash of an owned user is renewed by a rotation only: the verified password may be its previous one.
        if self._hasher.is_outdated(credential.password) and not self._machine().user_owner(credential.username):
            self._to_renew.setdefault(credential.username, (credential, password))
            if self._renewal is None or self._renewal.done():
                self._renewal = asyncio.create_task(self._rehash_pending(), name="renew password hashes")

    async def _rehash_pending(self) -> None:
        while self._to_renew:
            username, (credential, password) = next(iter(self._to_renew.items()))
            try:
                if self.credential_of(username) == credential:  # Otherwise another member was faster.
                    await self._rehash(credential, password)
            finally:
                del self._to_renew[username]

    async def _rehash(self, credential: Credential, password: str) -> None:
        try:
            stored = credential.password  # The new hash keeps this one's pepper.
            renewed = await self._hasher.hash(password, deadline_s=limits.CALL_DEADLINE_S_DEFAULT, beside=stored)
            command = RenewPasswordHash(credential.username, credential.epoch, renewed, credential.revision)
            await self._log.propose(command, deadline_s=limits.CALL_DEADLINE_S_DEFAULT)
        except SyblineError as error:  # For example, there is no leader. The old hash remains valid.
            log.info("password_hash_not_renewed", username=credential.username, reason=str(error))

    def record_failure(self, call: Call, username: str, stored: Credential | None, *passwords: str) -> CallError:
        """Record the wrong passwords that a call tried, and return the error for it."""
        guesses = (_throttle_key(password, stored) for password in passwords)
        self._throttle.failed(username, call.source(), *guesses)
        self._metrics.login_failed()
        return invalid_login()

    def record_success(self, call: Call, username: str) -> None:
        """Reset the throttle after a correct password."""
        self._throttle.succeeded(username, call.source())


def _throttle_key(password: str, stored: Credential | None) -> str:
    """Return the throttle's key for a guess. After a password change, the same text counts as a new guess."""
    return f"{0 if stored is None else max(stored.epoch, stored.revision)}:{password}"
