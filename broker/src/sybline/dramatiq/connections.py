"""Lets the connections of `SyblineBroker` leave a silent member (ADR-0065)."""

import re
import ssl
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from copy import copy
from functools import partial
from typing import Any, Final
from urllib.parse import unquote, urlsplit

from dramatiq.brokers.rabbitmq import _RabbitmqConsumer
from dramatiq.errors import ConnectionClosed
from pika import SSLOptions
from pika.adapters.utils.connection_workflow import AMQPConnectorStackTimeout
from pika.exceptions import AMQPConnectionError, ConnectionClosedByClient, StreamLostError
from pika.frame import Heartbeat

from sybline.client.amqp_workers import failover as job_failover
from sybline.client.amqp_workers.failover import Send, SendTimeoutError, SilenceWatch, current_send
from sybline.client.amqp_workers.resuming import new_client_properties
from sybline.client.connections.environment import add_trusted_ca
from sybline.client.forks import release_descriptor
from sybline.tls.outgoing import outgoing_context

_CA_OPTION: Final = re.compile(r"""["']ca_?(certs|file|path|data)["']""")  # Among the `ssl_options` of a URL.
_LAST_CONNECT_S: Final = 9.0  # A member ends a login after ten seconds, and dramatiq would retry that six times.
_TURNS_TO_CLOSE: Final = 10
_SUCCESS: Final = 200
_ERRORS: Final = (AMQPConnectionError, ConnectionClosed, OSError)


def _address(parameters: Any) -> str:
    return f"{parameters.host}:{parameters.port}"


def set_default_tls(parameters: Any, url: str) -> None:
    """Have the parameters of an amqps:// URL that names no CA trust those of the system and of $SYB_CA."""
    if parameters.ssl_options is None or _CA_OPTION.search(unquote(urlsplit(url).query)):
        return
    if parameters.ssl_options.context.verify_flags & ssl.VERIFY_X509_STRICT:  # The URL has no `ssl_options`.
        parameters.ssl_options = SSLOptions(outgoing_context())
    add_trusted_ca(parameters.ssl_options.context)


def connect[T](members: Sequence[Any], open_with: Callable[[Any], T]) -> T:
    """Call a function that connects with the parameters of one member after the other."""
    send = current_send.get() or Send()

    def attempt(at: int, limit_s: float) -> T:
        chosen = copy(members[at])
        if chosen.stack_timeout in (None, chosen.DEFAULT_STACK_TIMEOUT):
            is_last = send.connect_timeouts >= job_failover.SPARE_CONNECTS
            chosen.stack_timeout = _LAST_CONNECT_S if is_last else job_failover.CONNECT_S
        chosen.stack_timeout, chosen.connection_attempts = job_failover.shortest(chosen.stack_timeout, limit_s), 1
        chosen.client_properties = {**(chosen.client_properties or {}), **new_client_properties()}
        try:
            return open_with(chosen)
        except AMQPConnectorStackTimeout as error:
            raise TimeoutError(str(error)) from error

    try_all = partial(job_failover.connect_to_any, send, list(map(_address, members)), attempt, _ERRORS)
    for _ in range(members[-1].connection_attempts - 1):  # pika too takes these two from the last member.
        try:
            return try_all()
        except _ERRORS:
            time.sleep(min(members[-1].retry_delay, send.remaining_s()))
    try:
        return try_all()
    except TimeoutError as error:
        raise ConnectionClosed(error) from error


class ConnectionWatch:
    """A timer on the loop of a blocking connection, which runs only while a thread waits for the member."""

    def __init__(self, connection: Any) -> None:
        self._inner = inner = connection._impl  # The blocking one defers callbacks until its wait has ended.
        self.address = _address(inner.params)
        self.keeps_socket = False  # A successor takes the leases over, and then ends the socket.
        self._watch = SilenceWatch(self.address, partial(inner._send_frame, Heartbeat()))
        self._received, self._unwritten, self._ticked_at_s = inner.bytes_received, 0, time.monotonic()
        inner.add_on_connection_blocked_callback(partial(self._set_blocked, True))
        inner.add_on_connection_unblocked_callback(partial(self._set_blocked, False))
        inner.ioloop.call_later(job_failover.SENDER_TICK_S, self._tick)

    def _set_blocked(self, is_blocked: bool, _connection: Any, frame: Any) -> None:
        self._watch.on_blocked(frame.method.reason if is_blocked else None)

    def set_worker_limit(self, seconds: float) -> None:
        """Set how long the member of a consumer may be silent."""
        self._watch.worker_limit_s = seconds

    @property
    def silent_s(self) -> float:
        """How long the member has been silent."""
        return self._watch.silent_s

    def terminate(self, why: str, *, is_quiet: bool = False) -> None:
        """Have the connection fail at its next wait. pika logs that as an error, unless it `is_quiet`."""
        descriptor = self._inner._transport._sock.fileno()
        self._inner._terminate_stream(ConnectionClosedByClient(_SUCCESS, why) if is_quiet else StreamLostError(why))
        if self.keeps_socket:  # pika has left its loop by now, and would shut the socket down next.
            release_descriptor(descriptor)

    def on_response(self) -> None:
        """Note that the member has answered a publish."""
        self._received = self._inner.bytes_received
        self._watch.on_response()

    def _tick(self) -> None:
        inner = self._inner
        if inner.is_closed:
            return
        if 0 < (unwritten := inner._get_write_buffer_size()) < self._unwritten:  # A large message is on its way.
            self._watch.on_response()
        elif inner.bytes_received != self._received:
            self._watch.on_frame()
        self._received, self._unwritten = inner.bytes_received, unwritten
        # A consumer's loop never pauses, but busy actors make its ticks late.
        before_s, self._ticked_at_s = self._ticked_at_s, time.monotonic()
        waited_s = self._ticked_at_s - before_s if self.keeps_socket else job_failover.SENDER_TICK_S
        try:
            self._watch.check(waited_s, current_send.get())
        except (ConnectionError, SendTimeoutError) as error:
            self.terminate(str(error))
        else:
            inner.ioloop.call_later(job_failover.SENDER_TICK_S, self._tick)


def watch_of(connection: Any) -> ConnectionWatch:
    """Return the watch of a blocking connection, and start it at the first call."""
    if "sybline_watch" not in vars(connection):
        connection.sybline_watch = ConnectionWatch(connection)
    watch: ConnectionWatch = connection.sybline_watch
    return watch


class WatchedConsumer(_RabbitmqConsumer):  # type: ignore[misc]  # dramatiq is not checked
    """Starts the watch right after the login, because dramatiq's constructor goes on to wait for a channel."""

    def __setattr__(self, name: str, value: Any) -> None:
        if name == "connection":
            watch_of(value)
        super().__setattr__(name, value)


def abandon(connection: Any, *, is_quiet: bool = False) -> None:
    """Free a blocking connection without a close, which would wait, and have the member requeue its messages."""
    if connection.is_open:
        watch_of(connection).terminate("this process has given it up", is_quiet=is_quiet)
        with suppress(AMQPConnectionError):
            for _ in range(_TURNS_TO_CLOSE):  # It raises once it is closed, unless an interrupt has left it broken.
                connection.process_data_events(0)
