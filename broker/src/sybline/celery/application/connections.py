"""Opens the `amqp://` connections of an application with `setup`, and lets them leave a silent member (ADR-0065)."""

import fcntl
import logging
import math
import os
import re
import sys
import termios
from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from functools import cached_property, partial
from time import monotonic
from typing import Any, Final

from amqp import spec
from amqp.exceptions import AMQPError, NotAllowed, RecoverableChannelError, RecoverableConnectionError
from amqp.transport import SSLTransport
from kombu.exceptions import OperationalError
from kombu.utils.functional import maybe_list
from kombu.utils.url import parse_url

from sybline.amqp_codec.extensions import EARLY_RETURNS_PROPERTY, PING_CAPABILITY
from sybline.celery.application.tls import TrustingTransport, verifying_name
from sybline.celery.channels import ConfirmGuard
from sybline.celery.mixins import Extension, extend, with_mixin
from sybline.client.amqp_workers import failover as job_failover
from sybline.client.amqp_workers.failover import Send, SendTimeoutError, SilenceWatch, Traffic, current_send, shortest
from sybline.client.amqp_workers.resuming import new_client_properties, note_refused_login
from sybline.client.forks import release_descriptor
from sybline.jobs.support import UnsupportedBrokerError

_UPDATE_SECRET, _UPDATE_SECRET_OK = (10, 70), (10, 71)  # py-amqp lacks these two methods of a connection.
_TOKEN_POLL_S: Final = 1.0
_RENEWAL_PAUSE_S: Final = 30.0  # A member rejects overlapping renewals, and a busy worker reads no response.
_REMOVED_URL: Final = re.compile(r"(^|;)\s*syblines?://", re.IGNORECASE)
_REMOVED_TRANSPORTS: Final = ("sybline", "sybline.celery.transport:Transport")
_REMOVED_TEXT: Final = (
    "Celery's transport sybline:// has been removed. Turn on the cluster's AMQP listener, and use an amqp:// broker "
    "URL. First stop all workers on sybline://, then start those on amqp:// with sybline.celery.setup, which run the "
    "queued tasks, and then switch the senders and schedulers"
)
log = logging.getLogger(__name__)


class BlockedWriteError(TimeoutError):
    """A write has timed out before the sender could read that its member has an alarm."""


class _MarkedOptions(dict[str, Any]):
    """Marks a connection. kombu's pools and its failover keep no subclass of that, but pass its options on."""

    password: str | Callable[[], str] | None = None  # For the URLs that have none.

    def __repr__(self) -> str:  # It is part of a pool's key, so an application without `setup` has another pool.
        return f"setup({super().__repr__()})"

    def __reduce__(self) -> Any:
        return dict, (dict(self),)


def create_watched(create: Callable[..., Any], conf: Any, url: Any = None, **options: Any) -> Any:
    """Call Celery's `connection_for_read` or `connection_for_write`, and have the connection and its clones watched."""
    _reject_removed_transport(conf, url)
    connection = create(url, **options)
    job_failover.read_send_timeout(connection.transport_options.get("send_timeout"))
    connection.transport_options = _MarkedOptions(connection.transport_options)
    connection.transport_options.password = options.get("password") or conf.broker_password
    return connection


def _reject_removed_transport(conf: Any, url: Any) -> None:
    """Check both directions, because a worker would otherwise fail only when it sends a retry."""
    urls = [each for given in (url, conf.broker_read_url, conf.broker_write_url) for each in maybe_list(given) or ()]
    if conf.broker_transport in _REMOVED_TRANSPORTS or any(_REMOVED_URL.search(str(each)) for each in urls):
        raise UnsupportedBrokerError(_REMOVED_TEXT)


def new_send(transport_options: dict[str, Any], *, continues_job: bool = False) -> Send:
    """Return a send whose deadline counts from now."""
    return Send(job_failover.read_send_timeout(transport_options.get("send_timeout")), continues_job=continues_job)


class _AsKombuError:
    def __enter__(self) -> None:
        return None

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        if isinstance(error, SendTimeoutError):
            raise OperationalError(str(error)) from None


