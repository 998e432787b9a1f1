"""An event loop in its own thread, which runs coroutines for blocking callers in threads and greenlets."""

import asyncio
import queue
import threading
from collections import deque
from collections.abc import Callable, Coroutine
from contextlib import suppress
from contextvars import ContextVar
from functools import partial
from typing import Any, Final, Protocol

from sybline.client import forks, green
from sybline.client.errors import ClosedError

_STOP_S: Final = 10.0
WAKE_S: Final = 1.0  # a Ctrl-C that comes just before Python begins to wait has no effect until the wait ends
# `run` calls this before each of its waits. It returns the seconds until its next call, or raises to cancel the work.
supervisor: Final[ContextVar[Callable[[], float] | None]] = ContextVar("supervisor", default=None)


class ThreadQueue[T](Protocol):
    """A thread-safe queue that passes results from the event loop's thread to blocking callers."""

    def put(self, item: T, /) -> None: ...
    def get(self, *, timeout: float) -> T: ...
    def empty(self) -> bool: ...


def new_thread_queue() -> ThreadQueue[Any]:
    """Return a thread-safe queue. Under gevent or eventlet, its `get` yields to other greenlets."""
    return green.GreenQueue() if green.patching_library() else queue.SimpleQueue()


class _CrossThreadTask[T]:
    """A coroutine that the loop's thread creates and runs for another thread."""

    def __init__(
        self, function: Callable[[], Coroutine[Any, Any, T]], on_done: "Callable[[asyncio.Task[T]], object]"
    ) -> None:
        self._function = function
        self._on_done = on_done  # called at the end, in the loop's thread
        self._task: asyncio.Task[T] | None = None

    def begin(self) -> None:
        """Create the coroutine and start it as a task. Call this in the loop's thread."""
        self._task = asyncio.create_task(self._run())
        self._task.add_done_callback(self._end)

    async def _run(self) -> T:
        return await self._function()  # inside the task, so that a TypeError for wrong arguments reaches the caller

    def _end(self, task: "asyncio.Task[T]") -> None:
        if not task.cancelled():
            task.exception()  # otherwise asyncio complains if an interrupted thread does not fetch it
        self._on_done(task)

    def cancel(self) -> None:
        """Cancel the coroutine, if it began."""
        if self._task is not None:
            self._task.cancel()

    @property
    def has_ended(self) -> bool:
        """Return whether there is a result or an error."""
        return self._task is not None and self._task.done()


class LoopThread:
    """An event loop in a thread, which runs coroutines for other threads."""

    def __init__(self, new_loop: Callable[[], asyncio.AbstractEventLoop] = asyncio.new_event_loop) -> None:
        self._process = forks.detect_fork()
        self._calls: deque[Callable[[], object]] = deque()
        self._is_woken = self._is_stopping = False
        self._ended: ThreadQueue[None] = new_thread_queue()
        self._thread: threading.Thread | None = None
        self._loop: asyncio.AbstractEventLoop
        if green.patching_library():
            self._loop = green.NativeLoop()
            green.start_native_thread(self._run_loop)
        else:
            self._loop = new_loop()
            self._thread = threading.Thread(target=self._run_loop, name="sybline", daemon=True)
            self._thread.start()

    def _run_loop(self) -> None:
        try:
            self._loop.run_forever()
            self._loop.run_until_complete(_cancel_other_tasks())
        finally:
            self._loop.close()
            self._ended.put(None)

    def run[**P, T](self, function: Callable[P, Coroutine[Any, Any, T]], *values: P.args, **options: P.kwargs) -> T:
        """Run a coroutine, and return its result. An interrupt, such as Ctrl-C, cancels it.

        The coroutine is created in the loop's thread, and its result comes back through a queue. A KeyboardInterrupt at
        any point in the calling thread thus cannot leave a coroutine unawaited, or leave a lock held that the loop
        needs.
        """
        self.raise_if_closed()
        if asyncio._get_running_loop() is self._loop:  # from a log handler or a finalizer; it would wait for itself
            raise RuntimeError(
                "a blocking call cannot be made in the client's own event loop thread: it would deadlock"
            )
        ended: ThreadQueue[asyncio.Task[T]] = new_thread_queue()
        work = _CrossThreadTask(partial(function, *values, **options), ended.put)
        supervise = supervisor.get()
        try:
            self._schedule(self._begin, work)
            while True:
                with suppress(queue.Empty):
                    task = ended.get(timeout=WAKE_S if supervise is None else supervise())
                    if task.cancelled():  # by `stop`, which another thread called
                        raise ClosedError(outcome_unknown=True)
                    return task.result()
                self.raise_if_closed()
        finally:
            if not work.has_ended:
                with suppress(ClosedError):
                    self._schedule(work.cancel)

    def start(
        self, function: Callable[[], Coroutine[Any, Any, None]], on_done: "Callable[[asyncio.Task[None]], object]"
    ) -> None:
        """Start a coroutine. `on_done` is called in the loop's thread when it ends."""
        self.raise_if_closed()
        self._schedule(self._begin, _CrossThreadTask(function, on_done))

    def _begin(self, work: "_CrossThreadTask[Any]") -> None:
        self._run_pending()  # Earlier `call`s go first, even if an interrupt kept them from waking the loop.
        work.begin()

    def call(self, function: Callable[[], object]) -> None:
        """Schedule a function in the loop's thread. Pending calls share one wakeup, as thread switches are slow."""
        self.raise_if_closed()
        self._calls.append(function)
        if not self._is_woken:
            self._is_woken = True
            self._schedule(self._run_pending)

    def _run_pending(self) -> None:
        self._is_woken = False  # Reset first, so that any later call wakes the loop again.
        while self._calls:
            self._calls.popleft()()

    def _schedule(self, function: Callable[..., object], *values: object) -> None:
        try:
            self._loop.call_soon_threadsafe(function, *values)
        except RuntimeError:  # another thread has stopped the loop
            raise ClosedError from None

    @property
    def is_inherited(self) -> bool:
        """Whether this object was inherited from the parent process."""
        return self._process != forks.detect_fork()

    @property
    def has_stopped(self) -> bool:
        """Return whether the loop has ended."""
        return self._loop.is_closed()

    def stop_soon(self) -> None:
        """Cancel the running work and end the thread, without waiting."""
        with suppress(ClosedError):
            self._schedule(self._stop_once)

    def _stop_once(self) -> None:
        if not self._is_stopping:  # a second `stop` would cut off `_cancel_other_tasks`
            self._is_stopping = True
            self._loop.stop()

    def stop(self) -> None:
        """Stop the event loop and join its thread."""
        self.stop_soon()
        self.join()

    def join(self) -> None:
        """Wait until the thread has ended."""
        if self._thread is not None:
            self._thread.join(2 * _STOP_S)
        elif not self.has_stopped:
            with suppress(queue.Empty):
                self._ended.put(self._ended.get(timeout=2 * _STOP_S))  # put back for other callers

    def raise_if_closed(self) -> None:
        """Raise ClosedError if the loop has stopped or belongs to the parent process."""
        if self.is_inherited:
            raise ClosedError("this object belongs to the parent process: create a new one after the fork")
        if self.has_stopped:
            raise ClosedError


async def _cancel_other_tasks() -> None:
    others = asyncio.all_tasks() - {asyncio.current_task()}
    for task in others:
        task.cancel()
    if others:
        await asyncio.wait(others, timeout=_STOP_S)
