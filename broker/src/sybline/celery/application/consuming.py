"""The workers of an application with `setup`: they prepare their queues, and dead-letter failed tasks."""

import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any, Final

from billiard.einfo import ExceptionWithTraceback
from celery import bootsteps
from celery.exceptions import Ignore, Reject, TimeLimitExceeded, WorkerLostError
from celery.utils.imports import symbol_by_name
from celery.utils.serialization import UnpickleableExceptionWrapper

from sybline.celery.envelope import ETA_HEADER
from sybline.celery.links import AmqpLink, BrokerLink, link_of
from sybline.job_support import explain_missing_defaults
from sybline.util.error_texts import describe_error

# The default of `task_acks_on_failure_or_timeout`. Celery takes it for True, and so stores results and calls error
# callbacks as usual. With False, it would requeue a task at its time limit.
DEAD_LETTER: Final = "dead-letter"
_HANDLED_EVENTS: Final = ("task-succeeded", "task-retried", "task-revoked")
log = logging.getLogger(__name__)


def ack_setting(task: Any, name: str) -> object:
    """Return a task's `acks_on_failure` or `acks_on_timeout`, which are one setting before Celery 5.7."""
    return getattr(task, name, task.acks_on_failure_or_timeout)


class JobQueues(bootsteps.StartStopStep):  # type: ignore[misc]  # celery is not checked
    """Checks the broker and prepares the queues, each time that a worker has connected."""

    requires = ("celery.worker.consumer.tasks:Tasks",)

    def __init__(self, consumer: Any, **options: Any) -> None:
        super().__init__(consumer, **options)
        self._consumer = consumer
        is_green = getattr(consumer.pool, "is_green", False)
        if is_green and not options.get("without_heartbeat") and isinstance(link_of(consumer.conninfo), AmqpLink):
            log.warning("With this pool, Celery can hang after losing its connection: pass --without-heartbeat")
        consumer.update_strategies = partial(self._update_strategies, consumer.update_strategies)
        consumer.add_task_queue = partial(self._add_queue, consumer.add_task_queue)
        consumer.on_unknown_task = partial(self._on_invalid, consumer.on_unknown_task)
        consumer.on_invalid_task = partial(self._on_invalid, consumer.on_invalid_task)
        consumer.on_decode_error = partial(self._on_undecodable, consumer.on_decode_error)

    def start(self, consumer: Any) -> None:
        if (link := link_of(consumer.connection)) is not None:
            link.check_broker(consumer.connection.default_channel)
            for queue in consumer.task_consumer.queues:
                self._prepare(link, queue)
        if isinstance(link, AmqpLink):
            _report_lost_connection(consumer.connection)

    def _add_queue(self, add: Callable[..., None], queue: str, *values: Any, **options: Any) -> None:
        add(queue, *values, **options)
        if (link := link_of(self._consumer.connection)) is not None:
            self._prepare(link, self._consumer.app.amqp.queues[queue])

    def _prepare(self, link: BrokerLink, queue: Any) -> None:
        if queue.auto_delete or queue.exclusive:  # Each such queue could leave a dead-letter queue behind.
            return
        connection = self._consumer.connection
        with connection.channel() as channel:  # An error closes it.
            try:
                link.set_job_defaults(channel, queue.name)
            except connection.connection_errors:
                raise
            except connection.channel_errors as error:
                log.warning("%s", explain_missing_defaults(queue.name, connection.virtual_host or "", error))

    def _update_strategies(self, update: Callable[[], None]) -> None:
        connection = self._consumer.conninfo
        for task in self._consumer.app.tasks.values():
            if not issubclass(base := symbol_by_name(task.Request), _DeadLettering):
                task.Request = type(base.__name__, (_DeadLettering, base), {"_broker": connection})
        update()

    def _on_invalid(self, log_and_reject: Callable[..., None], body: Any, message: Any, error: Exception) -> None:
        text = f"NotRegistered: {error}" if isinstance(error, KeyError) else describe_error(error)
        _explain_reject(self._consumer.conninfo, message, text)
        log_and_reject(body, message, error)

    def _on_undecodable(self, log_and_ack: Callable[..., None], message: Any, error: Exception) -> None:
        _explain_reject(self._consumer.conninfo, message, describe_error(error))
        message.ack = message.reject
        log_and_ack(message, error)


