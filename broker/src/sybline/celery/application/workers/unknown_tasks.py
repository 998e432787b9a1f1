"""Returns a task that this worker does not know to its queue, by the rule of `unknown_jobs.py`.

A task that has arrived long before its eta takes the same way (see `envelope.py`).
"""

import logging
import math
import struct
import threading
from collections import defaultdict, deque
from collections.abc import Callable
from datetime import timedelta
from functools import partial
from time import monotonic
from typing import Any, Final, NamedTuple

import amqp
from kombu.exceptions import KombuError

from sybline.amqp_codec.properties import DELAY_HEADER
from sybline.celery.application.workers.broker_calls import call_broker
from sybline.celery.channels import is_last_attempt
from sybline.celery.messages import ETA_HEADER, MALFORMED, pack_properties
from sybline.jobs import unknown_jobs
from sybline.jobs.endings import Ending
from sybline.jobs.pacing import CopyPacer
from sybline.jobs.unknown_jobs import HOLD_S

_PAUSE_S: Final = 30.0  # After a failed copy, none is tried for this long, because each would keep a slot meanwhile.
_LINGER_S: Final = 0.1  # The thread and its channel wait this long for the next copy.
_COPIES_PER_CALL_MAX: Final = 100  # Tasks may be waiting for the pooled connection.
_STOP_S: Final = 2.0
_PROPERTIES: Final = ("correlation_id", "reply_to", "priority", "delivery_mode", "message_id", "timestamp", "type")
log = logging.getLogger(__name__)


class _Copy(NamedTuple):
    message: Any
    queue: str
    headers: dict[str, Any]
    error: str  # It is empty for a task that is only early.
    fail: Callable[[], object]


class UnknownTasks:
    """The unknown tasks of one `JobConsumer`. A thread sends their copies, so that the loop waits for no confirm."""

    def __init__(self, consumer: Any) -> None:
        self._consumer = consumer
        self._paused_until_s = -math.inf
        self._pacers: defaultdict[str, CopyPacer] = defaultdict(
            lambda: CopyPacer(monotonic, spreads=consumer.app.sybline_options.spread_unknown)
        )
        self.held: set[Any] = set()  # The prefetch bounds these messages, and the unsent ones.
        self._unsent: deque[_Copy] = deque()
        self._sending: _Copy | None = None
        self._changed = threading.Condition()
        self._thread: threading.Thread | None = None

    def postpone(self, message: Any, error: str, fail: Callable[[], None]) -> None:
        """Have a task delivered again later, or call `fail` if it has failed for good."""
        consumer = self._consumer
        queue = consumer.job_queue_of(message)
        headers = unknown_jobs.headers_of_copy(message.headers, error if consumer.sends_exceptions else "")
        if not queue or headers is None:
            fail()
        else:
            self._add(_Copy(message, queue, headers, error, fail))

    def delay(self, message: Any, delay_ms: int, hold: Callable[[], object]) -> None:
        """Have an early task delivered again after a delay, or call `hold` if it must wait in this worker."""
        if queue := self._consumer.job_queue_of(message):
            self._add(_Copy(message, queue, unknown_jobs.copy_headers(message.headers, delay_ms), "", hold))
        else:
            hold()

    def _add(self, copy: _Copy) -> None:
        with self._changed:
            self._unsent.append(copy)
            self._changed.notify()
            if self._thread is None or not self._thread.is_alive():
                self._thread = threading.Thread(target=self._run, name="sybline unknown tasks", daemon=True)
                self._thread.start()

    def stop(self) -> None:
        """Forget the tasks of a connection that ends. Wait for the copy in flight, whose task must still be acked."""
        with self._changed:
            self._unsent.clear()
            thread = self._thread
        if thread is not None:
            thread.join(_STOP_S)
        self.held.clear()

    # --- in the thread ---
    def _run(self) -> None:
        while True:
            with self._changed:
                if self._next_copy(0) is None:
                    self._thread = None
                    return
            if monotonic() < self._paused_until_s:
                self._consumer.acks.submit(self._hold, self._sending)
                self._sending = None
                continue
            try:
                call_broker(self._consumer.app, self._send_copies)
            except (KombuError, struct.error, *MALFORMED) as error:
                log.warning("A task could not be returned to its queue: %s", error)
                self._paused_until_s = monotonic() + _PAUSE_S

    def _next_copy(self, timeout_s: float) -> _Copy | None:
        with self._changed:
            if self._sending is None and self._changed.wait_for(lambda: self._unsent, timeout_s):
                self._sending = self._unsent.popleft()
            return self._sending

    def _send_copies(self, connection: Any) -> None:
        channel = connection.channel()  # The application's channel counts its own confirms.
        for _ in range(_COPIES_PER_CALL_MAX):
            if (copy := self._next_copy(_LINGER_S)) is None:
                break
            if copy.error:
                publish, count = partial(self._publish, channel, copy), partial(_count_ready, channel, copy.queue)
                delay_s = self._pacers[copy.queue].send(copy.headers, publish, count)
                log.warning("%s; the task returns in %d s, for a worker that knows it", copy.error, delay_s)
            else:
                self._publish(channel, copy, copy.headers)
            self._sending = None
            self._consumer.acks.submit(self._consumer.set_error_text, copy.message, "", Ending.UNSTARTED)
            self._consumer.acks.submit(copy.message.ack_log_error, log, self._consumer.connection_errors)
        channel.close()

    def _publish(self, channel: Any, copy: _Copy, headers: dict[str, Any]) -> None:
        message = copy.message
        headers[ETA_HEADER] = (self._consumer.app.now() + timedelta(milliseconds=headers[DELAY_HEADER])).isoformat()
        headers.pop("compression", None)  # kombu has decompressed the body.
        headers |= pack_properties(message.properties)
        options = {name: message.properties[name] for name in _PROPERTIES if name in message.properties}
        options |= {"content_type": message.content_type, "content_encoding": message.content_encoding}
        content = amqp.Message(message.body, application_headers=headers, **options)
        channel.basic_publish_confirm(content, "", copy.queue, mandatory=True)

    # --- in the loop ---
    def _hold(self, copy: _Copy) -> None:
        consumer = self._consumer
        if consumer.task_consumer is None or copy.message.channel is not consumer.task_consumer.channel:
            return  # The end of its connection has requeued it.
        if not copy.error or is_last_attempt(copy.message):
            copy.fail()
            return
        log.warning("%s; this worker holds the task for %d s, and then requeues it", copy.error, HOLD_S)
        self.held.add(copy.message)
        consumer.adjust_prefetch()
        consumer.timer.call_after(HOLD_S, self._requeue, (copy.message, copy.error))

    def _requeue(self, message: Any, error: str) -> None:
        if message in self.held:  # Otherwise its connection has ended.
            self.held.remove(message)
            self._consumer.adjust_prefetch()
            self._consumer.set_error_text(message, error)
            message.reject_log_error(log, self._consumer.connection_errors, requeue=True)


def _count_ready(channel: Any, queue: str) -> int:
    return int(channel.queue_declare(queue, passive=True).message_count)
