"""Helpers for asyncio tasks: an interruptible pause, a wakeup, and a callback for tasks that nobody awaits."""

import asyncio
from contextlib import suppress
from typing import Any


class Pause:
    """An interruptible pause between two checks of a polling task."""

    def __init__(self) -> None:
        """Start with no check requested."""
        self._asked = asyncio.Event()

    def end(self) -> None:
        """Interrupt the current `wait`, or make the next one return immediately."""
        self._asked.set()

    async def wait(self, most_s: float) -> None:
        """Sleep for `most_s` seconds, or until `end` is called."""
        try:
            async with asyncio.timeout(most_s):
                await self._asked.wait()
        except TimeoutError:
            return
        self._asked.clear()


class Wakeup:
    """A wakeup signal for a single waiting task.

    It is cheaper than an asyncio.Event, but a `wake` without a waiter is lost, so check the condition before waiting.
    """

    __slots__ = ("_loop", "_waiter")

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._waiter: asyncio.Future[None] | None = None

    def wait(self) -> "asyncio.Future[None]":
        """Return a future that the next `wake` resolves."""
        self._waiter = waiter = self._loop.create_future()
        return waiter

    @property
    def is_waiting(self) -> bool:
        """Return whether the task waits, and has not been woken."""
        return self._waiter is not None and not self._waiter.cancelled()

    def wake(self) -> None:
        """Wake the task, if it waits."""
        waiter = self._waiter
        if waiter is not None:
            self._waiter = None
            if not waiter.cancelled():
                waiter.set_result(None)


def retrieve_exception(task: "asyncio.Future[Any]") -> None:
    """Retrieve a task's exception so that asyncio does not log it.

    Use it as the done callback of a task that nobody awaits. It also retrieves a cancelled task's CancelledError, whose
    traceback could otherwise keep the task and its frames alive in a reference cycle.
    """
    with suppress(asyncio.CancelledError):
        task.exception()


def ignore(*_: object) -> None:
    """Do nothing. It replaces the callback of a closed object, to break the reference cycle with its owner."""
