"""Writes and reads the stream of revocations, over either transport.

Its name and its routing key are among those of remote control, so whoever may revoke needs no further permission.
Members guard that route (A-16), so a record counts only if it has taken it.
"""

import logging
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from time import monotonic
from typing import Any, Final

import amqp

from sybline.celery.links import AmqpLink, link_of
from sybline.celery.revocations.records import with_bounded_date
from sybline.jobs.revocations import ROUTING_KEY, STORED_AT_HEADER, stream_name

_ARGUMENTS: Final = {"x-max-age": "35D", "x-max-length-bytes": 4 * 2**20}
_OFFSET: Final = "x-stream-offset"
_PREFETCH: Final = 1_000
_CONFIRM_S: Final = 10.0
_SILENCE_S: Final = 20.0
_POLL_S: Final = 1.0
log = logging.getLogger(__name__)


class RevocationStream(ABC):
    """The stream of an application, on one kombu connection. Its methods raise the errors of that connection."""

    def __init__(self, app: Any, connection: Any) -> None:
        self._connection, self._exchange = connection, app.control.mailbox.reply_exchange
        self.name = stream_name(app.control.mailbox.exchange.name)
        self._now = app.now
        self.is_followed = False
        self.next_offset = 0
        self.last_record: bytes | None = None  # The one before `next_offset`.
        self._end_offset = 0  # Where `catch_up` ends.

    @abstractmethod
    def append(self, records: Iterable[bytes]) -> None:
        """Store records. The first one creates the stream, so an application that never revokes has none."""

    @abstractmethod
    def follow(self, on_record: Callable[[bytes], None], offset: int = 0) -> None:
        """Have the records from an offset on passed to a function, if the stream exists."""

    def close(self) -> None:
        """Stop what would outlive the connection."""
        self.is_followed = False

    @abstractmethod
    def _read_offsets(self) -> range | None:
        """Return those of the retained records, or None if there is no stream."""

    @abstractmethod
    def _read_record(self, offset: int) -> bytes:
        """Return the first retained record from an offset on, which must exist."""

    @abstractmethod
    def _wait_for_record(self) -> None:
        """Wait for up to `_POLL_S`."""

    def _accept(self, record: bytes, exchange: str, key: str, stored_s: float | None) -> Iterator[bytes]:
        """Yield a record with a credible date, unless it has come by another binding."""
        if (f"{exchange}/{key}" if exchange else key) != f"{self._exchange.name}/{ROUTING_KEY}":
            log.warning("%s has a message with the routing key %r, which is no revocation", self.name, key)
            return
        now_s = self._now().timestamp()
        yield with_bounded_date(record, now_s, now_s if stored_s is None else stored_s)

    def catch_up(self, on_record: Callable[[bytes], None], offset: int, last_record: bytes | None = None) -> None:
        """Follow the stream from where an earlier connection has left it, and wait for the records that exist now.

        A new or a restored stream has another record than `last_record` before that offset, and is read from its start.
        """
        self.next_offset, self.last_record = offset, last_record
        if (offsets := self._read_offsets()) is None:
            return
        self._end_offset = offsets.stop if offsets else 0
        if offset - 1 not in offsets or (last_record is not None and self._read_record(offset - 1) != last_record):
            offset = 0
        self.follow(on_record, offset)
        progress_s = monotonic()
        while self.is_followed and (before := self.next_offset) < self._end_offset:
            self._wait_for_record()
            if self.next_offset > before:
                progress_s = monotonic()
            elif monotonic() - progress_s > _SILENCE_S:
                self._read_offsets()  # This raises if the connection is the cause.
                log.error("%s delivers nothing from offset %d on, so revoked tasks may run", self.name, before)
                return


def open_stream(app: Any, connection: Any) -> RevocationStream:
    """Return the stream for a connection to Sybline."""
    return (_AmqpStream if isinstance(link_of(connection), AmqpLink) else _GrpcStream)(app, connection)


