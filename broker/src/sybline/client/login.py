"""The session of a connection, and the metadata that authenticates its calls. It is valid on all members."""

import asyncio
import base64
from collections.abc import Callable
from typing import Final

import grpc

from sybline.client.access import Access
from sybline.client.errors import read_reason
from sybline.client.members import Member
from sybline.v1 import mq_pb2

Metadata = tuple[tuple[str, str], ...]
# Login metadata: keep this session in the Raft log, even if the cluster keeps the others in Redis.
_IN_LOG: Final = ("syb-session-in-log", "true")
_TOKEN_KEY: Final = "syb-token"  # noqa: S105 - a header, not a secret
_SESSION_KEYS: Final = ("username", _TOKEN_KEY)  # In the response headers of a login.


class Login:
    """The credentials of a connection, and the session that they have opened."""

    def __init__(self, access: Access) -> None:
        self.access = access
        self.metadata: Metadata | None = None  # None until the next login.
        self.last_session: Metadata = ()  # The response headers of the last login.
        self.lock = asyncio.Lock()  # Concurrent calls share one login.

    async def log_in(self, member: Member, left_s: Callable[[], float]) -> None:
        """Use the token, or open a session with the password. It takes over the leases of the last session (S-6).

        Raises:
            AioRpcError: The member rejected the login, or did not respond.
        """
        access = self.access
        if access.token:
            self.metadata = _bearer(access.token)
            return
        try:
            await self._resume(member, access.password, left_s())
        except grpc.aio.AioRpcError as error:
            untrimmed = access.untrimmed_password
            if read_reason(error) != "INVALID_LOGIN" or untrimmed in ("", access.password):
                raise
            await self._resume(member, untrimmed, left_s())

    async def _resume(self, member: Member, password: str, timeout_s: float) -> None:
        credentials = mq_pb2.Credentials(username=self.access.user, password=password)
        self.last_session = await self.open_session(member, credentials, self.last_session, timeout_s)
        self.metadata = _bearer(self.token)

    async def open_session(
        self, member: Member, credentials: mq_pb2.Credentials, last: Metadata, timeout_s: float
    ) -> Metadata:
        """Log in and return the user and token headers. `last` has those of a session to resume (S-6).

        Raises:
            AioRpcError: The member rejected the login, or did not respond.
        """
        metadata = (*last, _IN_LOG) if self.access.is_for_administration else last
        call = member.method("Login")(credentials, metadata=metadata, timeout=timeout_s)
        await call
        headers = await call.initial_metadata()
        return tuple((key, str(value)) for key, value in headers if key in _SESSION_KEYS)

    @property
    def token(self) -> str:
        """The token of the last login."""
        return dict(self.last_session)[_TOKEN_KEY]

    @property
    def has_own_session(self) -> bool:
        """Whether the connection logged in itself. The session of a given token belongs to the caller."""
        return bool(self.last_session)

    def forget_session(self) -> None:
        """Drop the session, because it has been ended."""
        self.metadata, self.last_session = None, ()

    def keep_session(self) -> str:
        """Return the token of the last login and detach from the session, so that closing does not log out."""
        token = self.token
        self.forget_session()
        return token

    def show_password(self) -> None:
        """Send the password with each call until the next login. Unlike a login, that needs no leader.

        In this mode, a member knows only its bootstrap administrator.
        """
        pair = base64.b64encode(f"{self.access.user}:{self.access.password}".encode()).decode()
        self.metadata = (("authorization", f"Basic {pair}"),)


def _bearer(token: str) -> Metadata:
    return (("authorization", f"Bearer {token}"),)