def _report_lost_connection(connection: Any) -> None:
    """Make a worker's loop fail once its connection is lost, so that Celery restarts its consumers.

    With gevent, a task's ack can notice the loss first. kombu would then reconnect silently, without any consumer.
    """
    original, drain_events = connection.connection, connection.drain_events

    def drain_if_connected(**options: Any) -> Any:
        if not original.connected:
            raise ConnectionError("the connection to the broker was lost")
        return drain_events(**options)

    connection.drain_events = drain_if_connected


def _explain_reject(connection: Any, message: Any, error: str) -> None:
    """Add an error text to a message's reject. Celery sends that later, from the thread that owns the connection."""
    link, reject = link_of(connection), message.reject
    if link is None or not connection.transport_options.get("send_exceptions", True):
        return

    def reject_with_text(requeue: bool = False) -> None:
        link.set_error_text(message, error)
        reject(requeue=requeue)

    message.reject = reject_with_text


def _describe_failure(error: BaseException) -> str:
    if isinstance(error, Reject) and isinstance(error.reason, BaseException):
        error = error.reason
    return describe_error(error.restore() if isinstance(error, UnpickleableExceptionWrapper) else error)


class _DeadLettering:
    """A mixin for a task's `Request` class, which rejects the message where Celery would ack a failure."""

    _broker: Any  # A kombu connection with the worker's settings.
    _failure: BaseException | None = None  # While Celery handles it.
    _is_ack_due = False
    task: Any
    message: Any
    request_dict: dict[str, Any]

    def __init__(self, *values: Any, **options: Any) -> None:
        super().__init__(*values, **options)
        if ETA_HEADER in self.request_dict and not self.request_dict.get("eta"):
            self.request_dict["eta"] = self.request_dict[ETA_HEADER]  # Only the task sees it.

    @property
    def _base(self) -> Any:
        return super()

    def on_timeout(self, soft: bool, timeout: float) -> Any:
        with self._handling(TimeLimitExceeded(timeout)):
            return self._base.on_timeout(soft, timeout)

    def on_failure(self, exc_info: Any, *values: Any, **options: Any) -> Any:
        error, task = exc_info.exception, self.task
        error = error.exc if isinstance(error, ExceptionWithTraceback) else error
        is_lost = isinstance(error, WorkerLostError | SystemExit | KeyboardInterrupt)
        is_aborted = is_lost or isinstance(error, TimeLimitExceeded | MemoryError)  # Even with `throws=(Exception,)`.
        if isinstance(error, (Ignore, *task.throws)) and not is_aborted:
            return self._base.on_failure(exc_info, *values, **options)
        requeues, link = task.reject_on_worker_lost, link_of(self._broker)
        is_last = is_lost and link is not None and link.is_last_attempt(self.message)
        if is_last:
            task.reject_on_worker_lost = False  # Celery then stores the failure, and calls the error callbacks.
        try:
            with self._handling(error):
                if isinstance(error, MemoryError):  # Celery stops the worker. A requeue would stop the next one too.
                    self.reject(requeue=False)
                return self._base.on_failure(exc_info, *values, **options)
        finally:
            if is_last:
                task.reject_on_worker_lost = requeues

    @contextmanager
    def _handling(self, error: BaseException) -> Iterator[None]:
        """Hold back Celery's ack until it is known whether the task has failed for good."""
        self._failure = error
        try:
            yield
        finally:
            name = "acks_on_timeout" if isinstance(error, TimeLimitExceeded) else "acks_on_failure"
            if self._is_ack_due and self._failure is not None and ack_setting(self.task, name) == DEAD_LETTER:
                self.reject(requeue=False)
            elif self._is_ack_due:
                self._base.acknowledge()
            self._failure, self._is_ack_due = None, False

    def send_event(self, type: str, **fields: Any) -> Any:  # noqa: A002 - Celery's name
        if type in _HANDLED_EVENTS:  # Celery calls this even if events are off.
            self._failure = None
        return self._base.send_event(type, **fields)

    def acknowledge(self) -> None:
        if self._failure is None:
            self._base.acknowledge()
        else:
            self._is_ack_due = True

    def reject(self, requeue: bool = False) -> None:
        if self._failure is not None:
            _explain_reject(self._broker, self.message, _describe_failure(self._failure))
        self._base.reject(requeue=requeue)
