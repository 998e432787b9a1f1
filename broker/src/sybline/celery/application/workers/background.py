"""Moves a worker's waits for its result backend or its broker out of its loop, which would start no task meanwhile."""

import logging
import os
import threading
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from contextvars import Context, ContextVar
from time import monotonic, sleep
from typing import Final, NamedTuple

from celery.worker import state

from sybline.celery.application.chords import has_greenlets

_STALLED_S: Final = 1.0
_STOP_S: Final = 3.0
_POLL_S: Final = 0.02
_FORK_WAIT_S: Final = 5.0  # A call that is older waits for a server, and holds no lock of a library meanwhile.
_serving: Final[ContextVar[object]] = ContextVar("serving", default=None)
log = logging.getLogger(__name__)


class _Call(NamedTuple):
    run: Callable[[], object]
    message: object  # The one that stays unacked meanwhile.
    has_started: bool
    submitted_s: float


class BackgroundCalls:
    """Makes calls in order. One thread serves them all, because Celery gives each thread a backend of its own."""

    def __init__(self, name: str) -> None:
        self._calls: deque[_Call] = deque()  # The first is running. The prefetch bounds those with a message.
        self._changed = threading.Condition()
        self._is_closed = False
        self._running = threading.RLock()  # A call holds it, and so does a fork. A call may fork too.
        self._began_s = 0.0
        self._thread = threading.Thread(target=self._serve, name=name, daemon=True, context=Context())

    def __len__(self) -> int:
        return len(self._calls)

    @property
    def is_current(self) -> bool:
        """Whether the caller is one of these calls."""
        return _serving.get() is self

    @property
    def is_stalled(self) -> bool:
        """Whether the oldest call has been waiting for a while."""
        return any(monotonic() - each.submitted_s > _STALLED_S for each in tuple(self._calls)[:1])

    def submit(self, call: Callable[[], object], message: object = None, *, has_started: bool = False) -> None:
        """Have a call made. `has_started` says that the task of its message would run twice without it."""
        with self._changed:
            self._calls.append(_Call(call, message, has_started, monotonic()))
            self._changed.notify()
        self.start()

    def start(self) -> None:
        """Start the thread, unless it is running. Under gevent, a signal handler cannot do that."""
        with self._changed:
            if self._thread.ident is None:
                self._thread.start()
                if not has_greenlets():  # They survive a fork.
                    resume = self._resume
                    os.register_at_fork(before=self._pause, after_in_parent=resume, after_in_child=resume)

    def _pause(self) -> None:
        """Have a fork wait for the running call, since the child would inherit its locks and never get them.

        Prefork replaces a lost process just when this thread reports the loss, and kombu locks each cached property.
        """
        while not self._running.acquire(timeout=_POLL_S) and monotonic() - self._began_s < _FORK_WAIT_S:
            pass

    def _resume(self) -> None:
        with suppress(RuntimeError):  # The fork has not got the lock.
            self._running.release()

    def count_stalled(self) -> int:
        """Return how many messages are held up by a slow call."""
        return len({each.message for each in tuple(self._calls)} - {None}) if self.is_stalled else 0

    def close(self) -> None:
        """Give the calls a moment. A warm shutdown waits for the end of a started task, as it does for its run."""
        ends_s = monotonic() + _STOP_S
        while (calls := tuple(self._calls)) and (
            monotonic() < ends_s or (not state.should_terminate and any(each.has_started for each in calls))
        ):
            sleep(_POLL_S)
        with self._changed:
            self._is_closed = True
            self._changed.notify()

    def _serve(self) -> None:
        _serving.set(self)
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._calls or self._is_closed)
                if self._is_closed:
                    return
            self._began_s = monotonic()
            try:
                with self._running:
                    self._calls[0].run()
            except BaseException:  # A hook may raise anything, even SystemExit, and later calls would wait for ever.
                log.exception("A call of the thread %r has failed", self._thread.name)
            self._calls.popleft()