def as_kombu_error() -> AbstractContextManager[None]:
    """Report a deadline with the error that callers catch. Inside the block, no retry policy knows it."""
    return _AsKombuError()


def close_in_time(connection: Any) -> None:
    """Close a kombu connection whose tasks have their confirms. One that a fork has inherited is only dropped."""
    if _is_amqp(connection) and connection.connected:
        with suppress(SendTimeoutError), new_send(connection.transport_options):
            connection.close()


def establish(original: Callable[[], Any], client: Any, *_: Any) -> Any:
    """Connect a kombu connection to one of its members. kombu would spend its whole deadline on the first."""
    if not isinstance(client.transport_options, _MarkedOptions) or not _is_amqp(client):
        return original()
    urls = {_address(client.hostname, client.port): ""}  # kombu's failover strategy has chosen the first.
    for url in client.alt:
        if "://" in url:
            urls[_address((parts := parse_url(url))["hostname"], parts["port"])] = url
    addresses = list(urls)

    def connect(at: int, limit_s: float) -> Any:
        if (url := urls[addresses[at]]) and addresses[at] != _address(client.hostname, client.port):
            client.switch(url)
        client.password = client.password or client.transport_options.password  # kombu forgets it at each failover.
        if not _is_amqp(client):
            return original()
        transport = extend(client.transport, _WatchedTransport)
        chosen = with_mixin(type(transport).Connection, WatchedConnection)
        try:
            with verifying_name(client) as tls:
                transport.Connection = partial(_create_connection, chosen, addresses[at], limit_s, client.password, tls)
                return original()
        except NotAllowed:
            note_refused_login()
            raise

    return job_failover.connect_to_any(
        current_send.get() or Send(), addresses, connect, client.recoverable_connection_errors
    )


def _is_amqp(client: Any) -> bool:
    return bool(client.transport.driver_name == "py-amqp")


def _address(host: str | None, port: int | None) -> str:
    """Return a name that stays the same when kombu fills in its defaults."""
    host = "127.0.0.1" if host in (None, "localhost") else host
    return f"{host}" if port in (None, 5671, 5672) else f"{host}:{port}"


def _create_connection(chosen: Any, address: str, limit_s: float, given: Any, tls: Any, /, **options: Any) -> Any:
    options |= {"ssl": tls, "connect_timeout": min(options["connect_timeout"] or job_failover.CONNECT_S, limit_s)}
    if callable(options["password"]):  # kombu calls it only from 5.7 on.
        options["password"] = options["password"]()
    own = {**new_client_properties(), EARLY_RETURNS_PROPERTY: True}
    options["client_properties"] = {**(options.get("client_properties") or {}), **own}
    connection = chosen(**options)
    connection.Channel = with_mixin(connection.Channel, ConfirmGuard)
    connection.address, connection.process, connection.secret = address, os.getpid(), options["password"]
    connection.read_token = given if callable(given) else None
    return connection


class _WatchedTransport(Extension):
    def verify_connection(self, connection: Any) -> Any:
        if connection.is_inherited:  # Two processes would read each other's confirms.
            connection.collect()
        return self._inherited.verify_connection(connection)

    def register_with_event_loop(self, connection: Any, loop: Any) -> None:
        self._inherited.register_with_event_loop(connection, loop)
        connection.watch_in_loop(loop)


