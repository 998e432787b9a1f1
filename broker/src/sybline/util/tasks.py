"""Small aids for asyncio tasks: an interruptible pause, and tasks whose failure no caller awaits."""

import asyncio
from typing import Any

# The time between two checks of files in a task that goes on for ever.


class Pause:
    """A pause that can be cut short."""

    def __init__(self) -> None:
        """Begin without a request for a check."""
        self._asked = asyncio.Event()

    def end(self) -> None:
        """Let the next check come now; during a check, another one follows it."""
        self._asked.set()

    async def wait(self, most_s: float) -> None:
        """Return after `most_s`, or as soon as a check is asked for."""
        try:
            async with asyncio.timeout(most_s):  # `wait_for` of Python 3.11 may swallow a cancellation
                await self._asked.wait()
        except TimeoutError:
            return
        self._asked.clear()


# Tasks of a stream that may fail after the stream has ended for another reason.


def note_outcome(task: "asyncio.Future[Any]") -> None:
    """Take note of an error, because asyncio logs each one that nothing has asked for. Use as a done callback."""
    if not task.cancelled():
        task.exception()
