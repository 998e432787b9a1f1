"""Authenticates REST requests that carry a password instead of a token, as `curl -u` sends it.

No session is opened. All such requests of a user share one implicit session id, which every member derives from the
replicated state, so a message can be fetched through one member and acked through another. The state machine treats
that id like the id of a session stored in Redis.

A verified password is cached as a keyed digest until the user's credential changes, so only the first request pays for
a password hash.
"""

import asyncio
import hmac
import secrets
from collections import OrderedDict
from typing import Final
from weakref import WeakValueDictionary

from sybline import limits
from sybline.service.call import Call
from sybline.service.context import ApiContext
from sybline.service.credentials import Credentials
from sybline.service.errors import CallError, call_error
from sybline.service.validation import check_credentials
from sybline.state_machine.commands import Caller
from sybline.state_machine.reads.accounts import Credential
from sybline.util.text import trim
from sybline.v1 import mq_pb2

WRONG_PASSWORD: Final = "WRONG_PASSWORD"  # noqa: S105 - the reason of an error
_Passwords = tuple[int, int, bool]


class PasswordAuthenticator:
    """Resolves a user name and password to a caller."""

    def __init__(self, api_context: ApiContext) -> None:
        self._log = api_context.log
        self._machine = api_context.machine
        self._credentials = Credentials(api_context)
        self._key = secrets.token_bytes(32)
        self._verified: OrderedDict[str, tuple[_Passwords, tuple[bytes, ...]]] = OrderedDict()  # Digests, by user.
        # Requests with the same password wait for the first one's hash. Only they keep a lock alive.
        self._verifying: WeakValueDictionary[tuple[str, bytes], asyncio.Lock] = WeakValueDictionary()

    async def find_caller(self, call: Call, username: str, password: str) -> Caller:
        """Verify a password, and return the user's implicit session, which all its password requests share.

        Raises:
            CallError: UNAUTHENTICATED for a wrong name or password, RESOURCE_EXHAUSTED from the login throttle, or
                FAILED_PRECONDITION if the implicit session was revoked too often.
        """
        credential = await self.authenticate(call, username, password)
        caller = self._machine().caller_for_password_auth(credential)
        if caller is None:
            text = (
                "this user's implicit session for password authentication was revoked too often; "
                "end all sessions of the user, or use a token"
            )
            raise call_error("FAILED_PRECONDITION", text, reason="LIMIT")
        return caller

    async def authenticate(self, call: Call, username: str, password: str) -> Credential:
        """Return the user's credential if the password is correct. AMQP logins use this too.

        Raises:
            CallError: UNAUTHENTICATED for a wrong name or password, or RESOURCE_EXHAUSTED from the login throttle.
        """
        username = trim(username)
        try:
            check_credentials(mq_pb2.Credentials(username=username, password=password))
        except CallError as error:
            raise _wrong_password() from error
        # Check this before the cache. Otherwise a throttled client would still learn when a guess is correct.
        self._credentials.check_throttle(call, username)
        credential = self._check_cache(call, username, password)
        if credential is None:
            lock = self._verifying.setdefault((username, self._digest(password)), asyncio.Lock())
            has_to_wait = lock.locked()
            async with lock:
                if has_to_wait:  # Other guesses may fail during the wait.
                    self._credentials.check_throttle(call, username)
                credential = self._check_cache(call, username, password) or await self._verify(call, username, password)
        return credential

    def _check_cache(self, call: Call, username: str, password: str) -> Credential | None:
        """Return the user's credential if the password is in the cache of verified ones, or else None."""
        credential = self._credentials.credential_of(username)
        if credential is None or not (digests := self._verified_password_digests(credential)):
            return None
        given = [self._digest(each) for each in self._credentials.list_password_variants(password)]
        if any(hmac.compare_digest(digest, each) for digest in digests for each in given):
            return credential
        # Count it before any await, or a burst of guesses would all be compared before the throttle saw one. During a
        # rotation it may be the other password, so it is counted under another text, and not remembered as wrong.
        may_be_right = credential.previous is not None and len(digests) == 1
        self._credentials.count_wrong_password_in_throttle(
            call, username, credential, f"?{password}" if may_be_right else password
        )
        return None

    def _verified_password_digests(self, credential: Credential) -> tuple[bytes, ...]:
        """Return the digests of the passwords that were verified against a credential."""
        passwords, digests = self._verified.get(credential.username, (None, ()))
        return digests if passwords == _credential_version(credential) else ()

    async def _verify(self, call: Call, username: str, password: str) -> Credential:
        await self._log.barrier(deadline_s=call.remaining_s())  # The password may have just changed.
        self._credentials.check_bootstrapped()
        credential = self._credentials.credential_of(username)
        right = await self._credentials.match_password(call, username, password, credential)
        if credential is None or right is None:
            self._credentials.record_failure_for_password_variants(call, username, credential, password)
            raise _wrong_password()
        current = self._credentials.credential_of(username)
        if current is None or current.epoch != credential.epoch:  # The password changed during the hash.
            raise _wrong_password()
        self._credentials.record_success(call, username)
        self._credentials.rehash_in_background(credential, right)
        self._verified[username] = (
            _credential_version(credential),
            tuple({*self._verified_password_digests(credential), self._digest(right)}),  # A set is four times as large.
        )
        self._verified.move_to_end(username)
        if len(self._verified) > limits.USERS_MAX:
            self._verified.popitem(last=False)
        return credential

    def _digest(self, password: str) -> bytes:
        return hmac.digest(self._key, password.encode(), "sha256")


def _credential_version(credential: Credential) -> _Passwords:
    """Return a value that changes whenever the user's accepted passwords do."""
    return credential.epoch, credential.revision, credential.previous is not None


def _wrong_password() -> CallError:
    return call_error("UNAUTHENTICATED", "the user name or the password is wrong", reason=WRONG_PASSWORD)
