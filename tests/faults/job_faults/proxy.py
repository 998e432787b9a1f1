"""Proxies that restart, and one that breaks connections before or within a chosen frame."""

import asyncio
import contextlib
import random
from collections.abc import Iterator
from typing import Any

from tests.support.balancer import Balancer

_HEAD_BYTES = 7  # A frame's type, channel and size.
_FRAMES_MAX = 40
_CHUNK_BYTES = 65_536


class Breaker:
    """Chooses a frame among those of all connections, in both directions."""

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self._frames_left = 0
        self.breaks = 0

    def arm(self) -> None:
        """Have one of the next frames break its connection."""
        self._frames_left = self._rng.randint(1, _FRAMES_MAX)

    def cut(self, frame: bytes) -> bytes:
        """Return the part of a frame that arrives."""
        self._frames_left -= 1
        if self._frames_left:
            return frame
        self.breaks += 1
        return frame[: self._rng.choice((0, self._rng.randrange(len(frame))))]


class RestartingProxy(Balancer):
    @contextlib.contextmanager
    def restarting(self) -> Iterator[None]:
        """Reset all connections, and end each new one at once for the time of a block."""
        is_ready, self._is_ready = self._is_ready, lambda _: False
        for each in list(self._sockets):
            each.abort()
        try:
            yield
        finally:
            self._is_ready = is_ready


class BreakingProxy(RestartingProxy):
    def __init__(self, breaker: Breaker, addresses: list[str], *, is_amqp: bool, **options: Any) -> None:
        super().__init__(addresses, **options)
        self._breaker, self._is_amqp = breaker, is_amqp

    async def _read_frame(self, reader: asyncio.StreamReader) -> bytes:
        """Over gRPC, whatever has arrived stands for a frame."""
        if not self._is_amqp:
            return await reader.read(_CHUNK_BYTES) or await reader.readexactly(1)  # The latter raises at the end.
        head = await reader.readexactly(_HEAD_BYTES)
        return head + await reader.readexactly(1 if head[:4] == b"AMQP" else int.from_bytes(head[3:]) + 1)

    async def _pass_on(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError, asyncio.IncompleteReadError):
            while True:
                frame = await self._read_frame(reader)
                writer.write(passed := self._breaker.cut(frame))
                await writer.drain()
                if passed != frame:
                    return
