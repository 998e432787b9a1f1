"""Keeps a worker running while a connection that it has lost, or that of its predecessor, still has its queues.

A member notices a silent connection only after two heartbeat timeouts. Celery would exit at the first error.
"""

import logging
import math
import re
import warnings
from contextlib import nullcontext
from time import monotonic, sleep
from typing import Any, Final

from amqp.exceptions import AMQPError, NotFound, ResourceLocked
from celery import bootsteps
from celery.worker.consumer import Control
from kombu import Consumer
from kombu.exceptions import InconsistencyError
from kombu.pidbox import W_PIDBOX_IN_USE

from sybline.celery.application.workers.result_guards import deferring
from sybline.celery.mixins import Extension, extend

_RETRY_S: Final = 2.0
_LOCKED_S_MAX: Final = 150.0  # Two of the default heartbeat timeouts, and a margin.
_WARN_AFTER_S: Final = 10.0  # A restarted worker waits for the default grace of its predecessor.
_PING_S: Final = 2.0
_CONFLICTS: Final = (ResourceLocked, NotFound)  # An auto-delete queue goes with the consumer of the lost connection.
log = logging.getLogger(__name__)


class RetryingBlueprint(Extension):
    """A mixin for the consumer's blueprint, which reconnects once more after such a conflict."""

    _failing_since_s = _failed_at_s = -math.inf

    def start(self, parent: Any) -> None:
        try:
            self._inherited.start(parent)
        except _CONFLICTS as error:
            if monotonic() - self._failed_at_s > _LOCKED_S_MAX:
                self._failing_since_s = monotonic()
            self._failed_at_s = monotonic()
            is_reconnect = parent.restart_count > 0 and parent.uses_amqp
            if not is_reconnect or self._failed_at_s - self._failing_since_s > _LOCKED_S_MAX:
                raise
            sleep(_RETRY_S)
            raise ConnectionError(f"the lost connection may still have a queue of this worker: {error}") from error


class Mailbox(bootsteps.Step):  # type: ignore[misc]  # celery is not checked
    """Lets a worker run its tasks without remote control, until the queue for that is free."""

    requires = (Control,)

    def include_if(self, consumer: Any) -> bool:
        return bool(consumer.uses_amqp)

    def create(self, consumer: Any) -> None:
        for step in consumer.steps:
            if isinstance(step, Control):
                node = extend(step.box.node, _PatientNode)
                node.worker_consumer, node.reset = consumer, step.box.reset


class _PatientNode(Extension):
    channel: Any
    hostname: str
    reset: Any  # Has the node listen again.
    worker_consumer: Any
    _has_tried = _has_warned = False
    _locked_since_s = math.inf

    def listen(self, channel: Any = None, callback: Any = None) -> Any:
        is_first, self._has_tried = not self._has_tried, True
        try:
            listener = super().listen(channel, callback)  # type: ignore[misc]  # `extend` adds the base
        except (*_CONFLICTS, InconsistencyError) as error:
            if is_first and self._has_namesake():
                raise
            self._locked_since_s, consumer = min(self._locked_since_s, monotonic()), self.worker_consumer
            if not self._has_warned and monotonic() - self._locked_since_s > _WARN_AFTER_S:
                self._has_warned = True
                why = error.__cause__ or error  # Kombu's own text blames another node.
                log.warning("This worker gets no remote control until a lost connection has freed its queue: %s", why)
            consumer.timer.call_after(_RETRY_S, self._retry, (consumer.restart_count,))
            return Consumer(channel or self.channel, [])
        self._locked_since_s, self._has_warned = math.inf, False
        # From now on, the consumer that kombu would warn of is that of this worker's own lost connection.
        warnings.filterwarnings("ignore", re.escape(W_PIDBOX_IN_USE.format(node=self)))
        return listener

    def handle_message(self, body: Any, *values: Any, **options: Any) -> Any:
        stores_state = body.get("method") in ("revoke", "terminate")
        with deferring(self.worker_consumer.endings) if stores_state else nullcontext():
            return super().handle_message(body, *values, **options)  # type: ignore[misc]  # `extend` adds the base

    def _has_namesake(self) -> bool:
        """Return whether a running worker has the same name, which Celery reports with its error."""
        consumer = self.worker_consumer
        try:
            with consumer.app.connection_for_write() as connection:
                return bool(consumer.app.control.ping([self.hostname], _PING_S, connection=connection))
        except AMQPError as error:
            log.warning("This worker cannot ask whether another one has its name: %s", error)
            return False

    def _retry(self, restart_count: int) -> None:
        consumer = self.worker_consumer
        if (
            consumer.restart_count == restart_count
            and consumer.connection
            and consumer.blueprint.state == bootsteps.RUN
        ):
            self.reset()