class _AmqpStream(RevocationStream):
    def append(self, records: Iterable[bytes]) -> None:
        channel = self._connection.channel()  # The application's channel counts its own confirms.
        self._exchange(channel).declare()
        try:
            channel.queue_bind(self.name, self._exchange.name, ROUTING_KEY)
        except amqp.NotFound:  # py-amqp has opened the channel again.
            arguments = {"x-queue-type": "stream", **_ARGUMENTS}
            channel.queue_declare(self.name, durable=True, auto_delete=False, arguments=arguments)
            channel.queue_bind(self.name, self._exchange.name, ROUTING_KEY)
        for record in records:
            route = self._exchange.name, ROUTING_KEY
            channel.basic_publish_confirm(amqp.Message(record), *route, mandatory=True, timeout=_CONFIRM_S)
        channel.close()

    def follow(self, on_record: Callable[[bytes], None], offset: int = 0) -> None:
        def on_message(message: Any) -> None:
            route, stored = message.delivery_info, message.headers.get(STORED_AT_HEADER)
            if "x-death" not in message.headers:  # A queue's owner chooses the route of its dead letters.
                stored_s = int(stored) if str(stored).isdecimal() else None
                for each in self._accept(bytes(message.body or b""), route["exchange"], route["routing_key"], stored_s):
                    on_record(each)
            self.next_offset, self.last_record = message.headers[_OFFSET] + 1, bytes(message.body or b"")
            if self.next_offset >= self._end_offset or message.delivery_tag % (_PREFETCH // 2) == 0:
                channel.basic_ack(message.delivery_tag, multiple=True)

        def on_cancel(_tag: str) -> None:
            self.is_followed, self.next_offset, self._end_offset = False, 0, 0

        channel, self.next_offset = self._connection.channel(), offset
        channel.auto_decode = False
        channel.basic_qos(0, _PREFETCH, False)
        try:
            channel.basic_consume(self.name, callback=on_message, arguments={_OFFSET: offset}, on_cancel=on_cancel)
        except amqp.ChannelError as error:
            channel.close()
            if not isinstance(error, amqp.NotFound):
                raise
        else:
            self.is_followed = True

    def _read_offsets(self) -> range | None:
        """AMQP reports only a count, so this also reads the oldest record."""
        with self._connection.channel() as channel, suppress(amqp.NotFound):
            if not (count := channel.queue_declare(self.name, passive=True).message_count):
                return range(0)
            return range(first := self._receive_one(channel, "first").headers[_OFFSET], first + count)
        return None

    def _read_record(self, offset: int) -> bytes:
        with self._connection.channel() as channel:
            channel.auto_decode = False
            return bytes(self._receive_one(channel, offset).body or b"")

    def _receive_one(self, channel: Any, start: int | str) -> Any:
        received, ends_s = list[Any](), monotonic() + _SILENCE_S
        channel.basic_qos(0, 1, False)
        channel.basic_consume(self.name, callback=received.append, arguments={_OFFSET: start})
        while not received:
            if monotonic() > ends_s:
                raise TimeoutError(f"{self.name} does not deliver its record at offset {start}")
            self._wait_for_record()
        return received[0]

    def _wait_for_record(self) -> None:
        with suppress(TimeoutError):
            self._connection.drain_events(timeout=_POLL_S)


class _GrpcStream(RevocationStream):
    def _use_client(self) -> Any:
        return self._connection.connection.shared.use_client()

    def append(self, records: Iterable[bytes]) -> None:
        key = f"{self._exchange.name}/{ROUTING_KEY}"
        with self._use_client() as broker:
            if self._read_offsets() is None:
                broker.create_queue(self.name, key=key, queue_type="stream", arguments=_ARGUMENTS)
            broker.bind(self.name, key)
            for record in records:
                broker.publish(key, record)

    def follow(self, on_record: Callable[[bytes], None], offset: int = 0) -> None:
        if self._read_offsets() is None:
            return
        self._open_consumer(offset)
        self._has_record, self.is_followed = threading.Event(), True
        threading.Thread(target=self._read, args=(on_record,), name="sybline revocations", daemon=True).start()

    def _open_consumer(self, offset: int) -> None:
        with self._use_client() as broker:
            self._consumer = broker.consume(self.name, start=offset or "first", prefetch=_PREFETCH)
        self.next_offset = offset

    def _read_history(self, on_record: Callable[[bytes], None]) -> bool:
        """Read until the consumer ends, and return whether the cause is that the cluster's history has changed."""
        try:
            for message in self._consumer:
                if message.dead_letter is None:
                    stored_s = message.published_at.timestamp()
                    for each in self._accept(message.body, message.exchange, message.routing_key, stored_s):
                        on_record(each)
                self.next_offset, self.last_record = message.offset + 1, message.body
                self._has_record.set()
                message.ack()
        except self._connection.channel_errors as error:
            if getattr(error, "reason", "") != "HISTORY_CHANGED":
                raise
            return True
        return False

    def _read(self, on_record: Callable[[bytes], None]) -> None:
        try:
            while self._read_history(on_record) and self.is_followed:
                self._consumer.close()
                self._open_consumer(0)
                if not self.is_followed:  # `close` may have missed the new consumer.
                    self._consumer.close()
        except self._connection.channel_errors as error:
            if self.is_followed:
                log.warning("This worker no longer reads %s, until the next revocation: %s", self.name, error)
        finally:
            self.is_followed = False

    def close(self) -> None:
        if self.is_followed:
            self.is_followed = False
            self._consumer.close()

    def _read_offsets(self) -> range | None:
        try:
            with self._use_client() as broker:
                return broker.queue_info(self.name).offsets or range(0)
        except self._connection.channel_errors as error:
            if getattr(error, "reason", "") != "QUEUE_NOT_FOUND":
                raise
        return None

    def _read_record(self, offset: int) -> bytes:
        with self._use_client() as broker, broker.consume(self.name, start=offset, prefetch=1) as consumer:
            return bytes(consumer.receive(timeout=_SILENCE_S).body)

    def _wait_for_record(self) -> None:
        self._has_record.wait(_POLL_S)
        self._has_record.clear()
