"""The client of the administrative commands: a session on one member, a deadline, and retries."""

import asyncio
import contextlib
import math
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any, Final

import grpc

from sybline import limits
from sybline.cli.arguments import print_diagnostics
from sybline.cli.signals import run_shielded
from sybline.client.connections.access import Access
from sybline.client.connections.connection import IDEMPOTENCY_KEY, NO_SESSION, REPEATED, Connection
from sybline.client.connections.floor import check_floor
from sybline.client.errors import MEMBER_TOO_OLD_TEXT, BrokerError, classify, read_reason
from sybline.client.retries import MEMBERS_TOO_OLD, retry_while
from sybline.console.managed import ManagedObjects
from sybline.util.text import escape_controls
from sybline.v1 import accounts_pb2, admin_pb2, mq_pb2

CALL_S: Final = 30.0  # timeout of one call, unless the command's deadline comes first
PAUSE_S: Final = 0.3  # between two polls
# The last retry must end before its idempotency key expires. It may take a call, a login and the call again.
_LAST_TRY_S: Final = 3 * CALL_S
# A member that was just started does not listen yet, so a refused connection is tried again for this time.
RESTART_S: Final = 5.0
_ONLY_FIRST_ADMIN: Final = (
    "logins are not possible now; without a session a member authenticates only its first administrator, "
    "by the name and password in its settings"
)
_NO_LEADER: Final = (
    "this member knows no leader; if the others know none either, the quorum is lost: "
    "`sybline members list --own-view` shows which members are down"
)


class CommandFailed(Exception):
    """The command failed; the text is one line for the user."""


class SessionEnded(CommandFailed):
    """The session of the given token has expired or was ended."""


class CallFailed(CommandFailed):
    """A gRPC call failed. `reason` is the member's error code, and is empty if no member responded."""

    def __init__(self, access: Access, address: str, error: grpc.aio.AioRpcError) -> None:
        self.code = error.code()
        self.failure = classify(error)
        self.reason = self.failure.reason
        text = " ".join((error.details() or "no reason given").split())
        if self.code is grpc.StatusCode.UNIMPLEMENTED:
            self.reason, text = MEMBERS_TOO_OLD, MEMBER_TOO_OLD_TEXT
        if self.reason == "NO_LEADER":  # the member's text is frozen for the original clients, and explains little
            text = _NO_LEADER
        if self.reason == "FORBIDDEN":  # by a role, or by the access list of a queue: members do not say which
            text += "; `sybline users may` says why"
        if self.code is grpc.StatusCode.DEADLINE_EXCEEDED:
            text += "; --timeout allows more time"
        # gRPC does not report that only one side uses TLS, so the message says what this side used.
        where = "" if self.reason else f"{address}, {'with' if access.tls else 'without'} TLS: "
        names = dict.fromkeys(name for name in (self.code.name, self.reason) if name)
        super().__init__(f"{where}{text} ({', '.join(names)})")

    @property
    def is_transient(self) -> bool:
        """Return whether a retry is likely to succeed within seconds. The call may have taken effect."""
        return self.failure.is_transient and not self.failure.is_too_large

    @property
    def is_outcome_unknown(self) -> bool:
        """Return whether the call may have taken effect."""
        return self.failure.is_outcome_unknown and not self.failure.is_too_large

    @property
    def is_conflict(self) -> bool:
        """Return whether the membership changed after the command had read it, so the command must read it again."""
        return self.reason in ("VERSION", "NOT_CAUGHT_UP")


