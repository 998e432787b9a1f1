"""Sends the heartbeats that a worker's loop fails to send, whatever blocks it.

A task that blocks gevent or eventlet also stops every patched thread, so this is a thread of the operating system.
"""

import sys
import threading
from contextlib import suppress
from functools import partial
from time import monotonic
from typing import Any, Final

from kombu.utils.compat import detect_environment

from sybline.celery import patches
from sybline.client.amqp_workers.failover import WORKER_TICK_S

_TICK_S: Final = 0.25
_HEARTBEAT_FRAME: Final = b"\x08\x00\x00\x00\x00\x00\x00\xce"


def _unpatched(module: str, name: str) -> Any:
    match detect_environment():
        case "gevent":
            return sys.modules["gevent.monkey"].get_original(module, name)
        case "eventlet":
            return getattr(sys.modules["eventlet.patcher"].original(module), name)
    return getattr(sys.modules[module], name)


class _LockedTls:
    """Stands for the TLS state of a socket, which OpenSSL lets only one thread use at a time.

    A greenlet waits for its socket outside these calls, and a thread for at most one tick of its connection.
    """

    def __init__(self, state: Any, lock: Any) -> None:
        self._state, self._lock = state, lock

    def __getattr__(self, name: str) -> Any:
        found = getattr(self._state, name)
        return partial(self._call, found) if callable(found) else found

    def _call(self, method: Any, /, *values: Any, **options: Any) -> Any:
        with self._lock:
            return method(*values, **options)


class _Line:
    """A connection of py-amqp, and the time of its last frame."""

    def __init__(self, connection: Any) -> None:
        self.connection, self._written_s = connection, monotonic()
        # Greenlets share this lock, so it is free only while none of them is in the middle of a frame.
        self._lock = _unpatched("_thread", "RLock")()
        patches.FRAME_WRITER.apply(connection, partial(self._write, threading.RLock(), connection.frame_writer))
        if hasattr(sock := connection.sock, "cipher"):  # Each green pool has its own class of TLS sockets.
            sock._sslobj = _LockedTls(sock._sslobj, self._lock)

    def _write(self, greenlets_turn: Any, write: Any, /, *values: Any, **options: Any) -> Any:
        with self._lock, greenlets_turn:
            self._written_s = monotonic()
            return write(*values, **options)

    def beat_if_silent(self) -> None:
        """The loop sends a frame in each timeout, and the member waits for two."""
        connection = self.connection
        is_silent = 0 < (connection.heartbeat or 0) < monotonic() - self._written_s
        if not (is_silent and self._lock.acquire(timeout=WORKER_TICK_S)):
            return
        try:
            with suppress(Exception):  # The reader reports a lost connection. Logging needs the locks of greenlets.
                connection._transport.sock.send(_HEARTBEAT_FRAME)
                connection.bytes_sent += 1
                self._written_s = connection.last_heartbeat_received = monotonic()  # A blocked loop reads none.
        finally:
            self._lock.release()


class Pulse:
    """The thread of one worker."""

    def __init__(self) -> None:
        self._lines: list[_Line] = []
        self._is_started = self._is_closed = False

    def watch(self, connection: Any) -> None:
        """Include a new connection of py-amqp, and let several threads use it."""
        self._lines.append(_Line(connection))
        if not self._is_started:
            self._is_started = True
            _unpatched("_thread", "start_new_thread")(self._run, (_unpatched("time", "sleep"),))

    def close(self) -> None:
        """End the thread."""
        self._is_closed = True

    def _run(self, sleep: Any) -> None:
        while not self._is_closed:
            for line in tuple(self._lines):
                if line.connection.connected:
                    line.beat_if_silent()
                else:
                    self._lines.remove(line)
            sleep(_TICK_S)
