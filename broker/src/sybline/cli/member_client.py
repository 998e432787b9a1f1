"""The client of a command: a connection to one member, the command's time, and which failed calls are repeated."""

import asyncio
import contextlib
import math
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any, Final

import grpc

from sybline import limits
from sybline.cli.stopping import finish
from sybline.client.access import Access
from sybline.client.connection import IDEMPOTENCY_KEY, NO_SESSION, REPEATED, Connection
from sybline.client.errors import classify, read_reason
from sybline.v1 import accounts_pb2, mq_pb2

CALL_S: Final = 30.0  # one call; the command's own time may end it earlier
PAUSE_S: Final = 0.3  # between two attempts
# The last repeat ends before its key may be forgotten: a call, a login, and the call again.
_LAST_TRY_S: Final = 3 * CALL_S
# A member that was just started does not listen yet, so a refused connection is tried again for this time.
RESTART_S: Final = 5.0
_LOG_IN_PAUSE_S: Final = 0.2
_ONLY_FIRST_ADMIN: Final = (
    "logins are not possible now; without a session a member knows only its first administrator, "
    "by the name and password in its settings"
)
_NOBODY_LEADS: Final = (
    "this member hears no leader; if the others hear none either, a majority is away: "
    "`sybline members list --own-view` shows which members"
)


class CommandFailed(Exception):
    """The command failed; the text is one line for the user."""


class SessionEnded(CommandFailed):
    """The session of a given token has ended."""


class CallFailed(CommandFailed):
    """A call failed. `reason` is the member's; "": the connection failed, and no member answered."""

    def __init__(self, access: Access, address: str, error: grpc.aio.AioRpcError) -> None:
        self.code = error.code()
        self.failure = classify(error)
        self.reason = self.failure.reason
        text = " ".join((error.details() or "no reason given").split())
        if self.reason == "NO_LEADER":  # old clients need the member's words, which explain little
            text = _NOBODY_LEADS
        if self.reason == "FORBIDDEN":  # by a role, or by the access list of a queue: members do not tell which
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
    """A session on one member, for the time of a command. `connected` makes it."""

    def __init__(self, access: Access, *, ends_s: float) -> None:
        """`ends_s`: when the command must be done, on the clock of the loop."""
        self.access = access
        self._connection = Connection(access, call_s=CALL_S, is_in_order=True)
        self._keeper = SessionKeeper(access, self.call)
        self._ends_s = ends_s

    @property
    def left_s(self) -> float:
        """Return the seconds left of the command's time."""
        return self._ends_s - asyncio.get_running_loop().time()

    @property
    def has_own_session(self) -> bool:
        """Return whether `log_in` opened the session. The session of a given token belongs to its user."""
        return self._connection.has_own_session

    def extend(self, seconds: float) -> None:
        """Allow calls for this time from now, so that a command whose own time is over can clean up."""
        self._ends_s = max(self._ends_s, asyncio.get_running_loop().time() + seconds)

    async def call(self, method: str, request: Any, *, key: str = "") -> Any:
        """Make a call, under an idempotency key if there is one.

        A fetch begins with the messages that the session leases already, because the last answer may have been lost.

        Raises:
            CallFailed: in its time there was no answer, or one that says no.
        """
        more = ((IDEMPOTENCY_KEY, key),) if key else ()
        if method == "GetMessages":
            more = (*more, REPEATED)
        try:
            return await self._connection.ask(method, request, more=more, ends_s=self._ends_s)
        except grpc.aio.AioRpcError as error:
            reason = read_reason(error)
            if reason == "INVALID_LOGIN" and not self.has_own_session:  # it had a password instead
                raise CommandFailed(_ONLY_FIRST_ADMIN) from error
            if reason == NO_SESSION and self.access.token:
                raise SessionEnded(self.access.if_session_ended) from error
            raise CallFailed(self.access, self._connection.address, error) from None

    async def call_once(self, method: str, request: Any) -> Any:
        """Repeat a call until its outcome is known, under an idempotency key, so that it is carried out once.

        It is not repeated when the cluster may have forgotten the key (P-8).

        Raises:
            CallFailed: refused, or the command's time is over and nothing was done.
            CommandFailed: whether it was carried out is unknown, and another attempt could do it again.
        """
        repeated_for_s = limits.IDEMPOTENCY_WINDOW_MS / 1000 - _LAST_TRY_S
        return await self.call_until_known(method, request, key=secrets.token_hex(), repeated_for_s=repeated_for_s)

    async def call_until_known(
        self, method: str, request: Any, *, key: str = "", repeated_for_s: float = math.inf
    ) -> Any:
        """Repeat a call until its outcome is known.

        `repeated_for_s`: how long it is repeated if it may have been carried out; see `call_once`.

        Raises:
            CallFailed: refused, or the command's time is over.
            CommandFailed: whether it was carried out is unknown, and `repeated_for_s` or the command's time is over.
        """
        clock = asyncio.get_running_loop().time
        ends_s = math.inf
        while True:
            began_s = clock()
            try:
                return await self.call(method, request, key=key)
            except CallFailed as error:
                if error.is_outcome_unknown:
                    ends_s = min(ends_s, began_s + repeated_for_s)
                if not error.is_transient or min(self.left_s, ends_s - clock()) <= PAUSE_S:
                    if math.isinf(ends_s):
                        raise
                    raise CommandFailed(f"{error}; the outcome is unknown") from error
            await asyncio.sleep(PAUSE_S)

    async def log_in(self, *, needs_leader: bool) -> None:
        """Use the token, or open a session with the password, on the first member that answers.

        A login that may succeed later is repeated until the time is over. A member that does not
        listen gets a few seconds.

        Raises:
            CallFailed: the member does not answer, or says no.
            SessionEnded: that of the token has.
        """
        clock = asyncio.get_running_loop().time
        heard_s = clock()
        while True:
            try:
                await self._connection.log_in(ends_s=self._ends_s)
                return await self.renew_session()
            except grpc.aio.AioRpcError as raised:
                error = CallFailed(self.access, self._connection.address, raised)
            except CallFailed as raised:
                error = raised
            if not needs_leader and (error.failure.is_busy or error.reason == "DISK_FULL"):
                return self._connection.show_password()
            if error.failure.is_unreachable:
                self._connection.use_next()
            else:
                heard_s = clock()
            is_hopeless = not error.is_transient or clock() >= heard_s + RESTART_S
            if is_hopeless or self.left_s <= 2 * _LOG_IN_PAUSE_S:
                raise error
            await asyncio.sleep(_LOG_IN_PAUSE_S)

    async def renew_session(self) -> None:
        """Let a session that is kept for later commands last longer, if it is time for that and possible.

        Raises:
            CallFailed: no member answers.
            SessionEnded: it is too late.
        """
        try:
            await self._keeper.renew()
        except CallFailed as error:
            if error.failure.is_unreachable:
                raise

    def keep_session(self) -> str:
        """Return the token of the session that `log_in` opened, and let the session be."""
        return self._connection.keep_session()

    async def log_out(self, *, within_s: float) -> None:
        """End the session that `log_in` opened. Its leased messages return to their queues (S-5).

        Raises:
            CommandFailed: that was not possible in this time.
        """
        if self.has_own_session:
            self._ends_s = asyncio.get_running_loop().time() + within_s
            await self.call_until_known("LogOut", mq_pb2.LogOutRequest())
            self._connection.forget_session()

    async def close(self) -> None:
        """End the session and the connection, in one short attempt: a session that is left behind ends by time."""
        await self._connection.close()