class MemberClient:
    """A session on one member that lasts as long as a command. Use `connected` to create it."""

    def __init__(self, access: Access, *, ends_s: float) -> None:
        """Create a client whose deadline is `ends_s`, on the event loop's clock."""
        self.access = access
        self.has_lost_response = False  # A call was retried after an attempt that may have taken effect.
        self._connection = Connection(access, call_s=CALL_S, is_in_order=True)
        self._keeper = SessionRenewer(access, self.call)
        self._ends_s = ends_s
        self._managed: dict[str | None, ManagedObjects] = {}  # By virtual host.
        self._warned: set[str] = set()

    @property
    def remaining_s(self) -> float:
        """Return the seconds until the command's deadline."""
        return self._ends_s - asyncio.get_running_loop().time()

    @property
    def has_own_session(self) -> bool:
        """Return whether `log_in` opened the session, as opposed to using a token that the user supplied."""
        return self._connection.login.has_own_session

    def extend_deadline(self, seconds: float) -> None:
        """Move the deadline to at least `seconds` from now, so that a command that has timed out can clean up."""
        self._ends_s = max(self._ends_s, asyncio.get_running_loop().time() + seconds)

    async def call(self, method: str, request: Any, *, key: str = "", vhost: str | None = None) -> Any:
        """Make one call, with an optional idempotency key, in `vhost` (default: the connection's virtual host).

        Fetch RPCs are marked as retries, so that the member resends the session's unacked messages first: the previous
        response may have been lost. A change of an object that a controller manages prints a warning.

        Raises:
            CallFailed: the call was rejected, or no response arrived in time.
        """
        more: tuple[tuple[str, str], ...] = ((IDEMPOTENCY_KEY, key),) if key else ()
        if method in ("GetMessages", "Messaging.FetchMessages"):
            more = (*more, REPEATED)
        warnings = await self._managed_objects(vhost).warnings_for(request)
        try:
            response = await self._connection.ask(method, request, more=more, ends_s=self._ends_s, vhost=vhost)
        except grpc.aio.AioRpcError as error:
            reason = read_reason(error)
            if reason == "INVALID_LOGIN" and not self.has_own_session:  # it had a password instead
                raise CommandFailed(_ONLY_FIRST_ADMIN) from error
            if reason == NO_SESSION and self.access.token:
                raise SessionEnded(self.access.if_session_ended) from error
            raise CallFailed(self.access, self._connection.members.address, error) from None
        for text in warnings:
            if text not in self._warned:
                self._warned.add(text)
                print_diagnostics([escape_controls(text)], kind="warning: ")
        return response

    def _managed_objects(self, vhost: str | None) -> ManagedObjects:
        async def look_up(method: str, request: Any, is_cluster_wide: bool) -> Any:
            return await self._connection.ask(
                method, request, ends_s=self._ends_s, vhost="" if is_cluster_wide else vhost
            )

        if vhost not in self._managed:
            self._managed[vhost] = ManagedObjects(look_up)
        return self._managed[vhost]

    async def call_at_most_once(self, method: str, request: Any) -> Any:
        """Make a call that takes effect at most once, by retrying it under one idempotency key.

        The retries stop before the cluster's deduplication window for the key ends (P-8).

        Raises:
            CallFailed: the call was rejected, or the deadline passed and nothing was done.
            CommandFailed: the outcome is unknown, and another attempt could duplicate the effect.
        """
        repeated_for_s = limits.IDEMPOTENCY_WINDOW_MS / 1000 - _LAST_TRY_S
        return await self.call_with_retries(method, request, key=secrets.token_hex(), repeated_for_s=repeated_for_s)

    async def call_with_retries(
        self, method: str, request: Any, *, key: str = "", repeated_for_s: float = math.inf, vhost: str | None = None
    ) -> Any:
        """Retry a call after transient errors until its outcome is known.

        `repeated_for_s` limits the retries after an attempt that may have taken effect; see `call_at_most_once`.

        Raises:
            CallFailed: the call was rejected, or the deadline passed.
            CommandFailed: the outcome is still unknown after `repeated_for_s` or at the deadline.
        """
        clock = asyncio.get_running_loop().time
        ends_s, began_s = math.inf, clock()

        async def attempt() -> Any:
            nonlocal began_s
            began_s = clock()
            return await self.call(method, request, key=key, vhost=vhost)

        def is_retried(error: CallFailed) -> bool:
            nonlocal ends_s
            if error.is_outcome_unknown:
                self.has_lost_response = True
                ends_s = min(ends_s, began_s + repeated_for_s)
            return error.is_transient and clock() < ends_s

        try:
            return await retry_while(attempt, CallFailed, is_retried, until_s=self._ends_s)
        except CallFailed as error:
            if math.isinf(ends_s):
                raise
            raise CommandFailed(f"{error}; the outcome is unknown") from error

    async def log_in(self, *, needs_leader: bool) -> None:
        """Use the token, or log in with the password, on the first member that responds.

        Transient errors are retried until the deadline, but a refused connection only for a few seconds. The check
        that the members are new enough needs a leader, so a command that works without one skips it.

        Raises:
            CallFailed: no member responds, or the login is rejected.
            CommandFailed: the members are too old.
            SessionEnded: the token has expired.
        """
        clock = asyncio.get_running_loop().time
        heard_s = clock()

        async def attempt() -> None:
            try:
                await self._connection.log_in(ends_s=self._ends_s)
            except grpc.aio.AioRpcError as error:
                raise CallFailed(self.access, self._connection.members.address, error) from None
            await self.renew_session()
            if needs_leader:
                await self._check_floor()

        def may_use_password(error: CallFailed) -> bool:
            has_password = not (self.access.token_file or self.access.is_certificate_login)
            return has_password and not needs_leader and (error.failure.is_busy or error.reason == "DISK_FULL")

        def is_retried(error: CallFailed) -> bool:
            nonlocal heard_s
            if error.failure.is_unreachable:
                self._connection.members.switch_to_next_member()
            else:
                heard_s = clock()
            return error.is_transient and clock() < heard_s + RESTART_S and not may_use_password(error)

        members, ends_s = len(self.access.addresses), self._ends_s
        try:
            await retry_while(attempt, CallFailed, is_retried, until_s=ends_s, members=members, ends_s=ends_s)
        except CallFailed as error:
            if not may_use_password(error):
                raise
            self._connection.login.use_basic_auth()

    async def _check_floor(self) -> None:
        listed = await self.call("ListSettings", admin_pb2.ListSettingsRequest(), vhost="")
        try:
            check_floor(listed)
        except BrokerError as error:
            raise CommandFailed(f"{error} ({error.reason})") from error

    async def renew_session(self) -> None:
        """Renew the session of a saved login if that is due and possible.

        Raises:
            CallFailed: no member responds.
            SessionEnded: the session has expired already.
        """
        try:
            await self._keeper.renew()
        except CallFailed as error:
            if error.failure.is_unreachable:
                raise

    def detach_session(self) -> str:
        """Return the token of the session that `log_in` opened, and leave the session open at `close`."""
        return self._connection.login.detach_session()

    async def log_out(self, *, within_s: float) -> None:
        """End the session that `log_in` opened, which requeues its leased messages (S-5).

        Raises:
            CommandFailed: the logout did not succeed within `within_s`.
        """
        if self.has_own_session:
            self._ends_s = asyncio.get_running_loop().time() + within_s
            await self.call_with_retries("LogOut", mq_pb2.LogOutRequest(), vhost="")
            self._connection.login.forget_session()

    async def close(self) -> None:
        """Make one quick logout attempt and close the connection. If the logout fails, the session expires later."""
        await self._connection.close()


