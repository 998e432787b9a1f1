"""Extends the consumer of a worker with `setup`: its queues, its prefetch, and the messages that it cannot run."""

import logging
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from amqp import spec
from amqp.exceptions import AMQPError
from celery import bootsteps
from celery.concurrency import solo
from celery.exceptions import NotRegistered
from kombu.common import ignore_errors
from kombu.message import Message

from sybline.celery import channels, patches
from sybline.celery.application.backends import guard_backend
from sybline.celery.application.workers.acks import AckQueue, Keepalive
from sybline.celery.application.workers.background import BackgroundCalls
from sybline.celery.application.workers.given_up import fail_message
from sybline.celery.application.workers.job_queues import JobQueues, is_temporary
from sybline.celery.application.workers.requests import JobRequest, current_consumer
from sybline.celery.application.workers.result_guards import deferring
from sybline.celery.application.workers.resuming import ResumingConsumer
from sybline.celery.application.workers.slots import Slots, reduces_prefetch
from sybline.celery.application.workers.time_limits import extend_pool
from sybline.celery.application.workers.unknown_tasks import UnknownTasks
from sybline.celery.envelope import remaining_delay_ms, unwrap_envelope
from sybline.celery.messages import MALFORMED, unpack_properties
from sybline.celery.mixins import Extension, extend, with_mixin
from sybline.jobs.endings import Ending
from sybline.util.error_texts import describe_error

_ADJUST_S: Final = 1.0  # Nothing reports that a call to the result backend has begun to hang.
log = logging.getLogger(__name__)


class JobConnection(bootsteps.StartStopStep):  # type: ignore[misc]  # celery is not checked
    """Checks the broker and counts the slots, each time that a worker has connected."""

    requires = ("celery.worker.consumer.tasks:Tasks",)
    _timer: Any = None

    def start(self, consumer: Any) -> None:
        if consumer.uses_amqp:
            channels.check_broker(consumer.connection.default_channel)
        consumer.endings.start()
        consumer.slots = Slots(consumer)
        consumer.start_resumable_channel()
        self._timer = consumer.timer.call_repeatedly(_ADJUST_S, consumer.adjust_prefetch)
        patches.CONSUME.apply(consumer.task_consumer, partial(_consume, consumer, consumer.task_consumer.consume))
        if consumer.uses_amqp:
            extend(consumer.task_consumer.channel, _TaskChannel).job_consumer = consumer
            if consumer.hub is None:
                _report_lost_connection(consumer)

    def stop(self, consumer: Any) -> None:
        consumer.job_queues.withheld.clear()
        consumer.unknown_tasks.stop()
        if self._timer is not None:
            getattr(self._timer, "entry", self._timer).cancel()  # A green pool returns the greenlet of the first call.


class _TaskChannel(Extension):
    """Tells the loop that its consumers have ended. Celery ignores the errors of some reads, such as its first."""

    callbacks: dict[str, Any]
    job_consumer: Any

    def dispatch_method(self, method_sig: tuple[int, int], payload: bytes, content: Any) -> Any:
        try:
            return self._inherited.dispatch_method(method_sig, payload, content)
        except AMQPError as error:
            if method_sig == spec.Basic.Cancel:
                self.job_consumer.loop_error = error
            elif method_sig == spec.Channel.Close and self.callbacks:
                self.job_consumer.loop_error = ConnectionError(f"the broker has closed the channel of tasks: {error}")
            raise


def _consume(consumer: Any, consume: Callable[..., None], *values: Any, **options: Any) -> None:
    consumer.job_queues.prepare_new()
    with consumer.slots.withheld():
        consume(*values, **options)


def _report_lost_connection(consumer: Any) -> None:
    """Make a worker's loop fail once its connection is lost, so that Celery restarts its consumers."""
    connection, drain_events = consumer.connection, consumer.connection.drain_events

    def drain_if_connected(**options: Any) -> Any:
        consumer.raise_if_lost()
        return drain_events(**options)

    patches.DRAIN_EVENTS.apply(connection, drain_if_connected)


