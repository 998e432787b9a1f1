"""Moves a worker's waits for the broker out of its loop, which would start and ack no task meanwhile."""

import logging
import threading
from collections.abc import Callable
from time import monotonic
from typing import Any, Final

from celery.concurrency import solo

_CALLS_MAX: Final = 100  # The loop itself waits for any further one.
_CONNECTIONS_MAX: Final = 2  # Tasks and results need the others of the pool.
_STOP_S: Final = 2.0
log = logging.getLogger(__name__)


class BackgroundCalls:
    """The calls of one `JobConsumer`. Each has a thread of its own, so a worker without such calls has none."""

    def __init__(self, consumer: Any) -> None:
        self._consumer = consumer
        self._connections = threading.Semaphore(_CONNECTIONS_MAX)
        self._continuations: dict[threading.Thread, Callable[[], object]] = {}
        self._has_loop = False

    def start(self) -> None:
        """Begin with a connection. The loop of `solo` runs tasks, so a continuation could wait for a long one."""
        pool = self._consumer.pool
        self._has_loop = pool.is_green or not (self._consumer.hub is None or isinstance(pool, solo.TaskPool))

    def run(self, call: Callable[[], object], then: Callable[[], object]) -> None:
        """Make a call that waits, and continue with `then` in the loop, or with a green pool in the call's greenlet."""
        if self._has_loop and len(self._continuations) < _CALLS_MAX:
            thread = threading.Thread(target=lambda: self._call(call, thread), name="sybline call", daemon=True)
            self._continuations[thread] = then
            thread.start()
        else:
            call()
            then()

    def stop(self) -> None:
        """Run all continuations before the loop ends, after a short wait for their calls."""
        self._has_loop, ends_s = False, monotonic() + _STOP_S
        for thread in list(self._continuations):
            if thread.is_alive():
                thread.join(max(0, ends_s - monotonic()))
            self._continue(thread)

    def _call(self, call: Callable[[], object], thread: threading.Thread) -> None:
        try:
            with self._connections:
                if thread in self._continuations:
                    call()
        finally:
            if self._consumer.hub is None:
                self._continue(thread)
            else:
                self._consumer.hub.call_soon(self._continue, thread)
                self._consumer.acks.wake_loop()

    def _continue(self, thread: threading.Thread) -> None:
        try:
            if then := self._continuations.pop(thread, None):
                then()
        except Exception:  # As in a pool's callback, the error of a backend or a hook must not stop the worker.
            log.exception("The worker could not continue after a call to the broker")
