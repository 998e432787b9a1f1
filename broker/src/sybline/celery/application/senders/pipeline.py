"""Publishes tasks over AMQP with confirms, and sends the unconfirmed ones again after a failover (ADR-0064)."""

import socket
from collections import deque
from collections.abc import Callable
from functools import partial
from time import monotonic
from typing import Any, Final

from amqp.exceptions import ChannelError
from kombu.exceptions import OperationalError
from kombu.serialization import dumps
from kombu.transport.pyamqp import Channel

from sybline import limits
from sybline.amqp_codec.extensions import DUPLICATE_TEXT, NACK_REASON_CODE
from sybline.amqp_codec.sequences import SEQUENCE_HEADER
from sybline.celery.application.connections import BlockedWriteError, WatchedConnection, write_in_time
from sybline.celery.application.senders.outgoing import OutgoingTask
from sybline.celery.channels import check_broker, no_route_error, uses_amqp
from sybline.celery.mixins import extend
from sybline.client.amqp_workers.failover import RESPONSE_S, avoid
from sybline.client.amqp_workers.outages import JobWait
from sybline.client.amqp_workers.producers import Producer, ProducerPool

UNCONFIRMED_MAX: Final = 200  # It is within limits.AMQP_RESEND_WINDOW.
UNCONFIRMED_BYTES_MAX: Final = 4 << 20
_LARGE_BYTES: Final = 64 << 10
_POLL_S: Final = 0.005  # py-amqp reads before each publish, which takes a twentieth of a call's CPU time.


class _ConfirmChannel(Channel):  # type: ignore[misc]  # kombu is not checked
    """A channel only for pipelines. A confirm names a publish by its number, so all of them must be counted."""

    def __init__(self, connection: Any) -> None:
        super().__init__(connection)
        if connection.confirm_publish:  # py-amqp has set a variant that waits. Any other wrapper is a tracer's.
            del self.basic_publish
        self.watch = connection.watch
        self.task: OutgoingTask | None = None  # The one that kombu is publishing.
        self.on_return: Callable[..., object] | None = None  # That of its producer.
        self.published = 0
        self._next_poll_s = 0.0
        self.unconfirmed: dict[int, Callable[[bool], None]] = {}  # By number. Each is told whether it was acked.
        self.returned: dict[str | None, str] = {}  # The reply texts of returns, by correlation id.
        self.events["basic_ack"].add(partial(self._on_confirm, True))
        self.events["basic_nack"].add(partial(self._on_confirm, False))
        self.events["basic_return"].add(self._on_return)
        self.open()
        self.confirm_select()
        self.is_counting = True

    def open(self) -> None:
        self.is_counting = False  # py-amqp opens a channel again after an error, without confirms.
        super().open()

    @property
    def is_usable(self) -> bool:
        return bool(self.is_counting and self.is_open and self.connection and self.connection.connected)

    def basic_publish(self, message: Any, timeout: float | None = None, **options: Any) -> None:
        """Add the sequence header, after kombu and tracers have added theirs."""
        task, self.task, properties = self.task, None, message.properties
        if task is not None and task.number:
            properties["application_headers"] = {**message.headers, SEQUENCE_HEADER: task.number}
        connection, now_s = self.connection, monotonic()
        if len(message.body) > _LARGE_BYTES:
            _tolerate_slow_link(connection)
        connection.has_just_polled = now_s < self._next_poll_s
        if not connection.has_just_polled:
            self._next_poll_s = now_s + _POLL_S
        try:
            write_in_time(connection, partial(super().basic_publish, message, **options), timeout)
        finally:
            connection.has_just_polled = False

    def _on_confirm(self, is_acked: bool, tag: int, multiple: bool) -> None:
        self._next_poll_s = monotonic() + _POLL_S  # All that the member has sent before this confirm has been read.
        for number in [each for each in self.unconfirmed if each <= tag] if multiple else [tag]:
            self.unconfirmed.pop(number)(is_acked)

    def _on_return(self, error: Any, exchange: str, key: str, message: Any) -> None:
        self.returned[message.properties.get("correlation_id")] = error.reply_text
        if self.on_return is not None and error.reply_code != NACK_REASON_CODE:
            self.on_return(error, exchange, key, message)


def _find_confirm_channel(usual: Any) -> _ConfirmChannel:
    """Return the channel for pipelines on the connection of another channel. Open it if there is no usable one."""
    channel: _ConfirmChannel | None = getattr(usual.connection, "confirm_channel", None)
    if channel is None or not channel.is_usable:
        check_broker(usual)
        connection = extend(usual.connection, WatchedConnection)  # It may be the caller's own.
        for each in [each for each in connection.channels.values() if isinstance(each, _ConfirmChannel)]:
            each.close()
        channel = connection.confirm_channel = _ConfirmChannel(connection)
    return channel


