"""An event loop whose time jumps to the next timer, with sockets that exist only in memory."""

import asyncio
import selectors
from collections.abc import Callable
from typing import Any

from tests.support.manual_clock import ManualClock


class MemorySocket(asyncio.Transport):
    """Both an accepted socket and its transport. The client's side is `send`, `received` and `set_unread`."""

    protocol: asyncio.Protocol

    def __init__(self) -> None:
        super().__init__({"peername": ("127.0.0.1", 1)})
        self.received = bytearray()
        self.is_unread = self.is_lost = False
        self._is_closing = self._is_paused = self._is_full = False
        self._unsent = bytearray()

    def send(self, data: bytes) -> None:
        self._unsent += data
        if self._unsent and not (self._is_paused or self._is_closing):
            data, self._unsent = bytes(self._unsent), bytearray()
            self.protocol.data_received(data)

    def set_unread(self, is_unread: bool) -> None:
        """While the client does not read, the first write fills the buffer."""
        self.is_unread = is_unread
        if self._is_full and not (is_unread or self.is_lost):
            self._is_full = False
            self.protocol.resume_writing()
            if self._is_closing:
                self.abort()

    def setsockopt(self, *_: int) -> None:
        pass

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        pass

    def write(self, data: Any) -> None:
        self.received += data
        if self.is_unread and not self._is_full:
            self._is_full = True
            self.protocol.pause_writing()

    def pause_reading(self) -> None:
        self._is_paused = True

    def resume_reading(self) -> None:
        self._is_paused = False
        asyncio.get_running_loop().call_soon(self.send, b"")

    def is_closing(self) -> bool:
        return self._is_closing

    def close(self) -> None:
        self._is_closing = True
        if not self._is_full:
            self.abort()

    def abort(self) -> None:
        if not self.is_lost:
            self._is_closing = self.is_lost = True
            asyncio.get_running_loop().call_soon(self.protocol.connection_lost, None)


class _JumpingSelector(selectors.SelectSelector):
    def __init__(self) -> None:
        super().__init__()
        self.clock = ManualClock()

    def select(self, timeout: float | None = None) -> list[Any]:
        assert timeout is not None, "nothing is left that could end the wait"
        self.clock.now_s += timeout
        return []


class VirtualLoop(asyncio.SelectorEventLoop):
    """It never reads a real socket."""

    def __init__(self) -> None:
        self._jumping = _JumpingSelector()
        super().__init__(self._jumping)

    def follow(self, clock: ManualClock) -> None:
        """Use and advance this clock from now on."""
        self._jumping.clock = clock

    def time(self) -> float:
        return self._jumping.clock.now_s

    async def connect_accepted_socket(self, protocol_factory: Callable[[], Any], sock: Any, **_: Any) -> Any:
        sock.protocol = protocol_factory()
        sock.protocol.connection_made(sock)
        return sock, sock.protocol
