"""Unary calls to a cluster, with login, retries and failover between its members."""

import asyncio
import math
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple

import grpc

from sybline.client.connections import channels
from sybline.client.connections.access import Access
from sybline.client.connections.floor import check_floor
from sybline.client.connections.login import Login
from sybline.client.connections.login import Metadata as Metadata
from sybline.client.connections.members import Members, OpenChannel
from sybline.client.connections.status import Status
from sybline.client.connections.vhosts import vhost_metadata
from sybline.client.errors import (
    BrokerError,
    UnavailableError,
    from_rpc,
    is_outcome_unknown,
    is_retryable,
    read_reason,
)
from sybline.client.loop_bound import LoopBound
from sybline.client.order import OperationOrder
from sybline.client.retries import retry_while
from sybline.errors import name_alarm_limit
from sybline.v1 import accounts_pb2, admin_pb2, mq_pb2

IsRetried = Callable[[grpc.aio.AioRpcError], bool]
CALL_S: Final = 10.0
LOG_OUT_S: Final = 2.0
PROBE_S: Final = 5.0
DEFAULT_TIMEOUT_S: Final = 60.0
NO_SESSION: Final = "UNAUTHENTICATED"  # The reason for an unknown or expired session.
IDEMPOTENCY_KEY: Final = "syb-idempotency-key"  # Metadata key: publishes with the same value are deduplicated.
REPEATED: Final = ("syb-repeated", "true")  # Marks a retry: GetMessages first returns what the session already leases.
_CALL_S_MIN: Final = 0.001
_GRACE_S: Final = 0.1  # Added to a deadline, so that the attempt in flight fails first, with its own reason.


class SessionChannel(NamedTuple):
    """A gRPC channel to a member, with the credentials and virtual host to send as call metadata."""

    channel: grpc.aio.Channel
    credentials: Metadata
    vhost: Metadata

    @property
    def metadata(self) -> Metadata:
        return self.credentials + self.vhost


class _Deadline(NamedTuple):
    """The time limits of one call, on the loop's clock."""

    retry_until_s: float  # No further round of attempts starts after this.
    ends_s: float  # The attempt in flight is cancelled at this time.


