"""Lets the tasks of a worker with `setup` outlast its `amqp://` connection (ADR-0071)."""

import logging
import warnings
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any

from amqp.exceptions import AMQPError, ConsumerCancelled, RecoverableConnectionError
from celery.exceptions import CPendingDeprecationWarning
from celery.worker import state

from sybline.amqp_codec import extensions
from sybline.celery.application.workers.locks import RetryingBlueprint
from sybline.celery.application.workers.notices import watch_cancels
from sybline.celery.application.workers.pooled import keeping_pooled, list_pooled
from sybline.celery.application.workers.stopping import StoppingConsumer
from sybline.celery.application.workers.unknown_tasks import UnknownTasks
from sybline.celery.channels import lease_of
from sybline.celery.mixins import Extension, extend, with_mixin
from sybline.client.amqp_workers.failover import Send, current_send, raise_if_stopping
from sybline.client.amqp_workers.leases import Lease, LeaseChannel, Verdict, WorkerLeases, send_verdict
from sybline.client.amqp_workers.resuming import RefusedError, ResumeOptions, Resumer
from sybline.jobs.cancelling import LINEAGE_HEADER
from sybline.jobs.origins import origin_of

log = logging.getLogger(__name__)


class ResumingConsumer(StoppingConsumer):
    """The part of `JobConsumer` that handles a lost connection."""

    Blueprint: Any
    app: Any
    connection: Any
    initial_prefetch_count: int
    unknown_tasks: UnknownTasks

    def __init__(self, on_task_request: Callable[[Any], object], *values: Any, **options: Any) -> None:
        app = options["app"]
        chosen = ResumeOptions(app.sybline_options.silence_s, app.sybline_options.grace_s)
        self.resumer = Resumer(chosen, partial(_ResumingConnection, self))
        self._resumable: Any = None  # The channel of the tasks.
        self._has_lost_connection, self.lost_address = False, ""
        self.Blueprint = with_mixin(self.Blueprint, RetryingBlueprint)
        super().__init__(partial(_start_unless_released, on_task_request), *values, **options)

    def ensure_connected(self, conn: Any) -> Any:
        token = raise_if_stopping.set(state.maybe_shutdown)  # Celery calls that only after all our attempts.
        try:
            with self.resumer.connecting():
                connection = self._inherited.ensure_connected(conn)
        finally:
            raise_if_stopping.reset(token)
        if (silence_s := self.resumer.options.silence_s) and (watch := self._find_watch(connection)):
            watch.worker_limit_s = silence_s
        if self._can_resume_on(connection):
            connection.connection.is_reopened = True
        return connection

    def _find_watch(self, connection: Any) -> Any:
        return getattr(connection.connection, "watch", None) if self.uses_amqp else None

    @property
    def can_resume(self) -> bool:
        """Whether the tasks of the current connection outlast it."""
        return self._can_resume_on(self.connection)

    def _can_resume_on(self, connection: Any) -> bool:
        conf = self.app.conf
        # Resuming leaves a member early, which would end a worker that never reconnects.
        is_wanted = conf.broker_connection_retry and not conf.worker_cancel_long_running_tasks_on_connection_loss
        is_watched = is_wanted and self._find_watch(connection)
        return bool(is_watched and extensions.RESUME_CAPABILITY in connection.connection.client_properties)

    def start_resumable_channel(self) -> None:
        """Have the tasks come with receipts. Call this once they have their channel."""
        self.resumer.on_reconnect(is_resumable=self.can_resume)
        self._resumable, self.keepalive.resumes_tasks = None, self.can_resume
        if self.uses_amqp:
            watch_cancels(self, self.task_consumer.channel, is_resumable=self.can_resume)
        if self.can_resume:
            connection, channel = self.connection.connection, extend(self.task_consumer.channel, _ResumableChannel)
            channel.leases, channel.by_tag = self.resumer.leases, {}
            channel.leased = LeaseChannel(connection.client_properties, connection.sock.fileno())
            connection.on_lost = partial(self._resume, channel.leased, connection.watch)
            connection.watch.worker_limit_s = self.resumer.silence_s
            self._resumable = channel
            self.keepalive.start()
            # Celery would advise cancelling tasks, as they "cannot be acknowledged", in the name of this module.
            warnings.filterwarnings("ignore", category=CPendingDeprecationWarning, module=__name__)
            channel.queue_declare(extensions.RESUME_QUEUE, passive=True, arguments=self.resumer.arguments)

    def _resume(self, leased: LeaseChannel, watch: Any) -> None:
        self.lost_address = watch.address
        self.resumer.lose(leased, watch.silent_s)

    def create_task_handler(self, *values: Any, **options: Any) -> Callable[[Any], object]:
        handle, channel = super().create_task_handler(*values, **options), self._resumable
        return handle if channel is None else lambda message: handle(message) if channel.receive(message) else None

    def on_connection_error_after_connected(self, exc: Exception) -> None:
        self._has_lost_connection = True
        if isinstance(exc, ConsumerCancelled):  # Its queue was deleted.
            for lease in self.resumer.leases.list_open():
                if (job := lease.job) is not None and job.message.delivery_info.get("consumer_tag") == exc.reply_text:
                    lease.is_deleted = True
        self._inherited.on_connection_error_after_connected(exc)

    def on_close(self) -> None:
        """Release the tasks that Celery drops, because it expects the broker to deliver them again."""
        has_lost, self._has_lost_connection = self._has_lost_connection, False
        if not has_lost:
            self._inherited.on_close()
            return
        with keeping_pooled(self):
            self._inherited.on_close()
        self.unknown_tasks.stop()
        self.acks.flush_outside_loop()
        pooled = list_pooled()
        for lease in self.resumer.leases.list_open():
            if (request := lease.job) is None or not (request in pooled or request.has_begun):
                self.resumer.leases.settle(lease, "release")

    def shutdown(self) -> None:
        try:
            self.acks.flush_outside_loop()
            if self._resumable is not None:
                self._confirm_acks(self._resumable)
            super().shutdown()
        finally:
            self.resumer.close()

    def _confirm_acks(self, channel: Any) -> None:
        """Learn whether the member has committed the last acks. If not, another one gets them."""
        if (connection := channel.connection) is None or channel.leased.is_lost:
            return
        try:
            with Send():
                channel.queue_declare(extensions.RESUME_QUEUE, passive=True)
        except AMQPError, OSError:
            connection.collect()
        else:
            connection.on_lost = partial(self.resumer.finish, channel.leased)


