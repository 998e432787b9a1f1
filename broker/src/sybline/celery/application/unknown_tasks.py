"""Returns a task that this worker does not know to its queue, by the rule of `unknown_jobs.py`."""

import logging
import math
from datetime import timedelta
from time import monotonic
from typing import Any, Final

import amqp
from kombu import Producer
from kombu.exceptions import KombuError

from sybline.amqp_codec.properties import DELAY_HEADER
from sybline.celery.application.broker_calls import call_broker
from sybline.celery.envelope import ETA_HEADER
from sybline.celery.links import AmqpLink, BrokerLink
from sybline.jobs import unknown_jobs
from sybline.jobs.unknown_jobs import HOLD_S

_PAUSE_S: Final = 30.0  # After a failed copy, none is tried for this long, because the worker's loop waits for each.
_PROPERTIES: Final = ("correlation_id", "reply_to", "priority", "delivery_mode", "message_id", "timestamp", "type")
log = logging.getLogger(__name__)


class UnknownTasks:
    """The unknown tasks of one `JobConsumer`."""

    def __init__(self, consumer: Any) -> None:
        self._consumer = consumer
        self._paused_until_s = -math.inf
        self.held: set[Any] = set()  # The prefetch bounds these messages.

    def postpone(self, message: Any, error: str) -> bool:
        """Have a task delivered again later, or return False if it has failed for good."""
        consumer = self._consumer
        queue = consumer.job_queue_of(message)
        headers = unknown_jobs.headers_of_copy(message.headers, error if consumer.sends_exceptions else "")
        if not queue or headers is None:
            return False
        if monotonic() >= self._paused_until_s and self._send_copy(message, queue, headers):
            log.warning("%s; the task returns in %d s, for a worker that knows it", error, headers[DELAY_HEADER] / 1000)
            message.ack_log_error(log, consumer.connection_errors)
        elif consumer.link.is_last_attempt(message):
            return False
        else:
            log.warning("%s; this worker holds the task for %d s, and then requeues it", error, HOLD_S)
            self.held.add(message)
            consumer.adjust_prefetch()
            consumer.timer.call_after(HOLD_S, self._requeue, (message, error))
        return True

    def _send_copy(self, message: Any, queue: str, headers: dict[str, Any]) -> bool:
        app = self._consumer.app
        headers[ETA_HEADER] = (app.now() + timedelta(milliseconds=headers[DELAY_HEADER])).isoformat()
        headers.pop("compression", None)  # kombu has decompressed the body.
        options = {name: message.properties[name] for name in _PROPERTIES if name in message.properties}
        options |= {"content_type": message.content_type, "content_encoding": message.content_encoding}

        def publish(link: BrokerLink, connection: Any) -> None:
            channel = connection.channel()  # The application's channel counts its own confirms.
            if isinstance(link, AmqpLink):
                copy = amqp.Message(message.body, application_headers=headers, **options)
                channel.basic_publish_confirm(copy, "", queue, mandatory=True)
            else:
                Producer(channel).publish(message.body, queue, headers=headers, **options)
            channel.close()

        try:
            call_broker(app, publish)
        except KombuError as error:
            log.warning("An unknown task could not be returned to the queue %s: %s", queue, error)
            self._paused_until_s = monotonic() + _PAUSE_S
            return False
        return True

    def _requeue(self, message: Any, error: str) -> None:
        if message in self.held:  # Otherwise its connection has ended.
            self.held.remove(message)
            self._consumer.adjust_prefetch()
            self._consumer.set_error_text(message, error)
            message.reject_log_error(log, self._consumer.connection_errors, requeue=True)
