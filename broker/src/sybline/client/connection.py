"""Which member a client talks to, and its session there. Any member serves everything, so one is enough at a time."""

import asyncio
import base64
import gc
import math
import os
import random
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from functools import cache
from threading import get_ident
from typing import Any, Final, NamedTuple, TypeVar
from weakref import WeakSet

import grpc

from sybline import limits
from sybline.client.access import Access
from sybline.client.errors import BrokerError, Closed, Unavailable, from_rpc, is_passing, read_reason
from sybline.v1 import accounts_pb2_grpc, admin_pb2_grpc, mq_pb2, mq_pb2_grpc, queues_pb2_grpc

T = TypeVar("T")
Metadata = tuple[tuple[str, str], ...]
OpenChannel = Callable[[str, Access], Any]  # to the member at an address, with the interface of grpc.aio.Channel
PAUSE_S: Final = (0.05, 1.0)  # after the first failure in a row, and at most
CALL_S: Final = 10.0
LOG_OUT_S: Final = 2.0
PATIENCE_S: Final = 60.0
NO_SESSION: Final = "UNAUTHENTICATED"  # the reason of a member that does not know the session, or not any more
IDEMPOTENCY_KEY: Final = "syb-idempotency-key"  # in the metadata: a message with the same key is stored once
# In the metadata of a login: the members keep this session in their log, also if they keep the others in Redis.
_IN_LOG: Final = ("syb-session-in-log", "true")
REPEATED: Final = ("syb-repeated", "true")  # GetMessages begins with the messages that the session leases already
_CALL_S_MIN: Final = 0.001
_HEAP_BYTES: Final = 4 * limits.MIB  # more than a frame has
_SESSION_KEYS: Final = ("username", "syb-token")  # in the headers of the answer to a login
_THIS_MACHINE: Final = ("localhost:", "127.", "[::1]:")  # never reached through a proxy
# A lost node closes no connection. Without pings, calls to it would fail for a quarter of an hour.
KEEPALIVE: Final = (
    ("grpc.keepalive_time_ms", limits.CLIENT_PING_MS_MIN),
    ("grpc.keepalive_timeout_ms", 5_000),  # in which the system must acknowledge what was sent
    ("grpc.http2.ping_timeout_ms", 5_000),  # in which the member must answer a ping
    ("grpc.http2.max_pings_without_data", 0),  # no limit: a consumer may wait for its next message for long
)
_OPTIONS: Final = (
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 1_000),
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.max_receive_message_length", -1),  # the cluster's own limit may be raised
    *KEEPALIVE,
)


class SessionChannel(NamedTuple):
    """A channel to a member, and the metadata that shows the session there."""

    channel: grpc.aio.Channel
    metadata: Metadata