class SessionRenewer:
    """Renews the session of a saved login at the first call, and again after half of its lifetime."""

    def __init__(self, access: Access, call: Callable[[str, Any], Awaitable[Any]]) -> None:
        self._is_kept = access.is_kept
        self._call = call
        self._due_s = -math.inf

    async def renew(self) -> None:
        """Renew the session if that is due. Errors of the call are passed on."""
        clock = asyncio.get_running_loop().time
        if self._is_kept and clock() >= self._due_s:
            response = await self._call("Accounts.RenewSession", accounts_pb2.RenewSessionRequest())
            self._due_s = clock() + response.token_ends_in_ms / 2_000


async def open_saved_session(access: Access, *, timeout_s: float) -> tuple[str, accounts_pb2.WhoAmIResponse]:
    """Log in and leave the session open. Return its token and the WhoAmI response.

    Raises:
        CommandFailed: the login failed.
    """
    async with connected(access.for_administration(), timeout_s=timeout_s) as client:
        me = await client.call("Accounts.WhoAmI", accounts_pb2.WhoAmIRequest())
        return client.detach_session(), me


async def end_saved_session(access: Access, *, timeout_s: float) -> None:
    """End the session of a saved login. It is not an error if it has ended already.

    Raises:
        CommandFailed: no member could end it.
    """
    with contextlib.suppress(SessionEnded):
        async with connected(access, timeout_s=timeout_s) as client:
            await client.call_with_retries("LogOut", mq_pb2.LogOutRequest())


@contextlib.asynccontextmanager
async def connected(access: Access, *, timeout_s: float, needs_leader: bool = True) -> AsyncIterator[MemberClient]:
    """Yield a logged-in client whose deadline is `timeout_s` seconds from now.

    Logging in needs a leader with free disk space. Unless `needs_leader` is set, the client falls back to sending the
    password with each call when the cluster cannot accept the login.

    Raises:
        CallFailed: the login failed.
    """
    client = MemberClient(access, ends_s=asyncio.get_running_loop().time() + timeout_s)
    try:
        await client.log_in(needs_leader=needs_leader)
        yield client
    finally:
        await run_shielded(client.close())