def _start_unless_released(start: Callable[[Any], object], request: Any) -> None:
    """Not every release of Celery cancels the timer of a task that it drops."""
    if (lease := lease_of(request.message)) is not None and lease.verdict == "release":
        state.task_ready(request)
    else:
        start(request)


class _ResumableChannel(Extension):
    """A mixin for py-amqp's channel, whose acks go to the connection that has their messages by then."""

    connection: Any
    leases: WorkerLeases
    leased: LeaseChannel
    by_tag: dict[int, Lease]

    def receive(self, message: Any) -> bool:
        """Note a delivery, and return whether its task is to start."""
        origin = origin_of(message.headers)
        if (receipt := message.headers.pop(extensions.RECEIPT_HEADER, None)) is None:  # It comes from a stream.
            return True
        message.headers[LINEAGE_HEADER] = str(origin)  # Its result, its retries, its links and its copies take it.
        lease = self.leases.receive(self.leased, receipt, partial(self._send, tag := message.delivery_tag))
        if lease is not None:
            message.sybline_lease = self.by_tag[tag] = lease
        return lease is not None

    def basic_ack(self, delivery_tag: int, multiple: bool = False) -> Any:
        if delivery_tag not in self.by_tag:
            return self._inherited.basic_ack(delivery_tag, multiple)
        for tag in [each for each in tuple(self.by_tag) if each <= delivery_tag] if multiple else (delivery_tag,):
            self.leases.settle(self.by_tag.pop(tag), "ack")
        return None

    def basic_reject(self, delivery_tag: int, requeue: bool) -> Any:
        if delivery_tag not in self.by_tag:
            return self._inherited.basic_reject(delivery_tag, requeue)
        return self.leases.settle(self.by_tag.pop(delivery_tag), "requeue" if requeue else "reject")

    def _send(self, tag: int, verdict: Verdict, error: str) -> None:
        declare, connection = partial(self._inherited.queue_declare, passive=True, nowait=True), self.connection
        try:
            if verdict == "release":
                declare(extensions.RESUME_QUEUE, arguments={"release": [tag]})
            else:
                send_verdict(tag, error, declare, partial(_settle, self._inherited, tag, verdict))
        except AMQPError, OSError:  # The verdict is sent again on another connection.
            if connection is not None:
                connection.lose()


def _settle(channel: Any, tag: int, verdict: Verdict) -> None:
    if verdict == "ack":
        channel.basic_ack(tag, multiple=False)
    else:
        channel.basic_reject(tag, requeue=verdict == "requeue")


@contextmanager
def _translating_errors() -> Iterator[None]:
    try:
        yield
    except RecoverableConnectionError as error:
        raise ConnectionError(str(error)) from error
    except AMQPError as error:
        raise RefusedError(str(error)) from error


class _ResumingConnection:
    """The `ResumingConnection` of py-amqp."""

    def __init__(self, consumer: Any) -> None:
        # A blocked worker notices a close late. By then a stopping member admits it again, and would wait for its jobs.
        if (send := current_send.get()) is not None:
            send.last_address = consumer.lost_address
        self._client = consumer.app.connection_for_read(heartbeat=consumer.app.conf.broker_heartbeat)
        with _translating_errors():
            self._client.ensure_connection(max_retries=0, reraise_as_library_errors=False)
            self._connection = connection = self._client.connection
            consumer.keepalive.pulse.watch(connection)
            self._channel = connection.channel()
            watch_cancels(consumer, self._channel)
        self.channel = LeaseChannel(connection.client_properties, connection.sock.fileno())
        self.capabilities = connection.server_properties["capabilities"]
        connection.on_lost = lambda: None  # The socket then outlives `collect`.

    @_translating_errors()
    def declare(self, queue: str, arguments: dict[str, Any]) -> int:
        self._connection.renew_token()  # The resumer calls this every second, for as long as it has leases here.
        return int(self._channel.queue_declare(queue, passive=True, arguments=arguments).message_count)

    @_translating_errors()
    def get(self, queue: str) -> tuple[int, str] | None:
        message = self._channel.basic_get(queue)
        return None if message is None else (message.delivery_tag, message.headers[extensions.RECEIPT_HEADER])

    @_translating_errors()
    def settle(self, tag: int, verdict: Verdict) -> None:
        _settle(self._channel, tag, verdict)

    @_translating_errors()
    def close(self) -> None:
        self._connection.close()

    def abandon(self) -> None:
        with suppress(AMQPError, OSError):
            self._connection.collect()