class Connection:
    """The way to the cluster. Calls are those of the original API and of sybline.v1.Admin."""

    def __init__(
        self,
        access: Access,
        *,
        patience_s: float = PATIENCE_S,
        call_s: float = CALL_S,
        is_in_order: bool = False,
        open_channel: OpenChannel | None = None,
    ) -> None:
        """`patience_s`: how long to look for a member that serves; each is tried at least once. `call_s`: the longest
        time of one call. `is_in_order`: begin with the first address, otherwise with any, so that clients spread.
        `open_channel`: None for channels of the gRPC library.
        """
        self._access = access
        self._addresses = access.addresses
        self._patience_s = patience_s
        self._call_s = call_s
        self._open_channel = open_channel or _open_channel
        self._at = 0 if is_in_order else random.randrange(len(self._addresses))
        self._members: dict[str, _Member] = {}
        self._metadata: Metadata | None = None  # shows the session
        self._last_session: Metadata = ()  # the headers of the answer to the last login
        self._logging_in = asyncio.Lock()
        self._loop: asyncio.AbstractEventLoop | None = None  # the first one that used this
        self._thread = 0  # in which it runs
        self._is_closed = False
        _connections.add(self)

    async def close(self) -> None:
        """Log out and close. Streams and calls that still use the connection fail with `Closed`."""
        metadata, self._metadata = self._metadata, None
        logging_out = self._member().method("LogOut") if metadata and self.has_own_session else None
        self._is_closed = True
        try:
            if logging_out is not None:
                with suppress(grpc.aio.AioRpcError):  # the session ends by itself
                    await logging_out(mq_pb2.LogOutRequest(), metadata=metadata, timeout=LOG_OUT_S)
        finally:
            while self._members:
                await self._members.popitem()[1].channel.close()

    def loop(self) -> asyncio.AbstractEventLoop:
        """Return the event loop. Raise RuntimeError in another one than the first: gRPC would never answer there."""
        if self._loop is not None and self._thread == get_ident() and self._loop.is_running():
            return self._loop  # a thread runs one loop at a time; to ask for it takes a system call before Python 3.12
        loop = asyncio.get_running_loop()
        if self._loop is None:
            self._loop, self._thread = loop, get_ident()
        elif self._loop is not loop:
            raise RuntimeError("this broker belongs to another event loop: connect in each one")
        return loop

    async def session(self) -> SessionChannel:
        """Return a channel to a member, and the metadata that shows the session. Log in if there is none.

        Raises:
            LoginRefused: the password is wrong.
            Unavailable: no member serves within the patience.
            Closed: `close` was called.
        """
        self.loop()
        async with self._logging_in:
            if self._metadata is None:
                await self._patiently(self._log_in_or_move_on)
            assert self._metadata is not None
            return SessionChannel(self._member().channel, self._metadata)

    async def call(self, method: str, request: Any, *, more: Metadata = (), at: str = "") -> Any:
        """Make a call that may be repeated, until it succeeds.

        `more`: metadata besides that of the session. `at`: the address of a certain member.

        Raises:
            BrokerError: it was refused, or no member carried it out within the patience.
        """

        async def once() -> Any:
            session = await self.session()
            try:
                return await self.ask(method, request, more=more, at=at)
            except grpc.aio.AioRpcError as error:
                self.recover(session, error)
                raise

        return await self._patiently(once)

    async def ask(
        self, method: str, request: Any, *, more: Metadata = (), ends_s: float = math.inf, at: str = ""
    ) -> Any:
        """Make a call once. If the session has ended by then, log in again and repeat the call.

        `more` and `at` are as in `call`. `ends_s`: on the clock of the loop.

        Raises:
            AioRpcError: a member refused it, or there was no answer.
        """
        shown = self._metadata
        ask = self._member(at).method(method)
        try:
            return await ask(request, metadata=(*(shown or ()), *more), timeout=self._left_s(ends_s))
        except grpc.aio.AioRpcError as error:
            if read_reason(error) != NO_SESSION or not self.has_own_session:
                raise
        async with self._logging_in:
            if self._metadata is shown:  # otherwise another task has logged in again already
                await self.log_in(ends_s=ends_s)
        return await ask(request, metadata=(*(self._metadata or ()), *more), timeout=self._left_s(ends_s))

    async def log_in(self, *, ends_s: float = math.inf) -> None:
        """Use the token, or open a session with the password. It takes over the leases of the last session (S-6).

        Raises:
            AioRpcError: the member refused it, or there was no answer.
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
        """Return whether there was a login here. The session of a given token belongs to its user."""
        return bool(self._last_session)

    def forget_session(self) -> None:
        """Do without the session from now on, because it was ended."""
        self._metadata, self._last_session = None, ()

    def show_password(self) -> None:
        """Show the password with each call, until the next login. That takes no leader, as a login does.

        A member knows only its first administrator then.
        """
        pair = base64.b64encode(f"{self._access.user}:{self._access.password}".encode()).decode()
        self._metadata = (("authorization", f"Basic {pair}"),)

    def recover(self, session: SessionChannel, error: grpc.aio.AioRpcError) -> None:
        """Choose another session or member after an error.

        Raises:
            BrokerError: another try would fail as well.
        """
        if error.code() is grpc.StatusCode.UNAUTHENTICATED and not self._access.token:
            if self._metadata is session.metadata:  # otherwise another task has logged in again already
                self._metadata = None
        elif is_passing(error):
            self.move_on(session.channel)
        else:
            raise from_rpc(error) from error

    def move_on(self, left: grpc.aio.Channel) -> None:
        """Use another member than that of this channel from now on, if several are known.

        The session is valid on all of them. Nothing changes if another member is in use by now.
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

    def keep_session(self) -> str:
        """Return the token of the last login, and do without the session from now on, so that `close` lets it be."""
        token = dict(self._last_session)["syb-token"]
        self.forget_session()
        return token

    async def _patiently(self, work: Callable[[], Awaitable[T]]) -> T:
        """Repeat work that fails with errors of gRPC, until it succeeds.

        Raises:
            Unavailable: it did not within the patience.
        """
        clock = asyncio.get_running_loop().time
        ends_s, pause_s, failures = clock() + self._patience_s, PAUSE_S[0], 0
        while True:
            try:
                return await work()
            except grpc.aio.AioRpcError as error:
                failures += 1
                if failures % len(self._addresses):
                    continue  # another member may do it at once
                if clock() + pause_s >= ends_s:
                    reason = read_reason(error)
                    tls = "" if reason or self._last_session else f", {'with' if self._access.tls else 'without'} TLS"
                    text = f"no member did it in time{tls}: {error.details()}"
                    raise Unavailable(text, reason or error.code().name, may_retry=True) from error
            await asyncio.sleep(pause_s * random.uniform(0.5, 1.0))
            pause_s = min(2 * pause_s, PAUSE_S[1])

    def _member(self, address: str = "") -> "_Member":
        """Return the member at an address, or the one in use. Its channel stays open: streams may use it still."""
        if self._is_closed:
            raise Closed("the broker is closed", "CLOSED")
        address = address or self.address
        if address not in self._members:
            self._members[address] = _Member(self._open_channel(address, self._access))
        return self._members[address]

    async def _log_in_or_move_on(self) -> None:
        channel = self._member().channel
        try:
            await self.log_in()
        except grpc.aio.AioRpcError as error:
            if not is_passing(error):
                raise from_rpc(error) from error
            self.move_on(channel)
            raise

    async def _open_session(self, password: str, ends_s: float) -> None:
        credentials = mq_pb2.Credentials(username=self._access.user, password=password)
        self._last_session = await self.open_session(credentials, last=self._last_session, ends_s=ends_s)
        self._metadata = _bearer(dict(self._last_session)["syb-token"])

    async def open_session(
        self, credentials: mq_pb2.Credentials, *, last: Metadata = (), at: str = "", ends_s: float = math.inf
    ) -> Metadata:
        """Log in and return the headers with user and token. `last`: those of a session to go on with (S-6).

        Raises:
            AioRpcError: the member refused it, or there was no answer.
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
    """A channel, and the calls that go through it."""

    def __init__(self, channel: grpc.aio.Channel) -> None:
        self.channel = channel
        self._broker = mq_pb2_grpc.MQEndpointsStub(channel)  # type: ignore[no-untyped-call]  # generated
        self._admin = admin_pb2_grpc.AdminStub(channel)  # type: ignore[no-untyped-call]  # generated
        self._by_subject = {
            "Accounts": accounts_pb2_grpc.AccountsStub(channel),  # type: ignore[no-untyped-call]  # generated
            "Queues": queues_pb2_grpc.QueuesStub(channel),  # type: ignore[no-untyped-call]  # generated
        }

    def method(self, name: str) -> Any:
        """Return a method of the original API or of Admin by its name, others as `Service.Method`."""
        service, _, method = name.rpartition(".")
        if service:
            return getattr(self._by_subject[service], method)
        return getattr(self._broker, method, None) or getattr(self._admin, method)


_connections: "WeakSet[Connection]" = WeakSet()
_uses_grpc = _is_forked = False


def _after_fork() -> None:
    """Leave the gRPC library alone from now on, if the parent process used it.

    Its calls hang in this process, and it may end the process when what the parent had open is cleaned up. So that
    stays for ever: nothing frees a list that refers to itself, once it is frozen.
    """
    global _is_forked
    _is_forked = _uses_grpc
    for connection in _connections:
        connection._thread = 0  # the loop of the parent looks as if it ran here, too
    if _is_forked:
        kept: list[Any] = list(_connections)
        kept.append(kept)
        gc.freeze()


os.register_at_fork(after_in_child=_after_fork)


def _open_channel(address: str, access: Access) -> Any:
    """Return a channel to one member."""
    global _uses_grpc
    if not _is_forked:
        # Its own provision for forks does not cover asyncio, and ends some children.
        os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")
        _uses_grpc = True
        _keep_frames_in_heap()
        return _open_grpc_channel(address, access)
    try:
        from sybline.client.http2 import Http2Channel
    except ModuleNotFoundError as error:
        text = "gRPC hangs in a process whose parent used it: connect in the child alone, or install h2"
        raise BrokerError(text, "FORKED") from error
    return Http2Channel(address, access)


@cache  # once in a process: a second buffer would come from the heap, and stay there
def _keep_frames_in_heap() -> None:
    """Let glibc use the memory of one frame for the next, which brings a tenth more large messages a second.

    It returns free memory to the system beyond twice the largest buffer that the program has freed, and a frame is in
    memory twice. So without this buffer, whose pages are never touched, each frame would need new pages.
    """
    bytes(_HEAP_BYTES)


def _open_grpc_channel(address: str, access: Access) -> grpc.aio.Channel:
    tls = access.tls
    options: list[tuple[str, int | str]] = [
        *_OPTIONS,
        ("grpc.min_reconnect_backoff_ms", round(access.connect_s * 1000)),  # also the time-out of an attempt
        ("grpc.enable_http_proxy", int(access.uses_proxy and not address.startswith(_THIS_MACHINE))),
    ]
    if tls is None:
        return grpc.aio.insecure_channel(address, options=options)
    if tls.server_name:
        options.append(("grpc.ssl_target_name_override", tls.server_name))
    credentials = grpc.ssl_channel_credentials(tls.ca, tls.key or None, tls.cert or None)
    return grpc.aio.secure_channel(address, credentials, options=options)


def _bearer(token: str) -> Metadata:
    return (("authorization", f"Bearer {token}"),)


async def converse(call: Any, reading: Coroutine[Any, Any, None], writing: Coroutine[Any, Any, None]) -> None:
    """Read and write a stream until it has ended.

    Raises:
        AioRpcError: the member ended it with an error, or the connection broke.
    """
    reader, writer = asyncio.create_task(reading), asyncio.create_task(writing)
    reader.add_done_callback(lambda _: writer.cancel())
    try:
        await asyncio.wait((reader, writer), return_when=asyncio.FIRST_EXCEPTION)
        if not reader.done():
            failed = writer.exception()
            if failed is not None and not isinstance(failed, grpc.aio.AioRpcError | asyncio.InvalidStateError):
                raise failed
            await asyncio.wait((reader,), timeout=CALL_S)  # no write succeeds once a stream has ended; reading says why
        if not reader.done() or reader.cancelled():  # gRPC cancels a call on which it cannot write
            nothing = grpc.aio.Metadata()
            raise grpc.aio.AioRpcError(grpc.StatusCode.UNAVAILABLE, nothing, nothing, details="the connection broke")
        reader.result()
    finally:
        reader.cancel()
        writer.cancel()
        call.cancel()
        await asyncio.gather(reader, writer, return_exceptions=True)