class JobConsumer(ResumingConsumer):
    """A mixin for the class that `worker_consumer` names."""

    app: Any
    conninfo: Any
    event_dispatcher: Any
    initial_prefetch_count: int
    prefetch_multiplier: int
    slots: Slots
    task_buckets: dict[str, Any]

    def __init__(self, on_task_request: Callable[[Any], object], *values: Any, **options: Any) -> None:
        self.uses_amqp = channels.uses_amqp(options["app"].connection_for_read())
        self.acks = AckQueue(options["hub"])
        self.keepalive = Keepalive(self.acks)
        self.endings = BackgroundCalls("sybline endings")
        self.unknown_tasks = UnknownTasks(self)
        self._queues_by_tag: dict[str, str] = {}
        self._opened: list[Any] = []  # py-amqp's connections that the loop reads, as they were opened.
        self.loop_error: Exception | None = None
        self.job_queues = JobQueues(self, options["app"])
        extend_pool(options["pool"])
        # The loop itself runs the task, or waits for a free greenlet.
        if isinstance(options["pool"], solo.TaskPool) or options["pool"].is_green:
            on_task_request = self.keepalive.active()(on_task_request)
        super().__init__(on_task_request, *values, **options)

    # --- connections and queues ---
    def connect(self) -> Any:
        self._queues_by_tag, self.loop_error = {}, None
        if getattr(self.controller, "autoscaler", None) and not reduces_prefetch(self.app):
            # The command `autoscale` leaves the pool's size here.
            self.initial_prefetch_count = self.max_prefetch_count
        connection = self._inherited.connect()
        self._opened = [connection.connection] if self.uses_amqp else []
        return connection

    def raise_if_lost(self) -> None:
        """Have Celery restart its consumers if kombu has replaced a connection, which it does silently."""
        self._raise_loop_error()
        if not all(each.connected for each in self._opened):
            raise ConnectionError("the connection to the broker was lost")

    def _raise_loop_error(self) -> None:
        if self.loop_error is not None:
            raise self.loop_error

    def fail_loop(self, error: Exception) -> None:
        """Pass the error of another greenlet to the loop. No further task starts if it can be resumed."""
        self.loop_error = error
        if self.can_resume and isinstance(error, self.connection_errors):
            self._opened[0].lose()

    def ensure_connected(self, conn: Any) -> Any:
        connection = super().ensure_connected(conn)
        if self.uses_amqp:
            self.keepalive.watch(connection.connection)
        return connection

    def cancel_task_queue(self, queue: str) -> None:
        self.job_queues.withheld.pop(queue, None)
        self._inherited.cancel_task_queue(queue)

    def create_task_handler(self, *values: Any, **options: Any) -> Callable[[Any], object]:
        if self.uses_amqp and self.pool.is_green and self.event_dispatcher:
            self._opened.append(self.event_dispatcher.connection.connection)
        self.raise_if_lost()  # The loop starts next, and a step such as mingle may have ignored the error.
        handle = super().create_task_handler(*values, **options)

        def handle_as_current(message: Any) -> None:
            current_consumer.set(self)  # Any greenlet that waits for the connection may get a delivery.
            try:
                handle(message)
            except MALFORMED as error:  # In Celery it ends the worker, and its redelivery ends the next one.
                if message.acknowledged:
                    raise
                self.on_invalid_task(None, message, error)

        def receive(message: Any) -> None:
            unpack_properties(message)
            if unwrap_envelope(message) and (delay_ms := remaining_delay_ms(message, self.app.now().timestamp())):
                self.unknown_tasks.delay(message, delay_ms, partial(handle_as_current, message))
            else:
                handle_as_current(message)

        return receive

    def job_queue_of(self, message: Any) -> str:
        """Return the queue of a message that has just arrived, or "" if that has no job defaults."""
        tag = message.delivery_info.get("consumer_tag")
        if self.uses_amqp and tag not in self._queues_by_tag:
            tags = self.task_consumer._active_tags
            for queue in self.task_consumer.queues:
                self._queues_by_tag[tags.get(queue.name)] = "" if is_temporary(queue) else queue.name
        return self._queues_by_tag.get(tag, "")

    def update_strategies(self) -> None:
        for task in self.app.tasks.values():
            task.Request = with_mixin(task.Request, JobRequest)
            try:
                backend = task.backend  # It may be the task's own.
            except Exception as error:  # noqa: BLE001 - an application's property may need a request
                log.debug("The backend of the task %s is not guarded: %r", task.name, error)
                continue
            guard_backend(backend)
        self._inherited.update_strategies()

    def shutdown(self) -> None:
        self.endings.close()
        super().shutdown()

    # --- acks ---
    def register_with_event_loop(self, hub: Any) -> None:
        self.acks.register()
        hub.on_tick.add(self._raise_loop_error)
        self._inherited.register_with_event_loop(hub)

    def call_soon(self, p: Any, *values: Any, **options: Any) -> Any:
        if isinstance(getattr(p, "__self__", None), Message):  # Celery has `call_soon_ack` only from 5.7 on.
            return self.acks.submit(p, *values, **options)
        return self._inherited.call_soon(p, *values, **options)

    def call_soon_ack(self, p: Any, *values: Any, **options: Any) -> None:
        self.acks.submit(p, *values, **options)

    @property
    def sends_exceptions(self) -> bool:
        return bool(self.conninfo.transport_options.get("send_exceptions", True))

    def set_error_text(self, message: Any, error: str, ending: Ending = Ending.USUAL) -> None:
        """Set the error text of the reject that follows, which also reports a lost connection."""
        if self.uses_amqp and (self.sends_exceptions or ending):
            ignore_errors(self, channels.set_error_text, message, error if self.sends_exceptions else "", ending)

    def mark_failed(self, message: Any, error: str, ending: Ending = Ending.USUAL) -> None:
        """Have the job history record the ack that follows as a failure."""
        if self.uses_amqp:
            error = error if self.sends_exceptions else "No details"
            ignore_errors(self, channels.set_error_text, message, error, ending)

    # --- prefetch ---
    @property
    def max_prefetch_count(self) -> int:
        """After a reconnect, Celery would take the pool's current size, and no further task would make it grow."""
        scaler = getattr(self.controller, "autoscaler", None)
        return int(scaler.max_concurrency * self.prefetch_multiplier if scaler else self._inherited.max_prefetch_count)

    def _schedule_bucket_request(self, bucket: Any) -> None:  # See `patches.RATE_LIMIT`.
        self._inherited._schedule_bucket_request(bucket)
        self.adjust_prefetch()

    def adjust_prefetch(self) -> None:
        """Free the slots of the tasks that only wait in this worker."""
        limited = sum(len(bucket.contents) for bucket in self.task_buckets.values() if bucket)
        self.slots.set_waiting(limited + len(self.unknown_tasks.held) + self.endings.count_stalled())

    # --- messages that cannot run ---
    def on_unknown_task(self, body: Any, message: Any, exc: Exception) -> None:
        error, finish = describe_error(f"NotRegistered: {exc}"), self._inherited.on_unknown_task
        fail = partial(self._give_up, message, NotRegistered(*exc.args), error, partial(finish, body, message, exc))
        self.unknown_tasks.postpone(message, error, fail)

    def on_invalid_task(self, body: Any, message: Any, exc: Exception) -> None:
        self._give_up(message, exc, describe_error(exc), partial(self._inherited.on_invalid_task, body, message, exc))

    def on_decode_error(self, message: Any, exc: Exception) -> None:
        finish = partial(self._inherited.on_decode_error, _Undecodable(message), exc)
        self._give_up(message, exc, describe_error(exc), finish)

    def _give_up(self, message: Any, error: Exception, text: str, finish: Callable[[], object]) -> None:
        """Store a task's failure in the background. Celery's handler then logs and rejects it where acks are sent."""

        def store() -> None:
            try:
                fail_message(self.app, message, error)
            finally:
                self.acks.submit(reject)

        def reject() -> None:
            self.set_error_text(message, text, Ending.UNSTARTED)
            try:
                with deferring(self.endings):  # Celery stores the failure of an unknown task once more.
                    finish()
            except Exception:  # The error of a signal's receiver or of a lost connection must not stop the acks.
                log.exception("A task that cannot run was not reported")
                if not message.acknowledged:
                    message.reject_log_error(log, self.connection_errors)

        self.endings.submit(store, message)


class _Undecodable:
    """A message for Celery's handler of decode errors, whose ack would delete it."""

    def __init__(self, message: Any) -> None:
        self._message = message
        self.ack = message.reject

    def __getattr__(self, name: str) -> Any:
        return getattr(self._message, name)
