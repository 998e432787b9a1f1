"""The client's session and its failover between members. Any member serves every call, so one is used at a time."""

import asyncio
import base64
import math
import random
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from threading import get_ident
from typing import Any, Final, NamedTuple, TypeVar

import grpc

from sybline.client import channels, forks
from sybline.client.access import Access
from sybline.client.errors import (
    BrokerError,
    ClosedError,
    UnavailableError,
    from_rpc,
    is_outcome_unknown,
    is_retryable,
    read_reason,
)
from sybline.client.status import Status
from sybline.v1 import (
    accounts_pb2,
    accounts_pb2_grpc,
    admin_pb2_grpc,
    exchanges_pb2_grpc,
    messaging_pb2_grpc,
    mq_pb2,
    mq_pb2_grpc,
    queues_pb2_grpc,
)

T = TypeVar("T")
Metadata = tuple[tuple[str, str], ...]
OpenChannel = Callable[[str, Access], Any]  # Takes an address, and returns a channel like grpc.aio.Channel.
PAUSE_S: Final = (0.05, 1.0)  # The retry backoff: first and longest pause.
CALL_S: Final = 10.0
LOG_OUT_S: Final = 2.0
PROBE_S: Final = 5.0
DEFAULT_TIMEOUT_S: Final = 60.0
NO_SESSION: Final = "UNAUTHENTICATED"  # The reason for an unknown or expired session.
IDEMPOTENCY_KEY: Final = "syb-idempotency-key"  # Metadata key: publishes with the same value are deduplicated.
# Login metadata: keep this session in the Raft log, even if the cluster keeps the others in Redis.
_IN_LOG: Final = ("syb-session-in-log", "true")
REPEATED: Final = ("syb-repeated", "true")  # Marks a retry: GetMessages first returns what the session already leases.
_CALL_S_MIN: Final = 0.001
_GRACE_S: Final = 0.1  # Added to a deadline, so that the attempt in flight fails first, with its own reason.
_SESSION_KEYS: Final = ("username", "syb-token")  # In the response headers of a login.


class SessionChannel(NamedTuple):
    """A channel to a member, and the metadata that authenticates the session."""

    channel: grpc.aio.Channel
    metadata: Metadata


class _Deadline(NamedTuple):
    """The time limits of one call, on the loop's clock."""

    retry_until_s: float  # No further round of attempts starts after this.
    ends_s: float  # The attempt in flight is cancelled at this time.


