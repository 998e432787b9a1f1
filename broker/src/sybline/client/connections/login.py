"""Logs in, and holds the session metadata that authenticates a connection's calls on any member."""

import asyncio
import base64
import json
from collections.abc import Callable
from typing import Final

import grpc

from sybline.client.connections.access import Access, read_token_file
from sybline.client.connections.members import Member, Members
from sybline.client.connections.status import log
from sybline.client.errors import AuthenticationError, TokenExpiredError, is_retryable, read_reason
from sybline.clock import SystemClock
from sybline.conventions.identities import CERTIFICATE_LOGIN_KEY
from sybline.v1 import mq_pb2

Metadata = tuple[tuple[str, str], ...]
# Login metadata: keep this session in the Raft log, even if the cluster keeps the others in Redis.
_IN_LOG: Final = ("syb-session-in-log", "true")
TOKEN_POLL_S: Final = 1.0  # How often a token file is read.
_RENEWAL_S: Final = 5.0  # The timeout of a renewal, and the pause after a rejected one.
_CLOCK_SKEW_S: Final = 30  # A member's clock may be ahead by this much.
_TOKEN_KEY: Final = "syb-token"  # noqa: S105 - a header, not a secret
_SESSION_KEYS: Final = ("username", _TOKEN_KEY)  # In the response headers of a login.


