"""Fail-stop handling: an unexpected error ends the member's process (C-8).

asyncio logs an error from a callback, even a FailStop, and carries on. So every replication callback runs inside a
`ExitOnError`, which exits instead. `supervise` does the same for a background task that must run until it is
cancelled: the process exits if the task raises or returns.
"""

import asyncio
import os
import threading
from collections.abc import Callable, Coroutine
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import Any

import structlog

from sybline.errors import DISK_ADVICE, FailStop

log = structlog.get_logger(__name__)

EXIT_CODE = 70  # EX_SOFTWARE shows a supervisor that the exit was deliberate.
LAST_WORDS_S = 2.0
Die = Callable[[str], None]
_NOT_OURS = (KeyboardInterrupt, SystemExit, asyncio.CancelledError)


def end_process(reason: str) -> None:
    """Log the reason and exit the process immediately, without cleanup handlers or flushing buffers."""
    # Log in a thread, because a write to a console without a reader may block forever.
    logger = threading.Thread(target=log.critical, args=("member_stops",), kwargs={"reason": reason}, daemon=True)
    try:
        logger.start()
        logger.join(LAST_WORDS_S)
    finally:
        os._exit(EXIT_CODE)


class ExitOnError:
    """A context manager that calls `die` to exit the process if its block raises.

    In tests `die` may return; `is_broken` then shows that a failure occurred.
    """

    def __init__(self, die: Die, *, describe: Callable[[], str] = str) -> None:
        """`describe` returns what the member was doing, for the log, or "" if there is nothing to add."""
        self._die = die
        self._describe = describe
        self.is_broken = False

    def __enter__(self) -> None:
        return None

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> bool:
        if error is None or isinstance(error, _NOT_OURS):
            return False
        self.fail(error)
        return True

    def fail(self, error: BaseException) -> None:
        """Call `die` with a description of the error. Calls after the first are ignored."""
        if self.is_broken:
            return
        self.is_broken = True
        reason = type(error).__name__
        try:
            reason = _format_error_line(error)
            context = self._describe()
            reason += f" ({context})" if context else ""
        finally:  # Exit even if there is no memory to build the text.
            self._die(reason)

    def spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Start a background task. An exception in it exits the process."""
        task = asyncio.get_running_loop().create_task(work)
        task.add_done_callback(self._on_task_done)
        return task

    def _on_task_done(self, task: asyncio.Task[None]) -> None:
        error = None if task.cancelled() else task.exception()
        if error is not None:
            self.fail(error)

    def install_exception_handler(self, loop: asyncio.AbstractEventLoop) -> None:
        """Exit the process if any event loop callback raises FailStop. Other errors go to the previous handler."""
        before = loop.get_exception_handler()

        def handle(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
            error = context.get("exception")
            if isinstance(error, FailStop):
                self.fail(error)
            elif before is not None:
                before(loop, context)
            else:
                loop.default_exception_handler(context)

        loop.set_exception_handler(handle)


def _format_error_line(error: BaseException) -> str:
    """Return the error, the line of code that raised it, and advice if the disk failed, without a line break."""
    where = ""
    trace = error.__traceback__
    while trace is not None:
        code = trace.tb_frame.f_code
        where = f"{Path(code.co_filename).name}:{trace.tb_lineno} in {code.co_name}"
        trace = trace.tb_next
    text = str(error) if isinstance(error, FailStop) else f"{type(error).__name__}: {error}"
    is_disk = isinstance(error, OSError) or isinstance(error.__cause__, OSError)
    advice = f". {DISK_ADVICE}" if is_disk else ""
    return " ".join(f"{text} at {where}{advice}".split())


def supervise(coroutine: Coroutine[Any, Any, None], *, name: str, die: Die) -> asyncio.Task[None]:
    """Start a task that must run until cancelled. If it returns or raises instead, call `die` with the reason."""
    task = asyncio.create_task(coroutine, name=name)
    task.add_done_callback(partial(_on_supervised_task_done, die))
    return task


def _on_supervised_task_done(die: Die, task: asyncio.Task[None]) -> None:
    if task.cancelled():
        return
    name, error = task.get_name(), task.exception()
    if isinstance(error, FailStop):
        die(f"{name}: {error}")
    elif error is not None:
        log.error("task_failed", task=name, exc_info=error)
        text = " ".join(f"{type(error).__name__}: {error}".split())
        die(f"{name} failed: {text}")
    elif not task.cancelling():  # a cancelled task may return normally
        die(f"{name} ended")
