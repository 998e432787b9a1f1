"""An event loop in a separate thread. Tests that are not coroutines run coroutines in it."""

import asyncio
import threading
from collections.abc import Coroutine
from typing import Any


class LoopThread:
    """From `start` until `stop`; no step may take longer than `step_s`."""

    def __init__(self, name: str, *, step_s: float) -> None:
        self._step_s = step_s
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name=name, daemon=True)

    def start(self) -> None:
        """Start the thread."""
        self._thread.start()

    def run[T](self, step: Coroutine[Any, Any, T]) -> T:
        """Return what a coroutine returns.

        Raises:
            TimeoutError: not in time. Errors of the coroutine are raised, too.
        """
        return asyncio.run_coroutine_threadsafe(step, self._loop).result(self._step_s)

    def stop(self) -> None:
        """End the loop. Coroutines that still run in it do not go on."""
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join(self._step_s)
        self._loop.close()
