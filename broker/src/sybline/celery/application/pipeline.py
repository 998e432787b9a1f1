"""Publishes tasks over AMQP without waiting for each confirm, and sends the unconfirmed ones again after a failover."""

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from amqp.exceptions import RecoverableChannelError, RecoverableConnectionError
from kombu.exceptions import InconsistencyError, OperationalError
from kombu.serialization import dumps
from kombu.transport.pyamqp import Channel

from sybline.amqp_codec.extensions import DUPLICATE_TEXT
from sybline.celery.application.outgoing import OutgoingTask
from sybline.celery.links import NO_QUEUE_TEXT, AmqpLink

UNCONFIRMED_MAX: Final = 200  # So many tasks can repeat after a lost connection.
UNCONFIRMED_BYTES_MAX: Final = 4 << 20


class _ConfirmChannel(Channel):  # type: ignore[misc]  # kombu is not checked
    """A channel only for pipelines. A confirm names a publish by its number, so all of them must be counted."""

    def __init__(self, connection: Any) -> None:
        super().__init__(connection)
        self.__dict__.pop("basic_publish", None)  # With `confirm_publish`, this is a variant that waits.
        self.published = 0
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
        return bool(self.is_counting and self.is_open and self.connection.connected)

    def _on_confirm(self, is_acked: bool, tag: int, multiple: bool) -> None:
        for number in [each for each in self.unconfirmed if each <= tag] if multiple else [tag]:
            self.unconfirmed.pop(number)(is_acked)

    def _on_return(self, error: Any, _exchange: str, _key: str, message: Any) -> None:
        self.returned[message.properties.get("correlation_id")] = error.reply_text


def serialize(task: OutgoingTask) -> None:
    """Encode a task's body now, because the caller may change its arguments before it is sent again."""
    if not task.options.get("content_type"):
        content_type, encoding, task.body = dumps(task.body, serializer=task.options.get("serializer"))
        task.options |= {"content_type": content_type, "content_encoding": encoding}


class Pipeline:
    """The unconfirmed tasks of one producer. After an error, only `abort` may be called."""

    def __init__(self, producer: Any, timeout_s: float | None) -> None:
        self._producer, self._default_timeout_s = producer, timeout_s
        self._timeout_s = timeout_s
        self._channel: _ConfirmChannel | None = None
        self._open: dict[str | None, OutgoingTask] = {}  # By correlation id, in the order of the calls.
        self._unsent: deque[OutgoingTask] = deque()
        self._bytes = 0
        self._has_refusals = False
        self._rejection: Exception | None = None
        self.confirmed: deque[OutgoingTask] = deque()  # For the owner to take.

    def add(self, task: OutgoingTask) -> None:
        """Publish a serialized task. Wait only if too many are unconfirmed."""
        declared, key = self._producer.connection.declared_entities, task.options.get("correlation_id")
        # A declaration can close the channel, and has no timeout. A return is recognized by its correlation id.
        if key in self._open or any(hash(each) not in declared for each in task.options.get("declare") or ()):
            self.flush()
        self._timeout_s = task.options.get("confirm_timeout") or task.options.get("timeout") or self._default_timeout_s
        self._open[key] = task
        self._unsent.append(task)
        self._bytes += len(task.body)
        self._run(UNCONFIRMED_MAX - 1)

    def flush(self) -> None:
        """Wait until all tasks are confirmed."""
        if self._open:
            self._run(0)

    def abort(self) -> None:
        """Drop the connection if it may be blocked, or in the middle of a frame."""
        if any(each.state == "unconfirmed" for each in self._open.values()):
            self._producer.connection.collect()
            self._producer.revive(self._producer.connection)

    def _run(self, open_max: int) -> None:
        def attempt() -> None:
            try:
                self._advance(open_max)
            except (TimeoutError, RecoverableConnectionError, RecoverableChannelError) as error:
                is_timeout = isinstance(error, TimeoutError) or isinstance(error.__context__, TimeoutError)
                if not is_timeout or self._channel is None or self._timeout_s is None:
                    raise
                # kombu does not retry this error. During an alarm, each retry could store the tasks once more.
                text = f"the broker has confirmed no task for {self._timeout_s:g} seconds; it may have a resource alarm"
                raise OperationalError(text) from error

        next(reversed(self._open.values())).with_retries(self._producer, attempt)()

    def _advance(self, open_max: int) -> None:
        channel = self._ensure_channel()
        while self._has_refusals or self._unsent or len(self._open) > open_max or self._bytes > UNCONFIRMED_BYTES_MAX:
            if self._has_refusals and not channel.unconfirmed:
                self._start_over()
            elif self._unsent and not self._has_refusals:
                self._write(channel, self._unsent[0])
                self._unsent.popleft()
            else:
                channel.connection.drain_events(timeout=self._timeout_s)

    def _ensure_channel(self) -> _ConfirmChannel:
        if self._channel is None or not self._channel.is_usable:
            self._channel = None
            AmqpLink().check_broker(self._producer.channel)
            connection = self._producer.channel.connection
            own = (each for each in connection.channels.values() if isinstance(each, _ConfirmChannel))
            self._channel = next((each for each in own if each.is_usable), None) or _ConfirmChannel(connection)
            self._unsent = deque(self._open.values())
        return self._channel

    def _start_over(self) -> None:
        """Queue the nacked and returned tasks again. The retry policy decides whether a rejection ends the batch."""
        self._producer.connection.declared_entities.clear()  # A queue may have been deleted since its declaration.
        self._unsent, self._has_refusals = deque(self._open.values()), False
        rejection, self._rejection = self._rejection, None
        if rejection is not None:
            raise rejection

    def _write(self, channel: _ConfirmChannel, task: OutgoingTask) -> None:
        on_confirm = partial(self._on_confirm, channel, task, task.state == "unconfirmed")
        task.state = "unconfirmed"
        usual, self._producer.channel = self._producer.channel, channel
        try:
            self._producer.publish(
                task.body, **(task.options_for(self._producer) | {"retry": False, "timeout": self._timeout_s})
            )
        finally:
            self._producer.channel = usual
        channel.published += 1
        channel.unconfirmed[channel.published] = on_confirm

    def _on_confirm(self, channel: _ConfirmChannel, task: OutgoingTask, may_be_stored: bool, is_acked: bool) -> None:
        key = task.options.get("correlation_id")
        returned = channel.returned.pop(key, "")
        if is_acked and not (returned == "NO_ROUTE" and task.options.get("declare")):
            task.state = "duplicate" if returned == DUPLICATE_TEXT else "stored"
            self.confirmed.append(self._open.pop(key))
            self._bytes -= len(task.body)
            return
        task.state, self._has_refusals = "unconfirmed" if may_be_stored else "rejected", True
        if not is_acked:
            self._rejection = task.nack_error()
        elif task.was_unroutable:
            self._rejection = InconsistencyError(NO_QUEUE_TEXT)
        else:
            task.was_unroutable = True