class Connection:
    """A connection to the cluster for unary calls, with login, retries and failover."""

    def __init__(
        self,
        access: Access,
        *,
        patience_s: float = DEFAULT_TIMEOUT_S,
        call_s: float = CALL_S,
        is_in_order: bool = False,
        open_channel: OpenChannel | None = None,
        is_monitored: bool = False,
    ) -> None:
        """Prepare the connection. No I/O happens before the first call.

        Args:
            access: The members and the credentials.
            patience_s: Seconds to keep retrying while no member is available. Each member is tried at least once.
            call_s: The timeout of one attempt.
            is_in_order: Start with the first address. By default a random one is used, so that clients spread out.
            open_channel: Opens a channel to a member. Default: the gRPC library.
            is_monitored: Probe the cluster in the background, and log outages.
        """
        self._access = access
        self._addresses = access.addresses
        self._patience_s = patience_s
        self._call_s = call_s
        self._open_channel = open_channel or channels.open_channel
        self._at = 0 if is_in_order else random.randrange(len(self._addresses))
        self._members: dict[str, _Member] = {}
        self._metadata: Metadata | None = None  # Authenticates the session.
        self._last_session: Metadata = ()  # The response headers of the last login.
        self._logging_in = asyncio.Lock()
        self._loop: asyncio.AbstractEventLoop | None = None  # The loop that first used this connection.
        self._thread = 0  # The loop's thread.
        self._process = 0  # That thread's process.
        self.is_closed = False
        self._is_monitored = is_monitored
        self.status = Status(is_logged=is_monitored)
        self.is_login_rejected = False
        channels.channel_owners.add(self)

    async def close(self, timeout_s: float = LOG_OUT_S) -> None:
        """Log out and close. Streams and calls that still use the connection fail with `ClosedError`."""
        metadata, self._metadata = self._metadata, None
        # During an outage, a logout would only add a wait.
        may_log_out = metadata and self.has_own_session and not self.status.is_failing
        logging_out = self._member().method("LogOut") if may_log_out else None
        self.is_closed = True
        try:
            await self.status.stop()
            if logging_out is not None:
                with suppress(grpc.aio.AioRpcError):  # the session ends by itself
                    await logging_out(mq_pb2.LogOutRequest(), metadata=metadata, timeout=min(timeout_s, LOG_OUT_S))
        finally:
            while self._members:
                await self._members.popitem()[1].channel.close()

    def loop(self) -> asyncio.AbstractEventLoop:
        """Return the event loop. Raise RuntimeError in any loop but the first, where gRPC would never respond."""
        loop = self._loop
        if loop is not None and self._thread == get_ident() and self._process == forks.process and loop.is_running():
            return loop  # A thread runs one loop at a time, and looking it up takes a system call before Python 3.12.
        loop = asyncio.get_running_loop()
        if self._loop is None:
            self._loop, self._thread, self._process = loop, get_ident(), forks.check()
            if self._is_monitored and not self.is_closed:
                self.status.start(self._probe)
        self.check_process()
        if self._loop is not loop:
            raise RuntimeError("this broker belongs to another event loop: connect in each one")
        return loop

    @property
    def own_loop(self) -> asyncio.AbstractEventLoop | None:
        """The event loop that has used this connection, or None. Thread-safe."""
        return self._loop

    @property
    def is_inherited(self) -> bool:
        """Whether the connection was inherited from a parent process that had used it."""
        return self._process not in (0, forks.check())

    def check_process(self) -> None:
        """Raise RuntimeError if the connection was inherited from a parent process."""
        if self.is_inherited:
            raise RuntimeError("this broker belongs to another event loop, in the parent process: connect again here")

    async def session(self, timeout_s: float | None = None) -> SessionChannel:
        """Return a channel to a member and the session's metadata. Log in if there is no session.

        `timeout_s` is as in `call`.

        Raises:
            AuthenticationError: the password is wrong.
            UnavailableError: no member accepted the login in time.
            ClosedError: `close` was called.
        """
        return await self._session(self._deadline(timeout_s))

    async def _session(self, deadline: _Deadline) -> SessionChannel:
        try:
            async with asyncio.timeout_at(deadline.ends_s + _GRACE_S), self._logging_in:
                if self._metadata is None:
                    await self._retry(partial(self._log_in_or_move_on, deadline.ends_s), deadline)
                assert self._metadata is not None
                return SessionChannel(self._member().channel, self._metadata)
        except TimeoutError:  # another task is logging in, with a later deadline
            raise self._unavailable(None) from None

    async def call(
        self,
        method: str,
        request: Any,
        *,
        more: Metadata = (),
        at: str = "",
        timeout_s: float | None = None,
        rejection: Callable[[grpc.aio.AioRpcError], BrokerError | None] = lambda _: None,
    ) -> Any:
        """Make an idempotent call, and retry it until it succeeds.

        Args:
            method: A method of the original API or of Admin, or `Service.Method`.
            request: Its request.
            more: Metadata in addition to the session's.
            at: The address of a specific member.
            timeout_s: Seconds for the whole call, including login and retries. With 0, each member is tried once. With
                None, attempts start for `patience_s`, and each has the timeout `call_s`.
            rejection: Returns the exception for an error that must not be retried, or None.

        Raises:
            BrokerError: The call was rejected, or no member completed it in time.
        """
        deadline = self._deadline(timeout_s)
        may_be_done = False

        async def once() -> Any:
            nonlocal may_be_done
            session = await self._session(deadline)
            try:
                async with asyncio.timeout_at(deadline.ends_s + _GRACE_S):
                    response = await self.ask(method, request, more=more, at=at, ends_s=deadline.ends_s)
            except TimeoutError:  # the loop was blocked, or the call waits for another task's login
                may_be_done = True
                self.fail_over(session.channel)
                raise self._unavailable(None) from None
            except grpc.aio.AioRpcError as error:
                if (rejected := rejection(error)) is not None:
                    raise rejected from error
                may_be_done = may_be_done or is_outcome_unknown(error)
                self.recover(session, error)
                raise
            self.status.note_success()
            return response

        try:
            return await self._retry(once, deadline)
        except BrokerError as error:
            if may_be_done:
                error.outcome_unknown = True
                error.args = (f"{error}; whether it was done is unknown",)
            raise

    async def _probe(self) -> None:
        """Update `status` by one call that needs a leader. It needs no valid session, so it never costs a login."""
        member = self._member()
        try:
            ask = member.method("Accounts.WhoAmI")
            await ask(accounts_pb2.WhoAmIRequest(), metadata=self._metadata or (), timeout=PROBE_S)
        except grpc.aio.AioRpcError as error:
            if is_retryable(error) or not read_reason(error):
                self.status.note_failure(self.address, error)
                self.fail_over(member.channel)
                return
        self.status.note_success()

    async def ask(
        self, method: str, request: Any, *, more: Metadata = (), ends_s: float = math.inf, at: str = ""
    ) -> Any:
        """Make one attempt at a call. If the session has expired, log in again and retry once.

        `more` and `at` are as in `call`. `ends_s`: on the clock of the loop.

        Raises:
            AioRpcError: The member rejected the call, or did not respond.
        """
        sent_metadata = self._metadata
        ask = self._member(at).method(method)
        try:
            return await ask(request, metadata=(*(sent_metadata or ()), *more), timeout=self._left_s(ends_s))
        except grpc.aio.AioRpcError as error:
            if read_reason(error) != NO_SESSION or not self.has_own_session:
                raise
        async with self._logging_in:
            if self._metadata is sent_metadata:  # otherwise another task has logged in again already
                await self.log_in(ends_s=ends_s)
        return await ask(request, metadata=(*(self._metadata or ()), *more), timeout=self._left_s(ends_s))

    async def log_in(self, *, ends_s: float = math.inf) -> None:
        """Use the token, or open a session with the password. It takes over the leases of the last session (S-6).

        Raises:
            AioRpcError: The member rejected the login, or did not respond.
        """
        access = self._access
        if access.token:
            self._metadata = _bearer(access.token)
            return
        try:
            await self._open_session(access.password, ends_s)
        except grpc.aio.AioRpcError as error:
            untrimmed = access.untrimmed_password
            if read_reason(error) != "INVALID_LOGIN" or untrimmed in ("", access.password):
                raise
            await self._open_session(untrimmed, ends_s)

    @property
    def has_own_session(self) -> bool:
        """Whether this connection logged in itself. The session of a given token belongs to the caller."""
        return bool(self._last_session)

    def forget_session(self) -> None:
        """Drop the session, because it has been ended."""
        self._metadata, self._last_session = None, ()

    def show_password(self) -> None:
        """Send the password with each call until the next login. Unlike a login, that needs no leader.

        In this mode, a member knows only its bootstrap administrator.
        """
        pair = base64.b64encode(f"{self._access.user}:{self._access.password}".encode()).decode()
        self._metadata = (("authorization", f"Basic {pair}"),)

    def recover(self, session: SessionChannel, error: grpc.aio.AioRpcError) -> None:
        """Prepare a retry after an error, by dropping the session or failing over.

        Raises:
            BrokerError: A retry would fail too.
        """
        if error.code() is grpc.StatusCode.UNAUTHENTICATED and not self._access.token:
            if self._metadata is session.metadata:  # otherwise another task has logged in again already
                self._metadata = None
        elif is_retryable(error):
            self.status.note_failure(self.address_of(session.channel), error)
            self.fail_over(session.channel)
        else:
            raise from_rpc(error) from error

    def fail_over(self, left: grpc.aio.Channel) -> None:
        """Fail over from this channel's member to the next one, if several are known.

        The session is valid on all members. Nothing changes if another member is already in use.
        """
        member = self._members.get(self._addresses[self._at])
        if member is not None and left is member.channel:
            self.use_next()

    def use_next(self) -> None:
        """Use the next member from now on, if several are known."""
        self._at = (self._at + 1) % len(self._addresses)

    @property
    def address(self) -> str:
        """Return the address of the member in use."""
        return self._addresses[self._at]

    def address_of(self, channel: grpc.aio.Channel) -> str:
        """Return the address of a channel's member."""
        return next((address for address, member in self._members.items() if member.channel is channel), self.address)

    def keep_session(self) -> str:
        """Return the token of the last login and detach from the session, so that `close` does not log out."""
        token = dict(self._last_session)["syb-token"]
        self.forget_session()
        return token

    def _deadline(self, timeout_s: float | None) -> _Deadline:
        self.check_process()
        now_s = self.loop().time()
        if timeout_s is None:
            return _Deadline(now_s + self._patience_s, math.inf)
        return _Deadline(now_s + timeout_s, now_s + (timeout_s or math.inf))

    async def _retry(self, work: Callable[[], Awaitable[T]], deadline: _Deadline) -> T:
        """Retry work that fails with gRPC errors, with backoff, until it succeeds.

        Raises:
            UnavailableError: The deadline passed.
        """
        clock = asyncio.get_running_loop().time
        pause_s, failures = PAUSE_S[0], 0
        while True:
            try:
                return await work()
            except grpc.aio.AioRpcError as error:
                failures += 1
                if failures % len(self._addresses) and clock() + PAUSE_S[0] < deadline.ends_s:
                    continue  # Try the next member without a pause.
                if clock() + pause_s + PAUSE_S[0] >= deadline.retry_until_s:  # an attempt needs some time
                    raise self._unavailable(error) from error
            await asyncio.sleep(pause_s * random.uniform(0.5, 1.0))
            pause_s = min(2 * pause_s, PAUSE_S[1])

    def _unavailable(self, error: grpc.aio.AioRpcError | None) -> UnavailableError:
        """Return the exception for a call that timed out. `error` is that of its last attempt, if it made one."""
        if error is None:
            text = f"no member did it in time: {self.status.last_failure}"
            return UnavailableError(text, "DEADLINE_EXCEEDED", retryable=True)
        reason = read_reason(error)
        tls = "" if reason or self._last_session else f", {'with' if self._access.tls else 'without'} TLS"
        text = f"no member did it in time{tls}: {error.details()}"
        return UnavailableError(text, reason or error.code().name, retryable=True)

    def _member(self, address: str = "") -> "_Member":
        """Return the member at an address, or the current one. Its channel stays open, because streams may use it."""
        if self.is_closed:
            raise ClosedError
        address = address or self.address
        if address not in self._members:
            self._members[address] = _Member(self._open_channel(address, self._access))
        return self._members[address]

    async def _log_in_or_move_on(self, ends_s: float) -> None:
        channel = self._member().channel
        try:
            await self.log_in(ends_s=ends_s)
        except grpc.aio.AioRpcError as error:
            if not is_retryable(error):
                self.is_login_rejected = True
                raise from_rpc(error) from error
            self.status.note_failure(self.address_of(channel), error)
            self.fail_over(channel)
            raise
        self.is_login_rejected = False
        self.status.note_success()

    async def _open_session(self, password: str, ends_s: float) -> None:
        credentials = mq_pb2.Credentials(username=self._access.user, password=password)
        self._last_session = await self.open_session(credentials, last=self._last_session, ends_s=ends_s)
        self._metadata = _bearer(dict(self._last_session)["syb-token"])

    async def open_session(
        self, credentials: mq_pb2.Credentials, *, last: Metadata = (), at: str = "", ends_s: float = math.inf
    ) -> Metadata:
        """Log in and return the user and token headers. `last` has those of a session to resume (S-6).

        Raises:
            AioRpcError: The member rejected the login, or did not respond.
        """
        log_in = self._member(at).method("Login")
        metadata = (*last, _IN_LOG) if self._access.is_for_administration else last
        call = log_in(credentials, metadata=metadata, timeout=self._left_s(ends_s))
        await call
        headers = await call.initial_metadata()
        return tuple((key, str(value)) for key, value in headers if key in _SESSION_KEYS)

    def _left_s(self, ends_s: float) -> float:
        return max(_CALL_S_MIN, min(self._call_s, ends_s - asyncio.get_running_loop().time()))


