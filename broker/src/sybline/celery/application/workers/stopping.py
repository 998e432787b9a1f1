"""Lets a stopping worker ack every task that it runs, and pass on those that arrive too late."""

import logging
import threading
from collections.abc import Callable
from functools import partial
from time import monotonic
from typing import Any, Final

from celery.concurrency import prefork
from celery.exceptions import WorkerShutdown
from celery.worker import state
from kombu.common import ignore_errors

from sybline.celery import patches
from sybline.celery.application.workers.acks import AckQueue, Keepalive
from sybline.celery.channels import is_last_attempt
from sybline.celery.mixins import Extension

_START_WAIT_S: Final = 5.0
_REQUEUE_AFTER_S: Final = 5.0  # An earlier exit requeues the tasks too, and costs them no attempt.
log = logging.getLogger(__name__)


class StoppingConsumer(Extension):
    """The part of `JobConsumer` that handles a shutdown."""

    acks: AckQueue
    keepalive: Keepalive
    uses_amqp: bool
    connection_errors: tuple[type[Exception], ...]
    controller: Any
    hub: Any
    pool: Any
    task_consumer: Any

    def __init__(self, *values: Any, **options: Any) -> None:
        self._is_stopping = False
        self._late_messages: list[Any] = []  # The prefetch bounds them.
        self._requeue_timer = threading.Timer(_REQUEUE_AFTER_S, self._requeue_late_messages)
        self._inherited.__init__(*values, **options)
        wait = self.controller.wait_for_soft_shutdown
        patches.SOFT_SHUTDOWN.apply(self.controller, partial(self._wait_for_soft_shutdown, wait))

    def _wait_for_soft_shutdown(self, wait: Callable[[], None]) -> None:
        if state.active_requests:
            self.keepalive.begin()
        wait()

    def create_task_handler(self, *values: Any, **options: Any) -> Callable[[Any], object]:
        handle = self._inherited.create_task_handler(*values, **options)
        return lambda message: self._late_messages.append(message) if self._is_stopping else handle(message)

    def start(self) -> None:
        try:
            self._inherited.start()
        except WorkerShutdown:
            self._is_stopping = True
            can_run_loop = self.task_consumer and self.hub and self.hub.readers  # A lost connection resets the hub.
            if can_run_loop and isinstance(self.pool, prefork.TaskPool):
                ignore_errors(self, self._wait_for_starts)
            raise

    def _wait_for_starts(self) -> None:
        """A stopping pool forgets a task whose process has not reported its start. It would run without an ack."""
        self.task_consumer.cancel()
        loop, ends_s = self.hub.create_loop(), monotonic() + _START_WAIT_S
        slots = self.pool.num_processes
        while len(state.active_requests) < min(len(state.reserved_requests), slots) and monotonic() < ends_s:
            next(loop, None)

    def stop(self) -> None:
        """The pool stops next, and waits for its tasks without the loop."""
        self._is_stopping = True
        try:
            self._inherited.stop()
        finally:
            self.keepalive.begin()
        if self._late_messages and self._requeue_timer.ident is None:
            self._requeue_timer.start()

    def _requeue_late_messages(self) -> None:
        for message in self._late_messages:
            if self.uses_amqp and not is_last_attempt(message):
                self.acks.submit(message.reject_log_error, log, self.connection_errors, requeue=True)

    def shutdown(self) -> None:
        self._requeue_timer.cancel()
        self.keepalive.close()
        self.acks.close()
        self._inherited.shutdown()
