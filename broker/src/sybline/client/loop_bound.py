"""Binds an object to the event loop and process that first use it, because gRPC calls would hang in any other."""

import asyncio
from abc import ABC, abstractmethod

from sybline.client import forks


class LoopBound(ABC):
    """The mixin that binds a `Connection` to one event loop and one process."""

    _loop: asyncio.AbstractEventLoop | None = None
    _process = 0  # The loop's process.

    @abstractmethod
    def _on_first_use(self) -> None: ...

    def loop(self) -> asyncio.AbstractEventLoop:
        """Return the running event loop, binding to it on first use. Raise RuntimeError in any other loop."""
        loop = asyncio.get_running_loop()
        if loop is self._loop and self._process == forks.process:
            return loop  # The full check below takes a system call.
        if self._loop is None:
            self._loop, self._process = loop, forks.detect_fork()
            self._on_first_use()
        self.check_process()
        if self._loop is not loop:
            raise RuntimeError("this broker belongs to another event loop: connect separately in each loop")
        return loop

    @property
    def bound_loop(self) -> asyncio.AbstractEventLoop | None:
        """The event loop that has used this object, or None. Thread-safe."""
        return self._loop

    @property
    def is_inherited(self) -> bool:
        """Whether this object was inherited from a parent process that had used it."""
        return self._process not in (0, forks.detect_fork())

    def check_process(self) -> None:
        """Raise RuntimeError if this object was inherited from a parent process."""
        if self.is_inherited:
            raise RuntimeError(
                "this broker belongs to another event loop, in the parent process: connect again after the fork"
            )