def _tolerate_slow_link(connection: Any) -> None:
    """py-amqp has the kernel end a connection whose peer takes no bytes for a second, as a full tunnel does."""
    option = getattr(socket, "TCP_USER_TIMEOUT", None)  # Only Linux has it.
    if option is not None and connection.sock is not None and option not in (connection.socket_settings or ()):
        connection.sock.setsockopt(socket.IPPROTO_TCP, option, int(1000 * RESPONSE_S))


def can_pipeline(connection: Any) -> bool:
    """Return whether a kombu connection uses `amqp://` with confirms."""
    return uses_amqp(connection) and bool(connection.transport_options.get("confirm_publish", True))


def needs_own_channel(task: OutgoingTask) -> bool:
    """Return whether a task must stay on its caller's channel, which is the address of a direct reply."""
    return bool(task.options.get("reply_to") == limits.DIRECT_REPLY_TO)


def serialize(task: OutgoingTask) -> None:
    """Encode a task's body now, because the caller may change its arguments before it is sent again."""
    if not task.options.get("content_type"):
        content_type, encoding, task.body = dumps(task.body, serializer=task.options.get("serializer"))
        task.options |= {"content_type": content_type, "content_encoding": encoding}


class Pipeline:
    """The unconfirmed tasks of one producer: those of a batch, or a single one."""

    def __init__(
        self, producer: Any, numbers: ProducerPool, timeout_s: float | None = None, *, waits_for_alarm: bool = True
    ) -> None:
        self._producer, self._connection, self._default_timeout_s = producer, producer.connection, timeout_s
        self._number_pool, self._waits_for_alarm = numbers, waits_for_alarm
        self._numbers: Producer | None = None  # It is held while a task has one of its numbers.
        self._timeout_s = timeout_s
        self._channel: _ConfirmChannel | None = None
        self._open: dict[str | None, OutgoingTask] = {}  # By correlation id, in the order of the calls.
        self._unsent: deque[OutgoingTask] = deque()
        self._bytes = 0
        self._has_refusals = False
        self._rejection: Exception | None = None
        self._without_room: Exception | None = None  # The latest nack of a follow-up.
        self._room = JobWait()
        self.confirmed: deque[OutgoingTask] = deque()  # For the owner to take.

    def add(self, task: OutgoingTask) -> None:
        """Publish a serialized task. Wait only if too many are unconfirmed. After an error, call only `abort`."""
        # A declaration can close the channel. A return is recognized by its correlation id.
        if task.options.get("correlation_id") in self._open or self._find_undeclared(task):
            self.flush()
        self._take(task)
        self._run(UNCONFIRMED_MAX - 1)

    def _find_undeclared(self, task: OutgoingTask) -> list[Any]:
        """Read kombu's cache of declarations. kombu itself would first copy each queue and its exchange."""
        declared = self._connection.declared_entities
        return [each for each in task.options.get("declare") or () if hash(each) not in declared]

    def send(self, task: OutgoingTask) -> None:
        """Publish a single task, and wait for its confirm. After an error, Celery may call this again."""
        serialize(task)
        if not self._open:
            self._take(task)
        try:
            task.with_retries(self._producer, lambda: self._attempt_single(task))()
        finally:
            self.abort()  # After a confirm, this does nothing.

    def _attempt_single(self, task: OutgoingTask) -> None:
        try:
            self._advance(0)
        except TimeoutError:
            self._leave_member()
            raise
        except self._connection.channel_errors:
            if task.state == "unconfirmed" and self._channel is not None and not self._channel.is_counting:
                task.on_rejected()
            raise

    def _take(self, task: OutgoingTask) -> None:
        self._timeout_s = task.options.get("confirm_timeout") or task.options.get("timeout") or self._default_timeout_s
        self._open[task.options.get("correlation_id")] = task
        self._unsent.append(task)
        self._bytes += len(task.body)

    def flush(self) -> None:
        """Wait until all tasks are confirmed."""
        if self._open:
            self._run(0)

    @property
    def is_blocked(self) -> bool:
        """Whether the last member has announced an alarm."""
        return self._channel is not None and self._channel.watch.is_blocked

    def abort(self) -> None:
        """Drop the connection if it may be blocked, or in the middle of a frame."""
        if any(each.state != "rejected" for each in self._open.values()):
            self._drop_connection()
        self._release_numbers()

    def _drop_connection(self) -> None:
        self._connection.collect()
        self._producer.revive(self._connection)

    def _release_numbers(self) -> None:
        if self._numbers is not None and not any(each.number for each in self._open.values()):
            self._number_pool.release(self._numbers)
            self._numbers = None

    def _leave_member(self) -> None:
        """Drop the connection after the caller's own timeout. kombu's close would wait for the same confirm."""
        if self._channel is not None and (connection := self._channel.connection) is not None:
            if not connection.watch.is_blocked:
                avoid(connection.watch.address, "it has not confirmed a task in time")
            connection.collect()

    def _run(self, open_max: int) -> None:
        def attempt() -> None:
            try:
                self._advance(open_max)
            except TimeoutError as error:
                self._leave_member()
                if not self._is_own_timeout(error):
                    raise
                # kombu does not retry this error, which would multiply the timeout.
                why = (self._channel and self._channel.watch.alarm) or "it may have a resource alarm"
                text = f"the broker has confirmed no task for {self._timeout_s:g} seconds; {why}"
                raise OperationalError(text) from error

        next(reversed(self._open.values())).with_retries(self._producer, attempt)()

    def _is_own_timeout(self, error: TimeoutError) -> bool:
        """Tell the timeout of the batch from those of the kernel, of a login and of a declaration over TLS."""
        if (channel := self._channel) is None or self._timeout_s is None:
            return False
        return bool(channel.watch.is_blocked or (error.errno is None and channel.unconfirmed))

    def _advance(self, open_max: int) -> None:
        """Continue until at most `open_max` tasks are open. The wait for an alarm uses up no retry."""
        began_s = monotonic()
        while True:
            try:
                return self._write_and_read(open_max)
            except BlockedWriteError:
                if self._timeout_s is not None and monotonic() - began_s >= self._timeout_s:
                    raise
                self._drop_connection()
            except ChannelError:  # The member has responded to all earlier tasks.
                first = next((each for each in self._open.values() if each.state == "unconfirmed"), None)
                if first is None or not first.divert():
                    raise
                first.on_rejected()

    def _write_and_read(self, open_max: int) -> None:
        channel = self._ensure_channel()
        while self._has_refusals or self._unsent or len(self._open) > open_max or self._bytes > UNCONFIRMED_BYTES_MAX:
            if self._has_refusals and not channel.unconfirmed:
                self._start_over()
            elif self._unsent and not self._has_refusals:
                self._write(channel, self._unsent[0])
                self._unsent.popleft()
            elif self.is_blocked and not self._waits_for_alarm:
                raise OperationalError(channel.watch.alarm)
            else:
                channel.connection.drain_events(timeout=self._timeout_s)
        self._release_numbers()

    def _ensure_channel(self) -> _ConfirmChannel:
        if self._channel is None or not self._channel.is_usable:
            self._channel = None
            self._channel = _find_confirm_channel(self._producer.channel)
            self._queue_all()
        return self._channel

    def _queue_all(self) -> None:
        """Numbers must arrive in order, so a rejected task, which gets a new one, follows the unanswered ones."""
        self._unsent = deque(sorted(self._open.values(), key=lambda each: (not each.number, each.number)))

    def _start_over(self) -> None:
        """Queue the nacked and returned tasks again. The retry policy decides whether a rejection ends the batch."""
        self._connection.declared_entities.clear()  # A queue may have been deleted since its declaration.
        self._queue_all()
        self._has_refusals = False
        rejection, self._rejection = self._rejection, None
        if rejection is not None:
            raise rejection
        if (nack := self._without_room) is not None:
            self._without_room = None
            self._room.pause(nack)

    def _write(self, channel: _ConfirmChannel, task: OutgoingTask) -> None:
        if not task.number:
            self._numbers = self._numbers or self._number_pool.acquire()
            task.number = self._numbers.next_number()
        task.state, channel.task, channel.on_return = "unconfirmed", task, self._producer.on_return
        usual = self._producer.channel
        try:
            self._producer.channel = channel
            own = {"retry": False, "timeout": self._timeout_s, "declare": self._find_undeclared(task)}
            self._producer.publish(task.body, **(task.options | own))
        finally:
            self._producer.channel = usual
        if channel.task is task:  # A test has mocked kombu's publish, so no confirm will come.
            channel.task = None
            self._on_confirm(channel, task, True)
            return
        channel.published += 1
        channel.unconfirmed[channel.published] = partial(self._on_confirm, channel, task)

    def _on_confirm(self, channel: _ConfirmChannel, task: OutgoingTask, is_acked: bool) -> None:
        key = task.options.get("correlation_id")
        returned = channel.returned.pop(key, "")
        if is_acked and returned != "NO_ROUTE":
            task.on_confirmed(is_duplicate=returned == DUPLICATE_TEXT)
            self.confirmed.append(self._open.pop(key))
            self._bytes -= len(task.body)
            return
        task.on_rejected()
        self._has_refusals = True
        if not is_acked and task.waits_for_room:
            self._without_room = task.nack_error(returned)
        elif not is_acked:
            self._rejection = task.nack_error(returned)
        elif not task.was_unroutable:
            task.was_unroutable = True
        elif not task.divert():
            self._rejection = no_route_error(task.options["exchange"], task.options["routing_key"])
