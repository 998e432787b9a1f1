"""Lets a busy worker send the events of several tasks in one message.

Celery flushes its task events in each iteration of its loop, and the loop waits for that publish. Each message also
costs the cluster a commit, and the monitor a delivery.
"""

import math
from time import monotonic
from typing import Any, Final

from celery.concurrency import solo
from kombu.common import ignore_errors

from sybline.celery.mixins import Extension

EVENT_LINGER_S: Final = 0.05  # The least time between two flushes. Celery also flushes a buffer of 24 events.


class EventBatching(Extension):
    """A mixin for a worker's consumer. It flushes at once, but at least EVENT_LINGER_S after the last flush."""

    hub: Any
    pool: Any
    event_dispatcher: Any
    _may_linger = _is_flush_scheduled = False
    _flushed_s = -math.inf

    def on_ready(self) -> None:
        self._may_linger = not isinstance(self.pool, solo.TaskPool)  # Its timers wait for the next task to end.
        self._inherited.on_ready()

    def on_close(self) -> None:
        """Celery calls this before a reconnect or a shutdown, which end the timer."""
        self._may_linger = False
        if self._is_flush_scheduled:
            ignore_errors(self, self._flush_batch)
        self._inherited.on_close()

    def on_send_event_buffered(self) -> None:
        if not self._may_linger:
            self._inherited.on_send_event_buffered()
        elif not self._is_flush_scheduled:
            self._is_flush_scheduled = True
            self.hub.call_soon(self._flush_or_linger)  # The caller may be a thread of the pool.

    def _flush_or_linger(self) -> None:
        wait_s = self._flushed_s + EVENT_LINGER_S - monotonic()
        if self._may_linger and wait_s > 0:
            self.hub.call_later(wait_s, self._flush_batch)
        else:
            self._flush_batch()

    def _flush_batch(self) -> None:
        self._is_flush_scheduled = False
        if self.event_dispatcher:
            self.event_dispatcher.flush()
        self._flushed_s = monotonic()
