"""Sends a worker's acks and heartbeats where Celery's loop would be late, or does not run.

With late acks, a slot gets its next task only after the ack, and a connection without heartbeats loses its tasks.
"""

import logging
import socket
import threading
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from time import monotonic
from typing import Any, Final

from sybline.celery.application.connections import WatchedConnection
from sybline.celery.application.workers.pulse import Pulse

_TICK_S: Final = 0.25
_WAKE_BYTES_MAX: Final = 4096
log = logging.getLogger(__name__)


class AckQueue:
    """Runs acks, rejects and their error texts in order, and at once. The prefetch bounds their number.

    Celery's own queue has no order. Before 5.7, it also leaves those of threads and greenlets until the loop wakes up.
    """

    def __init__(self, hub: Any) -> None:
        self._hub = hub
        self._pending: deque[Callable[[], object]] = deque()
        self._lock = threading.RLock()
        self._loop_thread: int | None = None
        self._wake_sockets: tuple[socket.socket, ...] = ()

    def register(self) -> None:
        """Let other threads wake the loop, which calls this at each of its starts."""
        self._loop_thread = threading.get_ident()
        self._wake_sockets = self._wake_sockets or socket.socketpair()
        self._wake_sockets[1].setblocking(False)
        self._hub.add_reader(self._wake_sockets[0], self._wake_sockets[0].recv, _WAKE_BYTES_MAX)
        self._hub.on_tick.add(self._flush)  # An ack from a callback or a timer of the loop would wait for its sleep.

    def submit(self, send: Callable[..., object], *values: Any, **options: Any) -> None:
        """Have a frame sent. Any thread may call this."""
        self._pending.append(partial(send, *values, **options))
        if self._hub is None:
            self.flush_outside_loop()
            return
        self._hub.call_soon(self._flush)
        self.wake_loop()

    def wake_loop(self) -> None:
        """End the loop's sleep, from any thread."""
        if self._wake_sockets and threading.get_ident() != self._loop_thread:
            with suppress(BlockingIOError):  # The loop has been woken already.
                self._wake_sockets[1].send(b"\0")

    def _flush(self) -> None:
        with self._lock:
            while self._pending:
                self._pending.popleft()()

    def flush_outside_loop(self) -> None:
        """Send what is pending, from a place that cannot reconnect."""
        while self._pending:
            with suppress(BrokenPipeError):  # kombu has logged it, and raises it for the loop.
                self._flush()

    def close(self) -> None:
        """Send what is pending, before the worker closes its connection."""
        self.flush_outside_loop()
        if self._hub is not None:
            self._hub.on_tick.discard(self._flush)
        sockets, self._wake_sockets = self._wake_sockets, ()
        for each in sockets:
            each.close()


class Keepalive:
    """A thread that sends heartbeats and acks while the loop is blocked by a task or a shutdown.

    It also watches the member of a resumable connection, since the loop may be waiting for that member on another one,
    and it renews the tokens of all. It starts at its first use.
    """

    def __init__(self, acks: AckQueue) -> None:
        self._acks, self.pulse = acks, Pulse()
        self._connections: list[Any] = []  # Those of py-amqp.
        self.resumes_tasks = False  # Then another connection, such as that of events, has no task to lose.
        self._blocks = 0
        self._lock = threading.RLock()
        self._closed = threading.Event()
        self._thread = threading.Thread(target=self._run, name="sybline keepalive", daemon=True)

    def watch(self, connection: Any) -> None:
        """Include a new connection of py-amqp."""
        self.pulse.watch(connection)
        with self._lock:
            self._connections = [*(each for each in self._connections if each.connected), connection]
        if isinstance(connection, WatchedConnection) and connection.read_token is not None:
            self.start()

    def begin(self) -> None:
        """Take over from the loop."""
        self._blocks += 1
        self.start()

    def start(self) -> None:
        """Start the thread, unless it is running."""
        if self._thread.ident is None:
            self._thread.start()

    @contextmanager
    def active(self) -> Iterator[None]:
        """Take over from the loop for the time of a block."""
        self.begin()
        try:
            yield
        finally:
            with self._lock:
                self._blocks -= 1

    def close(self) -> None:
        """End the threads."""
        self.pulse.close()
        with self._lock:
            self._closed.set()

    def _run(self) -> None:
        while not self._closed.wait(_TICK_S):
            with self._lock:
                if not self._closed.is_set():
                    self._tick(is_blocked=self._blocks > 0)

    def _tick(self, *, is_blocked: bool) -> None:
        if is_blocked:
            self._acks.flush_outside_loop()
        for connection in self._connections:
            is_resumable = getattr(connection, "on_lost", None) is not None
            try:
                if isinstance(connection, WatchedConnection):
                    connection.renew_token()
                if is_resumable:
                    connection.check_unread(_TICK_S, may_ping=is_blocked)
                if is_blocked and connection.connected:
                    connection.last_heartbeat_received = monotonic()  # Nothing reads those of the broker meanwhile.
                    connection.heartbeat_tick()
            except (ValueError, *connection.connection_errors) as error:  # A closed socket has no descriptor.
                self._connections = [each for each in self._connections if each is not connection]
                if is_resumable:
                    connection.lose()
                elif not self.resumes_tasks:
                    log.warning("A connection to the broker is lost, so running tasks may run again: %r", error)
