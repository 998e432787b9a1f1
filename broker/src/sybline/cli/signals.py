"""Graceful shutdown of client commands: a signal cancels the work, which can still log out before the process exits.

Otherwise the session would stay open, and its messages would wait for their leases to expire and count a failed
attempt.
"""

import asyncio
import contextlib
import signal
import threading
from collections.abc import Callable, Coroutine, Iterator
from typing import Any, Final

# Ctrl-C, `kill`, a closed terminal.
SIGNALS: Final = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


class StoppedBySignal(Exception):
    """A signal ended the command, and the command has cleaned up."""

    def __init__(self, number: signal.Signals) -> None:
        super().__init__(number.name)
        self.status = 128 + number  # as a shell reports a program that the signal killed


def run_until_stopped[T](work: Coroutine[Any, Any, T], *, end_early: Callable[[], bool | None] = lambda: False) -> T:
    """Run a coroutine in a new event loop and return its result.

    `end_early` is called when a signal arrives. If it returns true, the work is left to finish, and is not cancelled.

    Raises:
        StoppedBySignal: a signal cancelled the work.
    """
    return asyncio.run(_run(work, end_early))


async def _run[T](work: Coroutine[Any, Any, T], end_early: Callable[[], bool | None]) -> T:
    received: list[signal.Signals] = []
    task = asyncio.ensure_future(work)

    def stop(number: signal.Signals) -> None:
        if not end_early():
            received.append(number)
            task.cancel()  # never cuts off a clean-up, see `run_shielded`

    loop = asyncio.get_running_loop()
    for number in _signals_to_handle():
        loop.add_signal_handler(number, stop, number)
    try:
        return await task
    except asyncio.CancelledError:
        if not received:
            raise
        raise StoppedBySignal(received[0]) from None


@contextlib.contextmanager
def on_interrupt(callback: Callable[[], None]) -> Iterator[None]:
    """Within the block, call `callback` on Ctrl-C before raising KeyboardInterrupt, to wake blocked threads."""

    def interrupt(*_: object) -> None:
        callback()
        raise KeyboardInterrupt

    with contextlib.ExitStack() as stack:
        if signal.SIGINT in _signals_to_handle():
            stack.callback(signal.signal, signal.SIGINT, signal.signal(signal.SIGINT, interrupt))
        yield


def _signals_to_handle() -> Iterator[signal.Signals]:
    """Yield the termination signals to handle. Ignored ones, such as SIGHUP under `nohup`, are skipped."""
    if threading.current_thread() is threading.main_thread():  # Python lets no other thread set handlers
        yield from (number for number in SIGNALS if signal.getsignal(number) is not signal.SIG_IGN)


async def run_shielded[T](work: Coroutine[Any, Any, T]) -> T:
    """Shield a coroutine from cancellation, and let the cancellation take effect after it has finished.

    The coroutine needs its own timeout, because the caller cannot cancel it.
    """
    task = asyncio.ensure_future(work)
    is_cancelled = False
    while not task.done():
        try:
            await asyncio.wait({task})
        except asyncio.CancelledError:
            is_cancelled = True
    if is_cancelled and task.exception() is None:
        raise asyncio.CancelledError
    return task.result()
