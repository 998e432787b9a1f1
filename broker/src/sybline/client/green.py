"""Support for processes that gevent or eventlet has monkey-patched.

In such a process, `threading` starts greenlets, which share one OS thread. Django would see an event loop in a greenlet
as running in its own thread, and reject every query with SynchronousOnlyOperation. The client's loop therefore gets a
native thread, with an unpatched selector and unpatched sockets. Waiting callers yield to other greenlets.
"""

import _socket
import asyncio
import logging
import selectors
import sys
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from importlib import import_module
from queue import Empty
from typing import Any, Final

from sybline.client.connections.status import log
from sybline.client.retries import backoff_s

_POLL_S: Final = (0.000_2, 0.02)  # under eventlet: the first pause of a wait, and the longest
_RECORDS_MAX: Final = 1_000
_POLLIN, _POLLOUT = 1, 4  # eventlet removes them from `select`


def patching_library() -> str:
    """Return "gevent" or "eventlet" if it has patched this process, otherwise ""."""
    gevent, eventlet = sys.modules.get("gevent.monkey"), sys.modules.get("eventlet.patcher")
    if gevent is not None and gevent.is_anything_patched():
        return "gevent"
    return "eventlet" if eventlet is not None and eventlet.already_patched else ""


def _get_unpatched(module: str, name: str) -> Any:
    if patching_library() == "gevent":
        return import_module("gevent.monkey").get_original(module, name)
    return getattr(import_module("eventlet.patcher").original(module), name)


def start_native_thread(function: Callable[[], object]) -> None:
    """Call a function in a thread of the operating system."""
    _get_unpatched("_thread", "start_new_thread")(function, ())


class GreenQueue[T]:
    """Like `SimpleQueue`, but a native thread may `put`, and a blocked `get` yields to other greenlets."""

    def __init__(self) -> None:
        self._items: deque[T] = deque()
        self._wakers: list[Callable[[], object]] = []
        self._wait = self._wait_in_gevent if patching_library() == "gevent" else self._wait_in_eventlet

    def put(self, item: T) -> None:
        """Add an item. Any thread may call this."""
        self._items.append(item)
        for wake in self._wakers.copy():
            wake()

    def empty(self) -> bool:
        """Return whether there is no item."""
        return not self._items

    def get(self, *, timeout: float) -> T:
        """Remove and return the first item, or raise `Empty` after the timeout."""
        ends_s = time.monotonic() + timeout
        while True:
            try:
                return self._items.popleft()
            except IndexError:
                left_s = ends_s - time.monotonic()
            if left_s <= 0:
                raise Empty
            self._wait(left_s)

    def _wait_in_gevent(self, timeout_s: float) -> None:
        gevent = sys.modules["gevent"]
        event, hub_loop = import_module("gevent.event").Event(), gevent.get_hub().loop
        wake = partial(hub_loop.run_callback_threadsafe, event.set)
        self._wakers.append(wake)
        try:
            if not self._items:
                event.wait(timeout_s)
        finally:
            self._wakers.remove(wake)

    def _wait_in_eventlet(self, timeout_s: float) -> None:
        """Poll for an item. Waking eventlet's hub from another thread would need a file descriptor per waiter."""
        ends_s, pauses = time.monotonic() + timeout_s, 0
        while not self._items and time.monotonic() < ends_s:
            sys.modules["eventlet"].sleep(backoff_s(pauses, _POLL_S))
            pauses += 1
            while _deferred_records:
                log.handle(_deferred_records.popleft())


_deferred_records: deque[logging.LogRecord] = deque(maxlen=_RECORDS_MAX)


def _defer_log_record(record: logging.LogRecord) -> bool:
    """Defer the native thread's log records to a greenlet, because eventlet's locks work in only one thread."""
    if patching_library() == "eventlet" and isinstance(asyncio._get_running_loop(), NativeLoop):
        _deferred_records.append(record)
        return False
    return True


log.addFilter(_defer_log_record)


class _NativeSelector(selectors.SelectSelector):
    """A selector that blocks its thread in the unpatched `poll`."""

    def __init__(self) -> None:
        super().__init__()
        self._new_poll = _get_unpatched("select", "poll")

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        """Return the files that are ready."""
        keys, poll = self.get_map(), self._new_poll()
        for key in keys.values():
            reads, writes = key.events & selectors.EVENT_READ, key.events & selectors.EVENT_WRITE
            poll.register(key.fd, (_POLLIN if reads else 0) | (_POLLOUT if writes else 0))
        ready = []
        for file, flags in poll.poll(None if timeout is None else max(0.0, timeout) * 1000):
            # An error counts as both events.
            events = selectors.EVENT_READ * bool(flags & ~_POLLOUT) | selectors.EVENT_WRITE * bool(flags & ~_POLLIN)
            ready.append((keys[file], events & keys[file].events))
        return ready


class NativeLoop(asyncio.SelectorEventLoop):
    """An event loop that uses no patched selector, socket or thread. The C module `_socket` is never patched."""

    def __init__(self) -> None:
        super().__init__(_NativeSelector())

    def _make_self_pipe(self) -> None:
        loop: Any = self  # asyncio has no public way to choose the sockets that wake a loop
        loop._ssock, loop._csock = _socket.socketpair()
        loop._ssock.setblocking(False)
        loop._csock.setblocking(False)
        loop._internal_fds += 1
        loop._add_reader(loop._ssock.fileno(), loop._read_from_self)

    async def create_connection(  # type: ignore[override]  # only the form that `http2.py` uses
        self, factory: Any, host: str, port: int, **options: Any
    ) -> Any:
        """Connect to the first address of a host that accepts the connection."""
        failure = OSError(f"{host} does not resolve to any address")
        for family, kind, protocol, _, address in await self._resolve(host, port):
            socket: Any = _socket.socket(family, kind, protocol)
            try:
                socket.setblocking(False)
                await self.sock_connect(socket, address)
            except OSError as error:
                socket.close()
                failure = error
            except asyncio.CancelledError:
                socket.close()
                raise
            else:
                return await super().create_connection(factory, sock=socket, **options)
        raise failure

    async def _resolve(self, host: str, port: int) -> Any:
        found = self.create_future()

        def finish(set_outcome: Callable[[Any], None], outcome: object) -> None:
            if not found.done():
                set_outcome(outcome)

        def resolve() -> None:
            outcome: tuple[Callable[[Any], None], object]
            try:
                outcome = found.set_result, _socket.getaddrinfo(host.encode(), port, 0, _socket.SOCK_STREAM)
            except OSError as error:
                outcome = found.set_exception, error
            with suppress(RuntimeError):  # the loop was closed meanwhile
                self.call_soon_threadsafe(finish, *outcome)

        start_native_thread(resolve)
        return await found