class Login:
    """The credentials of a connection, and the session that they have opened."""

    def __init__(self, access: Access) -> None:
        self.access = access
        self.metadata: Metadata | None = None  # None until the next login.
        self.last_session: Metadata = ()  # The response headers of the last login.
        self.lock = asyncio.Lock()  # Concurrent calls share one login.
        self._read_jwt = self._expired_jwt = ""
        self._accepted: str | bytes = ""  # The JWT or the certificate of the last login.
        self._following: asyncio.Task[None] | None = None

    async def log_in(self, members: Members, left_s: Callable[[], float]) -> None:
        """Authenticate with the configured credentials. A new login takes over the previous session's leases (S-6).

        Raises:
            AioRpcError: The member rejected the login, or did not respond.
        """
        access, member = self.access, members.get()
        if access.token:
            self.metadata = _bearer(access.token)
            return
        if access.rotated_credential_file is not None:
            try:
                await self._log_in_from_file(members, left_s())
            except grpc.aio.AioRpcError as error:
                if read_reason(error) == "INVALID_LOGIN" and self._is_jwt_expired():
                    raise self._log_and_build_expiry_error() from error
                raise
            if self._following is None and not members.is_closed:
                self._following = asyncio.create_task(self._watch_credential_file(members))
            return
        try:
            await self._open_or_resume_session(member, access.password, left_s())
        except grpc.aio.AioRpcError as error:
            untrimmed = access.untrimmed_password
            if read_reason(error) != "INVALID_LOGIN" or untrimmed in ("", access.password):
                raise
            await self._open_or_resume_session(member, untrimmed, left_s())

    def _read_token_file(self) -> str:
        """Reread the JWT from the token file. If that fails, as during a rotation, return the last JWT read."""
        assert self.access.token_file is not None
        try:
            self._read_jwt = read_token_file(self.access.token_file)
        except ValueError as error:
            if not self._read_jwt:
                raise AuthenticationError(str(error), "INVALID_LOGIN") from error
        return self._read_jwt

    def _is_jwt_expired(self) -> bool:
        """Return whether the token has expired, by its `exp` claim. Members do not say why they reject a token."""
        skew_s = _CLOCK_SKEW_S if self._read_jwt == self._accepted else 0
        try:
            claims = json.loads(base64.urlsafe_b64decode(self._read_jwt.split(".")[1] + "=="))
            return bool(claims["exp"] <= SystemClock().wall_ms() / 1000 + skew_s)
        except ValueError, LookupError, TypeError:  # Then it was rejected for its form.
            return False

    def _log_and_build_expiry_error(self) -> TokenExpiredError:
        text = f"the token in {self.access.token_file} was not accepted, because it has expired"
        if self._accepted and self._expired_jwt != self._read_jwt:
            self._expired_jwt = self._read_jwt
            log.warning("%s; consumers wait for a new one", text)
        return TokenExpiredError(text, "INVALID_LOGIN")

    def _reload_credential(self, members: Members) -> str | bytes:
        return members.reload_changed_certificates() if self.access.token_file is None else self._read_token_file()

    async def _log_in_from_file(self, members: Members, timeout_s: float) -> None:
        credential = self._reload_credential(members)
        await self._open_or_resume_session(members.get(), credential if isinstance(credential, str) else "", timeout_s)
        self._accepted = credential

    async def _watch_credential_file(self, members: Members) -> None:
        """Renew the session with each new JWT or certificate, so that its leases survive the old one's expiry."""
        while True:
            await asyncio.sleep(TOKEN_POLL_S)
            if not self.has_own_session or self._reload_credential(members) == self._accepted:
                continue
            member = members.get()
            try:
                async with self.lock:
                    await self._log_in_from_file(members, _RENEWAL_S)
            except grpc.aio.AioRpcError as error:
                if is_retryable(error):
                    members.fail_over(member.channel)
                else:
                    log.warning(
                        "the new credential in %s was rejected: %s",
                        self.access.rotated_credential_file,
                        error.details(),
                    )
                    await asyncio.sleep(_RENEWAL_S)

    async def stop(self) -> None:
        """Stop watching the credential file."""
        if self._following is not None:
            self._following.cancel()
            await asyncio.gather(self._following, return_exceptions=True)

    async def _open_or_resume_session(self, member: Member, password: str, timeout_s: float) -> None:
        credentials = mq_pb2.Credentials(username=self.access.user, password=password)
        by_certificate = ((CERTIFICATE_LOGIN_KEY, "true"),) if self.access.is_certificate_login else ()
        self.last_session = await self.open_session(member, credentials, self.last_session + by_certificate, timeout_s)
        self.metadata = _bearer(self.token)

    async def open_session(
        self, member: Member, credentials: mq_pb2.Credentials, last: Metadata, timeout_s: float
    ) -> Metadata:
        """Log in, and return the new session's user and token as gRPC metadata.

        To resume a previous session, pass its metadata as `last` (S-6).

        Raises:
            AioRpcError: The member rejected the login, or did not respond.
        """
        metadata = (*last, _IN_LOG) if self.access.is_for_administration else last
        call = member.method("Login")(credentials, metadata=metadata, timeout=timeout_s)
        await call
        headers = await call.initial_metadata()
        return tuple((key, str(value)) for key, value in headers if key in _SESSION_KEYS)

    def awaits_renewal(self, error: AuthenticationError) -> bool:
        """Return whether a login that worked before may work again once its JWT or certificate file is renewed."""
        return bool(self._accepted) and (self.access.is_certificate_login or isinstance(error, TokenExpiredError))

    async def wait_for_renewal(self) -> None:
        """Wait until a login succeeds, or until it is time to retry with the unchanged credential."""
        for _ in range(round(_RENEWAL_S / TOKEN_POLL_S)):
            if self.metadata is None:
                await asyncio.sleep(TOKEN_POLL_S)

    @property
    def token(self) -> str:
        """The token of the last login."""
        return dict(self.last_session)[_TOKEN_KEY]

    @property
    def has_own_session(self) -> bool:
        """Whether the connection logged in itself, as opposed to using a token that the caller supplied."""
        return bool(self.last_session)

    def forget_session(self) -> None:
        """Drop the session, because it has been ended."""
        self.metadata, self.last_session = None, ()

    def detach_session(self) -> str:
        """Return the token of the last login and detach from the session, so that closing does not log out."""
        token = self.token
        self.forget_session()
        return token

    def use_basic_auth(self) -> None:
        """Send the password with each call until the next login. Unlike a login, that needs no leader.

        In this mode, a member accepts only the initial administrator's credentials, as set in its local configuration.
        """
        pair = base64.b64encode(f"{self.access.user}:{self.access.password}".encode()).decode()
        self.metadata = (("authorization", f"Basic {pair}"),)


def _bearer(token: str) -> Metadata:
    return (("authorization", f"Bearer {token}"),)