class _Member:
    """The channel to a member, and its stubs."""

    def __init__(self, channel: grpc.aio.Channel) -> None:
        self.channel = channel
        self._broker = mq_pb2_grpc.MQEndpointsStub(channel)  # type: ignore[no-untyped-call]  # generated
        self._admin = admin_pb2_grpc.AdminStub(channel)  # type: ignore[no-untyped-call]  # generated
        self._by_subject = {
            "Accounts": accounts_pb2_grpc.AccountsStub(channel),  # type: ignore[no-untyped-call]  # generated
            "Messaging": messaging_pb2_grpc.MessagingStub(channel),  # type: ignore[no-untyped-call]  # generated
            "Exchanges": exchanges_pb2_grpc.ExchangesStub(channel),  # type: ignore[no-untyped-call]  # generated
            "Queues": queues_pb2_grpc.QueuesStub(channel),  # type: ignore[no-untyped-call]  # generated
        }

    def method(self, name: str) -> Any:
        """Return a method of the original API or of Admin by its name, others as `Service.Method`."""
        service, _, method = name.rpartition(".")
        if service:
            return getattr(self._by_subject[service], method)
        return getattr(self._broker, method, None) or getattr(self._admin, method)


def _bearer(token: str) -> Metadata:
    return (("authorization", f"Bearer {token}"),)
