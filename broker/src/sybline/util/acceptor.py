"""The TCP accept loop of peer and client ports. It passes each connection to a callback, and survives errors.

It accepts in a reader callback, not in a coroutine, because a coroutine that is cancelled at the wrong moment would
lose the socket that it has just accepted.
"""

import asyncio
import socket
from collections.abc import Callable
from typing import Final

from sybline.util.turn_budget import ConnectionWorkQueue

LISTEN_BACKLOG: Final = 64
CLIENT_BACKLOG: Final = 8_192  # The clients of a failed member arrive together. The kernel may allow fewer.
ACCEPTS_PER_TURN_MAX = 16  # The most connections accepted per event loop turn.
RETRY_S = 0.2  # The pause after an error, such as too many open files.
NO_ROOM_RETRY_S: Final = 0.01
EVERY_ADDRESS: Final = ("", "0.0.0.0", "::")  # noqa: S104 - the values that settings may have


def listen(host: str, port: int, *, purpose: str, backlog: int = LISTEN_BACKLOG) -> socket.socket:
    """Return a socket that listens on an address. Blocks while a host name is resolved.

    If `host` stands for every address of the machine, the socket listens on IPv4 and IPv6, as gRPC does.

    Raises:
        OSError: the address cannot be resolved or bound. The error message names the `purpose` of the socket.
    """
    try:
        if host in EVERY_ADDRESS and socket.has_dualstack_ipv6():
            listener = socket.create_server(("", port), family=socket.AF_INET6, dualstack_ipv6=True, backlog=backlog)
        else:
            family, *_, address = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)[0]
            listener = socket.create_server(address[:2], family=family, backlog=backlog)
    except OSError as error:
        text = f"cannot listen for {purpose} on {host} port {port}: {error.strerror}"
        raise OSError(error.errno, text) from error
    # Connections inherit this. Otherwise the second part of a response waits up to 40 ms for the first ACK.
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    listener.setblocking(False)
    return listener


class Acceptor:
    """Accepts connections until it is closed."""

    def __init__(
        self,
        listener: socket.socket,
        *,
        accepted: Callable[[socket.socket], None],
        failed: Callable[[OSError], None],
        has_room: Callable[[], bool] = lambda: True,
        lane: ConnectionWorkQueue | None = None,
    ) -> None:
        """Start accepting. `accepted` receives each connection and must close it.

        `failed` is called with each error, after which accepting continues. While `has_room` returns False, new
        connections wait in the kernel's listen backlog. `lane`, if given, limits the time spent accepting per event
        loop iteration (see `turn_budget`).
        """
        self._listener = listener
        self._accepted = accepted
        self._failed = failed
        self._has_room = has_room
        self._lane = lane
        self._loop = asyncio.get_running_loop()
        self._retry: asyncio.TimerHandle | None = None
        self._resume_accepting()

    @property
    def port(self) -> int:
        """Return the port it listens on."""
        return int(self._listener.getsockname()[1])

    def close(self) -> None:
        """Stop accepting. This is idempotent."""
        if self._listener.fileno() < 0:
            return
        if self._retry is not None:
            self._retry.cancel()
        self._loop.remove_reader(self._listener)
        self._listener.close()

    def _resume_accepting(self) -> None:
        self._retry = None
        self._loop.add_reader(self._listener, self._on_readable)

    def _on_readable(self) -> None:
        if self._lane is None:
            self._accept()
        else:
            self._loop.remove_reader(self._listener)
            self._lane.run(self._resume_and_accept)

    def _resume_and_accept(self) -> None:
        if self._listener.fileno() >= 0:
            self._resume_accepting()
            self._accept()

    def _pause(self, delay_s: float) -> None:
        self._loop.remove_reader(self._listener)
        self._retry = self._loop.call_later(delay_s, self._resume_accepting)

    def _accept(self) -> None:
        for _ in range(ACCEPTS_PER_TURN_MAX):
            if not self._has_room():
                self._pause(NO_ROOM_RETRY_S)
                return
            try:
                connection, _ = self._listener.accept()
            except BlockingIOError, InterruptedError:
                return
            except OSError as error:
                self._failed(error)
                self._pause(RETRY_S)
                return
            connection.setblocking(False)
            self._accepted(connection)