class WatchedConnection(Extension):
    """A mixin for py-amqp's connection. None of its waits outlasts a silent member, or the deadline of a send."""

    address = ""
    process = 0
    read_token: Callable[[], str] | None = None  # The function in `broker_password`.
    secret = ""  # The password or token that the member has got last.
    has_just_polled = False  # Set during a publish that closely follows a read.
    is_reopened = False  # A resuming worker owns it. Elsewhere, leaving a member early would fail the caller.
    confirm_channel: Any = None  # That of its pipelines.
    bytes_recv: int  # py-amqp counts frames in these two.
    bytes_sent: int
    channels: dict[int, Any]
    client_properties: dict[str, Any]
    connected: bool
    host: str
    on_blocked: Any
    on_open: Any
    on_unblocked: Any
    read_timeout: float | None
    sock: Any
    on_lost: Callable[[], None] | None = None  # If it is set, a successor takes its leases over, and ends its socket.
    _is_lost = False
    _transport: Any
    _loop_timer: Any = None
    _alarm = ""
    _next_renewal_s = 0.0

    @cached_property
    def watch(self) -> SilenceWatch:
        has_pings = PING_CAPABILITY in self.client_properties  # A caller's own connection lacks it.
        watch = SilenceWatch(self.address or self.host, self._inherited.send_heartbeat if has_pings else None)

        def set_blocked(is_blocked: bool, callback: Any, *reason: str) -> None:
            watch.on_blocked(self._alarm if is_blocked else None)
            if callback:
                callback(*reason)

        self.on_blocked = partial(set_blocked, True, self.on_blocked)
        self.on_unblocked = partial(set_blocked, False, self.on_unblocked)
        return watch

    def Transport(self, *values: Any, **options: Any) -> Any:
        transport = self._inherited.Transport(*values, **options)
        return extend(transport, TrustingTransport) if isinstance(transport, SSLTransport) else transport

    def dispatch_method(self, method_sig: tuple[int, int], payload: bytes, content: Any) -> Any:
        if method_sig == spec.Connection.Blocked:  # py-amqp drops the reason, which follows the ids and its length.
            self._alarm = bytes(payload[5:]).decode(errors="replace")
        if method_sig == _UPDATE_SECRET_OK:
            return None
        return self._inherited.dispatch_method(method_sig, payload, content)

    def renew_token(self) -> None:
        """Send the token that a password function returns, if it is new. An expired one would end all leases."""
        if self.read_token is None or not self.connected or monotonic() < self._next_renewal_s:
            return
        self._next_renewal_s = monotonic() + _TOKEN_POLL_S
        try:
            token = self.read_token()
        except Exception as error:  # noqa: BLE001 - the application's function may fail, and the old token still holds
            log.warning("The function in broker_password has failed, so this worker keeps its token: %r", error)
            return
        if token and token != self.secret:
            self.secret, self._next_renewal_s = token, monotonic() + _RENEWAL_PAUSE_S
            with suppress(AMQPError, OSError):  # The reader reports a lost connection. The next login has this token.
                self._inherited.send_method(_UPDATE_SECRET, "Ss", (token, "renewal"))

    @property
    def is_inherited(self) -> bool:
        return self.process not in (0, os.getpid())

    def drain_events(self, timeout: float | None = None) -> None:
        """Wait for a method. Heartbeats do not restart the timeout, because our pings cause some."""
        self._raise_if_lost()
        send = current_send.get()
        try:
            self._drain(timeout, send)
        except TimeoutError, AMQPError:
            raise
        except BaseException:  # A time limit, a signal or a killed greenlet can interrupt a send.
            if send is not None:  # The response of an interrupted send, or a part of it, would reach the next one.
                self.collect()
            raise

    def _drain(self, timeout: float | None, send: Send | None) -> None:
        if not self.on_open.ready:
            self._inherited.drain_events(timeout if send is None else shortest(timeout, send.remaining_s()))
            return
        if timeout == 0:
            self._poll()
            return
        # With TLS, py-amqp leaves the socket with the timeout of its connect. An alarm would then fail a job's end.
        own_s = None if send is not None and send.continues_job else self.sock.gettimeout()
        left_s = timeout or own_s or self.read_timeout or math.inf
        if send is None and any(each.is_closing for each in self.channels.values()):
            send = Send()  # A close deserves no more time than a send.
        self._wait(left_s, send)

    def _poll(self) -> None:
        """Read without waiting, as py-amqp does before each publish."""
        if self.has_just_polled:
            return
        try:
            while not self._read_frame(0):
                pass
        except TimeoutError:
            self._check(self.watch.poll)
            raise

    def _wait(self, left_s: float, send: Send | None) -> None:
        while left_s > 0:
            waited_s = min(left_s, job_failover.WORKER_TICK_S if send is None else job_failover.SENDER_TICK_S)
            began_s, frames = monotonic(), self.bytes_recv
            try:
                if self._read_frame(waited_s):
                    return
                waited_s = monotonic() - began_s
            except TimeoutError as error:
                if error.errno is not None or frames != self.bytes_recv:  # It is the kernel's, or a callback's.
                    raise
            left_s -= waited_s
            self._raise_if_lost()
            consumes = any(getattr(each, "callbacks", None) for each in (self.channels or {}).values())
            self._check(partial(self.watch.check, is_expendable=self.is_reopened and not consumes), waited_s, send)
        raise TimeoutError("timed out")

    def _read_frame(self, timeout_s: float) -> bool:
        watch = self.watch
        if self._inherited.blocking_read(timeout_s):
            watch.on_response()
            return True
        watch.on_frame()
        return False

    def _check(self, check: Callable[..., None], *values: object) -> None:
        try:
            check(*values)
        except ConnectionError, SendTimeoutError:
            self.collect()
            raise

    def watch_in_loop(self, loop: Any) -> None:
        """Watch the member while a worker's loop reads this connection, and so never waits in `drain_events`."""

        def tick() -> None:
            if self.connected and self.sock.fileno() in loop.readers:
                self._loop_timer = loop.call_later(job_failover.WORKER_TICK_S, tick)
                # During a warm shutdown, Celery 5.6 and later fire the timers, but no longer read the member's answers.
                if not self._count_unread_bytes():
                    self._raise_if_lost()
                    self._check(self.watch.check, job_failover.WORKER_TICK_S, None)

        if self._loop_timer is not None:
            self._loop_timer.cancel()
        self._loop_timer = loop.call_later(job_failover.WORKER_TICK_S, tick)

    def _count_unread_bytes(self) -> int:
        if (sock := getattr(self._transport, "sock", None)) is None:  # Another thread may have closed it just now.
            raise ConnectionError("the connection to the broker is closed")
        return int.from_bytes(fcntl.ioctl(sock, termios.FIONREAD, bytes(4)), sys.byteorder)

    def check_unread(self, waited_s: float, *, may_ping: bool) -> None:
        """Watch the member from another thread, without reading. Raise ConnectionError once it is silent."""
        traffic = Traffic(self.bytes_recv, self._count_unread_bytes(), self.bytes_sent)
        self.watch.check_unread(waited_s, traffic, may_ping=may_ping)

    def lose(self) -> None:
        """Give the connection up, from any thread. The worker's loop then fails, and reconnects."""
        if self.on_lost is not None:
            self._is_lost = True
            self.on_lost()

    def _raise_if_lost(self) -> None:
        if self._is_lost:
            raise ConnectionError(f"the connection to the broker at {self.address} was lost")

    def drop_after_write(self) -> None:
        """Drop the connection, which may be in the middle of a frame, after reading whether there is an alarm."""
        with suppress(OSError, AMQPError):  # The caller reports the failed write.
            self.sock.settimeout(0)
            while not self.watch.is_blocked:
                self._read_frame(0)
        self.collect()

    def collect(self) -> None:
        if not self.is_inherited:
            self.lose()
        if self.connected:
            with suppress(OSError):
                # py-amqp's shutdown would end the parent's connection, or requeue the running tasks.
                if self.is_inherited or self._is_lost:
                    release_descriptor(self.sock.fileno())
                self.sock.settimeout(0)  # TLS would wait for the member's last word.
        self._inherited.collect()


def write_in_time(connection: WatchedConnection, write: Callable[..., object], own_s: float | None) -> None:
    """Call py-amqp's publish with a timeout, because the socket of a silent member fills up."""
    send, watch = current_send.get() or Send(), connection.watch
    limit_s = min(send.remaining_s(), math.inf if watch.is_blocked else job_failover.RESPONSE_S)
    timeout_s = shortest(own_s, limit_s)
    try:
        write(timeout=timeout_s)
    except (RecoverableConnectionError, RecoverableChannelError) as error:
        if not isinstance(cause := error.__context__, TimeoutError):
            raise
        connection.drop_after_write()
        if watch.is_blocked and timeout_s == job_failover.RESPONSE_S:
            raise BlockedWriteError(str(error)) from error
        if watch.is_blocked or (timeout_s == own_s and cause.errno is None):
            raise TimeoutError(str(error)) from error
        raise watch.leave("it has stopped reading") from error