class SessionKeeper:
    """Renews the session of a kept login at the first call, and whenever half of its time is over."""

    def __init__(self, access: Access, call: Callable[[str, Any], Awaitable[Any]]) -> None:
        self._is_kept = access.is_kept
        self._call = call
        self._due_s = -math.inf

    async def renew(self) -> None:
        """Renew it if it is time for that. Errors are those of the call."""
        clock = asyncio.get_running_loop().time
        if self._is_kept and clock() >= self._due_s:
            answer = await self._call("Accounts.RenewSession", accounts_pb2.RenewSessionRequest())
            self._due_s = clock() + answer.token_ends_in_ms / 2_000


async def open_kept_session(access: Access, *, timeout_s: float) -> tuple[str, int]:
    """Log in and leave the session open. Return its token, and the milliseconds that it lasts unless it is renewed.

    Raises:
        CommandFailed: the login failed.
    """
    async with connected(access.for_administration(), timeout_s=timeout_s) as client:
        me = await client.call("Accounts.WhoAmI", accounts_pb2.WhoAmIRequest())
        return client.keep_session(), me.token_ends_in_ms


async def end_kept_session(access: Access, *, timeout_s: float) -> None:
    """End a session that was left open; it is no error if it has ended.

    Raises:
        CommandFailed: no member could end it.
    """
    with contextlib.suppress(SessionEnded):
        async with connected(access, timeout_s=timeout_s) as client:
            await client.call_until_known("LogOut", mq_pb2.LogOutRequest())


@contextlib.asynccontextmanager
async def connected(access: Access, *, timeout_s: float, needs_leader: bool = True) -> AsyncIterator[MemberClient]:
    """Return a client for the time of a block that may last `timeout_s` seconds.

    A login needs a leader with room on its disk: for calls that need none, the password is shown in place of a session
    when the cluster cannot take the login.

    Raises:
        CallFailed: as `log_in`.
    """
    client = MemberClient(access, ends_s=asyncio.get_running_loop().time() + timeout_s)
    try:
        await client.log_in(needs_leader=needs_leader)
        yield client
    finally:
        await finish(client.close())
