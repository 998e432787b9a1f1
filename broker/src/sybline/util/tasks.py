"""Helpers for asyncio tasks: an interruptible pause, and a callback for tasks that nobody awaits."""

import asyncio
from typing import Any


class Pause:
    """An interruptible pause between two checks of a polling task."""

    def __init__(self) -> None:
        """Begin without a request for a check."""
        self._asked = asyncio.Event()

    def end(self) -> None:
        """End the pause now. If a check is running, another one follows it."""
        self._asked.set()

    async def wait(self, most_s: float) -> None:
        """Return after `most_s`, or as soon as a check is asked for."""
        try:
            async with asyncio.timeout(most_s):  # `wait_for` of Python 3.11 may swallow a cancellation
                await self._asked.wait()
        except TimeoutError:
            return
        self._asked.clear()


def note_outcome(task: "asyncio.Future[Any]") -> None:
    """Retrieve a task's exception so that asyncio does not log it.

    Use it as the done callback of a task that may fail after its stream has ended for another reason.
    """
    if not task.cancelled():
        task.exception()
