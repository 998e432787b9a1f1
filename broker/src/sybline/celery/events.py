"""Lets a busy worker send the events of several tasks in one message.

Celery flushes its task events in each iteration of its loop, and the loop waits for that publish. Each message also
costs the cluster a commit, and the monitor a delivery.
"""

import math
from time import monotonic
from typing import Any, Final

from celery import bootsteps

EVENT_LINGER_S: Final = 0.05  # The least time between two flushes. Celery also flushes a buffer of 24 events.


class EventBatching(bootsteps.StartStopStep):  # type: ignore[misc]  # celery is not checked
    """Flushes task events at once after a quiet time, and otherwise EVENT_LINGER_S after the last flush."""

    requires = ("celery.worker.consumer.events:Events",)

    def __init__(self, consumer: Any, **options: Any) -> None:
        super().__init__(consumer, **options)
        self._consumer = consumer
        self._is_running = self._is_scheduled = False
        self._flushed_s = -math.inf
        # A solo worker's timers wait for its next task, however long that runs.
        if "celery.concurrency.solo" not in {kind.__module__ for kind in type(consumer.pool).__mro__}:
            consumer.on_send_event_buffered = self._on_buffered

    def start(self, consumer: Any) -> None:
        self._is_running, self._is_scheduled = True, False  # A reconnect has cancelled the timer.

    def stop(self, consumer: Any) -> None:
        self._is_running = False
        if self._is_scheduled:
            self._flush()

    def _on_buffered(self) -> None:
        if not self._is_scheduled:
            self._is_scheduled = True
            self._consumer.hub.call_soon(self._flush_or_linger)  # The caller may be a thread of the pool.

    def _flush_or_linger(self) -> None:
        wait_s = self._flushed_s + EVENT_LINGER_S - monotonic()
        if self._is_running and wait_s > 0:
            self._consumer.hub.call_later(wait_s, self._flush)
        else:
            self._flush()

    def _flush(self) -> None:
        self._is_scheduled = False
        if dispatcher := self._consumer.event_dispatcher:
            dispatcher.flush()
        self._flushed_s = monotonic()
