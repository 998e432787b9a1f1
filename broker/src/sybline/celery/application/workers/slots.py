"""Has the broker deliver one task for each free slot of a worker, whatever its number of queues (ADR-0068)."""

import logging
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final
from weakref import WeakSet

from celery.concurrency import solo
from kombu.common import ignore_errors

from sybline.celery.application.defaults import CELERY_MULTIPLIER
from sybline.celery.application.workers.pooled import list_pooled
from sybline.celery.channels import lease_of, set_slots

_POLL_S: Final = 0.1  # No signal reports the end of a task to the worker's main process.
log = logging.getLogger(__name__)


class Slots:
    """The slots of a `JobConsumer`, for the time of one connection.

    Celery's prefetch still applies to each queue, and so bounds the tasks that only wait in the worker.
    """

    def __init__(self, consumer: Any) -> None:
        self._consumer, self._qos, self._channel = consumer, consumer.qos, consumer.task_consumer.channel
        self._order = consumer.app.sybline_options.queue_order
        self._is_exact = consumer.prefetch_multiplier == 1
        self._is_shared = self._is_exact and consumer.uses_amqp
        self._is_withheld = True
        self._waiting = self._added_prefetch = 0
        self._sent: int | None = None
        self._lock = threading.RLock()  # With some pools, the timer has a thread of its own.
        # The pool solo has one slot, but the prefetch of its concurrency.
        self._excess = self._qos.value - 1 if isinstance(consumer.pool, solo.TaskPool) else 0
        self._uncounted: WeakSet[Any] = WeakSet()  # The tasks of lost connections, which this channel lacks.
        if self._is_shared or consumer.can_resume:
            self._use_own_channel()
        if self._is_shared:
            self._follow_prefetch()
            if not reduces_prefetch(consumer.app):
                self._uncounted.update(each for each in list_pooled() if each.hostname == consumer.hostname)
                self._watch_uncounted()
        elif self._order and consumer.uses_amqp:
            log.warning(
                "This worker takes from its queues in turn, because queue_order needs worker_prefetch_multiplier = 1"
            )

    def _use_own_channel(self) -> None:
        """Slots and receipts cover a whole channel, and an application's own consumers may use the default one."""
        self._channel = self._consumer.connection.channel()
        self._channel.basic_qos(0, self._qos.value, False)
        self._consumer.task_consumer.revive(self._channel)

    def _follow_prefetch(self) -> None:
        """Celery changes its prefetch with the size of the pool, and for each task that waits for its ETA."""
        set_prefetch = self._qos.callback

        def set_both(prefetch_count: int) -> object:
            self._send()
            return set_prefetch(prefetch_count=prefetch_count)

        self._qos.callback = set_both

    def _watch_uncounted(self) -> None:
        self._uncounted = WeakSet(
            each for each in list_pooled() if each in self._uncounted and not self._is_counted(each)
        )
        self._send()
        if self._uncounted and self._consumer.qos is self._qos:
            self._consumer.timer.call_after(_POLL_S, self._watch_uncounted)

    def _is_counted(self, request: Any) -> bool:
        """Return whether a task was delivered again, on this channel."""
        return (lease := lease_of(request.message)) is not None and lease.is_on(getattr(self._channel, "leased", None))

    @contextmanager
    def withheld(self) -> Iterator[None]:
        """Offer no slot while consumers start, because the first would take them all."""
        self._is_withheld = True
        self._send()
        try:
            yield
        finally:
            self._is_withheld = False
            self._send()

    def set_waiting(self, tasks: int) -> None:
        """Free the slots of the tasks that only wait in this worker. A queue gets up to Celery's default prefetch."""
        if not self._is_exact:
            return
        wanted = min(tasks, (CELERY_MULTIPLIER - 1) * self._consumer.max_prefetch_count)
        before, missing = self._qos.value, wanted - self._added_prefetch
        change = self._qos.increment_eventually if missing > 0 else self._qos.decrement_eventually
        self._added_prefetch += change(abs(missing)) - before
        self._waiting = tasks
        self._send()

    def _send(self) -> None:
        with self._lock:
            free = self._qos.value - self._added_prefetch - self._excess - len(self._uncounted)
            count = 0 if self._is_withheld else max(0, free + self._waiting)
            if self._is_shared and count != self._sent:
                self._sent = count
                # The worker's loop notices a lost connection by itself.
                ignore_errors(self._consumer, set_slots, self._channel, count, self._order)


def reduces_prefetch(app: Any) -> bool:
    """Return whether the application wants Celery to lower the prefetch after a reconnect."""
    return bool(app.conf.worker_enable_prefetch_count_reduction)
