"""Lets a long computation share the event loop."""

import asyncio
import time
from collections.abc import AsyncIterator, Iterable
from typing import Final

_SLICE_S: Final = 0.005


class Pacer:
    """Yields to the event loop after each time slice. All loops of one computation share an instance."""

    def __init__(self) -> None:
        self._until_s = time.monotonic() + _SLICE_S

    async def each[T](self, items: Iterable[T]) -> AsyncIterator[T]:
        """Yield the items, and let other tasks run in between."""
        for item in items:
            yield item
            if time.monotonic() >= self._until_s:
                await asyncio.sleep(0)
                self._until_s = time.monotonic() + _SLICE_S