class Connection(LoopBound):
    """A connection to the cluster for unary calls, with login, retries and failover."""

    def __init__(
        self,
        access: Access,
        *,
        timeout_s: float = DEFAULT_TIMEOUT_S,
        call_s: float = CALL_S,
        is_in_order: bool = False,
        open_channel: OpenChannel | None = None,
        is_monitored: bool = False,
        checks_cluster: bool = False,
    ) -> None:
        """Prepare the connection. No I/O happens before the first call.

        Args:
            access: The members, the credentials and the virtual host.
            timeout_s: Seconds to keep retrying while no member is available. Each member is tried at least once.
            call_s: The timeout of one attempt.
            is_in_order: Start with the first address. By default a random one is used, so that clients spread out.
            open_channel: Opens a channel to a member. Default: the gRPC library.
            is_monitored: Probe the cluster in the background, and log outages.
            checks_cluster: Before the first session is used, check that the members are new enough, and that the user
                may enter the virtual host. The operator must also reach older members, to report them.
        """
        self._access = access
        self._timeout_s = timeout_s
        self._call_s = call_s
        self.members = Members(access, open_channel, is_in_order=is_in_order)
        self.login = Login(access)
        self._is_check_due = checks_cluster
        self.order = OperationOrder()
        self.is_closed = False
        self._is_monitored = is_monitored
        self.status = Status(is_logged=is_monitored)
        self.is_login_rejected = False
        channels.channel_owners.add(self)

    async def close(self, timeout_s: float = LOG_OUT_S) -> None:
        """Log out and close. RPCs that still use the connection fail with `ClosedError`."""
        metadata, self.login.metadata = self.login.metadata, None
        # During an outage, a logout would only add a wait.
        may_log_out = metadata and self.login.has_own_session and not self.status.is_failing
        logging_out = self.members.get().method("LogOut") if may_log_out else None
        self.is_closed = self.members.is_closed = True
        try:
            await self.login.stop()
            await self.status.stop()
            if logging_out is not None:
                with suppress(grpc.aio.AioRpcError):  # the session ends by itself
                    await logging_out(mq_pb2.LogOutRequest(), metadata=metadata, timeout=min(timeout_s, LOG_OUT_S))
        finally:
            await self.members.close_channels()

    def _on_first_use(self) -> None:
        if self._is_monitored and not self.is_closed:
            self.status.start(self._probe)

    async def session(self, timeout_s: float | None = None) -> SessionChannel:
        """Return a channel to a member and the session's metadata. Log in if there is no session.

        `timeout_s` is as in `call`.

        Raises:
            AuthenticationError: the password is wrong.
            UnavailableError: no member accepted the login in time.
            BrokerError: the virtual host does not exist for this user, or the members are too old; see
                `checks_cluster`.
            ClosedError: `close` was called.
        """
        return await self._session(self._deadline(timeout_s))

    async def _session(self, deadline: _Deadline) -> SessionChannel:
        login, vhost, ends_s = self.login, self._access.vhost, deadline.ends_s
        try:
            async with asyncio.timeout_at(ends_s + _GRACE_S):
                while True:
                    async with login.lock:
                        if login.metadata is None:
                            await self._retry(
                                partial(self._try_login_step, partial(self.log_in, ends_s=ends_s)), deadline
                            )
                        assert login.metadata is not None
                        if not self._is_check_due:
                            self.is_login_rejected = False
                            return SessionChannel(self.members.get().channel, login.metadata, vhost_metadata(vhost))
                    await self._retry(partial(self._try_login_step, partial(self._check_cluster, ends_s)), deadline)
        except TimeoutError:  # another task is logging in, with a later deadline
            raise self._timeout_error(None) from None

    async def call(
        self,
        method: str,
        request: Any,
        *,
        more: Metadata = (),
        at: str = "",
        vhost: str | None = None,
        timeout_s: float | None = None,
        rejection: Callable[[grpc.aio.AioRpcError], BrokerError | None] = lambda _: None,
        is_idempotent: bool = True,
    ) -> Any:
        """Make a call, and retry it until it succeeds.

        Args:
            method: `Service.Method`, or a bare method name of the MQEndpoints or Admin service.
            request: Its request.
            more: Metadata in addition to the session's.
            at: The address of a specific member.
            vhost: The virtual host of this call, or "" for the default one. Default: the connection's.
            timeout_s: Seconds for the whole call, including login and retries. With 0, each member is tried once. With
                None, attempts start within the connection's `timeout_s`, and each has the timeout `call_s`.
            rejection: Returns the exception for an error that must not be retried, or None.
            is_idempotent: Whether to retry also after an attempt that may have taken effect.

        Raises:
            BrokerError: The call was rejected, or no member completed it in time.
        """
        deadline = self._deadline(timeout_s)
        may_be_done = False

        async def attempt() -> Any:
            nonlocal may_be_done
            session = await self._session(deadline)
            try:
                async with asyncio.timeout_at(deadline.ends_s + _GRACE_S):
                    response = await self.ask(method, request, more=more, at=at, ends_s=deadline.ends_s, vhost=vhost)
            except TimeoutError:  # the loop was blocked, or the call waits for another task's login
                may_be_done = True
                self.members.fail_over(session.channel)
                raise self._timeout_error(None) from None
            except grpc.aio.AioRpcError as error:
                if (rejected := rejection(error)) is not None:
                    raise rejected from error
                may_be_done = may_be_done or is_outcome_unknown(error)
                self.recover(session, error)
                if may_be_done and not is_idempotent:
                    raise UnavailableError(error.details() or "the connection broke", "OUTCOME_UNKNOWN") from error
                raise
            self.status.note_success()
            return response

        try:
            return await self._retry(attempt, deadline)
        except BrokerError as error:
            if may_be_done:
                error.outcome_unknown = True
                error.args = (f"{error}; the outcome is unknown",)
            raise

    async def _probe(self) -> None:
        """Update `status` with a WhoAmI call, which needs a leader. An expired session does not trigger a login."""
        member = self.members.get()
        try:
            ask = member.method("Accounts.WhoAmI")
            await ask(accounts_pb2.WhoAmIRequest(), metadata=self.login.metadata or (), timeout=PROBE_S)
        except grpc.aio.AioRpcError as error:
            if is_retryable(error) or not read_reason(error):
                self._fail_over(member.channel, error)
                return
        self.status.note_success()

    async def ask(
        self,
        method: str,
        request: Any,
        *,
        more: Metadata = (),
        ends_s: float = math.inf,
        at: str = "",
        vhost: str | None = None,
    ) -> Any:
        """Make one attempt at a call. If the session has expired, log in again and retry once.

        `more`, `at` and `vhost` are as in `call`. `ends_s` is the deadline on the event loop's clock.

        Raises:
            AioRpcError: The member rejected the call, or did not respond.
        """
        vhost = self._access.vhost if vhost is None else vhost
        login, more = self.login, (*more, *vhost_metadata(vhost))
        sent_metadata = login.metadata
        ask = self.members.get(at).method(method)
        try:
            return await ask(request, metadata=(*(sent_metadata or ()), *more), timeout=self._attempt_timeout_s(ends_s))
        except grpc.aio.AioRpcError as error:
            if read_reason(error) != NO_SESSION or not login.has_own_session:
                raise
        async with login.lock:
            if login.metadata is sent_metadata:  # otherwise another task has logged in again already
                await self.log_in(ends_s=ends_s)
        return await ask(request, metadata=(*(login.metadata or ()), *more), timeout=self._attempt_timeout_s(ends_s))

    async def _check_cluster(self, ends_s: float) -> None:
        check_floor(await self.ask("ListSettings", admin_pb2.ListSettingsRequest(), ends_s=ends_s))
        self._is_check_due = False

    async def log_in(self, *, ends_s: float = math.inf) -> None:
        """Make one attempt to log in on the current member; see `Login.log_in`."""
        await self.login.log_in(self.members, partial(self._attempt_timeout_s, ends_s))

    async def open_session(
        self, credentials: mq_pb2.Credentials, *, at: str = "", ends_s: float = math.inf
    ) -> Metadata:
        """Make one attempt to log in with another user's credentials, and return that session's metadata."""
        return await self.login.open_session(self.members.get(at), credentials, (), self._attempt_timeout_s(ends_s))

    def recover(self, session: SessionChannel, error: grpc.aio.AioRpcError) -> None:
        """Prepare a retry after an error, by dropping the session or failing over.

        Raises:
            BrokerError: The error is not retryable.
        """
        if error.code() is grpc.StatusCode.UNAUTHENTICATED and not self._access.token:
            if self.login.metadata is session.credentials:  # otherwise another task has logged in again already
                self.login.metadata = None
        elif is_retryable(error):
            self._fail_over(session.channel, error)
        else:
            raise from_rpc(error) from error

    def _fail_over(self, channel: grpc.aio.Channel, error: grpc.aio.AioRpcError) -> None:
        self.status.note_failure(self.members.address_of(channel), error)
        if read_reason(error) == "NO_LEADER":  # The member may be partitioned from the others.
            self.members.leave_member(channel)
        else:
            self.members.fail_over(channel)

    def _deadline(self, timeout_s: float | None) -> _Deadline:
        self.check_process()
        now_s = self.loop().time()
        if timeout_s is None:
            return _Deadline(now_s + self._timeout_s, math.inf)
        return _Deadline(now_s + timeout_s, now_s + (timeout_s or math.inf))

    async def _retry[T](self, work: Callable[[], Awaitable[T]], deadline: _Deadline) -> T:
        """Retry work that fails with gRPC errors, with backoff, until it succeeds.

        Raises:
            UnavailableError: The deadline passed.
        """
        try:
            return await self._retry_while(work, lambda _: True, deadline)
        except grpc.aio.AioRpcError as error:
            raise self._timeout_error(error) from error

    async def retry_with_failover[T](
        self, ask: Callable[[], Awaitable[T]], is_retried: IsRetried, *, ends_s: float
    ) -> T:
        """Call `ask`, and retry on the next member while `is_retried(error)` is true.

        Unlike `call`, this does not log in: the web console uses it with the sessions of its own users.

        Raises:
            AioRpcError: The error of the last attempt.
        """

        async def attempt() -> T:
            channel = self.members.get().channel
            try:
                return await ask()
            except grpc.aio.AioRpcError as error:
                if is_retried(error) or error.code() is grpc.StatusCode.DEADLINE_EXCEEDED:  # The member may hang.
                    self.members.fail_over(channel)
                raise

        retry_until_s = min(ends_s, self.loop().time() + self._timeout_s)
        return await self._retry_while(attempt, is_retried, _Deadline(retry_until_s, ends_s))

    async def _retry_while[T](self, work: Callable[[], Awaitable[T]], is_retried: IsRetried, deadline: _Deadline) -> T:
        members, (until_s, ends_s) = len(self.members.addresses), deadline
        return await retry_while(
            work, grpc.aio.AioRpcError, is_retried, until_s=until_s, members=members, ends_s=ends_s
        )

    def _timeout_error(self, error: grpc.aio.AioRpcError | None) -> UnavailableError:
        """Return the exception for a call that timed out. `error` is the error of the last attempt, if any."""
        if error is None:
            text = f"no member completed the call in time: {self.status.last_failure}"
            return UnavailableError(text, "DEADLINE_EXCEEDED", retryable=True)
        reason = read_reason(error)
        tls = "" if reason or self.login.has_own_session else f", {'with' if self._access.tls else 'without'} TLS"
        text = f"no member completed the call in time{tls}: {name_alarm_limit(error.details() or '')}"
        return UnavailableError(text, reason or error.code().name, retryable=True)

    async def _try_login_step(self, step: Callable[[], Awaitable[None]]) -> None:
        """Make one attempt at a step of the login, and fail over if it may succeed on another member."""
        channel = self.members.get().channel
        try:
            await step()
        except BrokerError:  # For example, the token has expired or the members are too old.
            self.is_login_rejected = True
            raise
        except grpc.aio.AioRpcError as error:
            if not is_retryable(error):
                self.is_login_rejected = True
                raise from_rpc(error) from error
            self._fail_over(channel, error)
            raise
        self.is_login_rejected = False
        self.status.note_success()

    def _attempt_timeout_s(self, ends_s: float) -> float:
        return max(_CALL_S_MIN, min(self._call_s, ends_s - asyncio.get_running_loop().time()))
