"""Binds an object to the event loop and process that first use it, because gRPC calls would hang in any other."""

import asyncio
from abc import ABC, abstractmethod
from threading import get_ident

from sybline.client import forks


class LoopBound(ABC):
    """The mixin that binds a `Connection` to one event loop and one process."""

    _loop: asyncio.AbstractEventLoop | None = None
    _thread = 0  # The loop's thread.
    _process = 0  # That thread's process.

    @abstractmethod
    def _on_first_use(self) -> None: ...

    def loop(self) -> asyncio.AbstractEventLoop:
        """Return the running event loop, binding to it on first use. Raise RuntimeError in any other loop."""
        loop = self._loop
        if loop is not None and self._thread == get_ident() and self._process == forks.process and loop.is_running():
            return loop  # A thread runs one loop at a time, and looking it up takes a system call before Python 3.12.
        loop = asyncio.get_running_loop()
        if self._loop is None:
            self._loop, self._thread, self._process = loop, get_ident(), forks.detect_fork()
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
