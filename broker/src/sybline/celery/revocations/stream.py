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
    def _wait_for_record(self) -> None:
        """Wait for up to `_POLL_S`."""

    def _accept(self, record: bytes, exchange: str, key: str, stored_s: float | None) -> Iterator[bytes]:
        """Yield a record with a credible date, unless it has come by another binding."""
        if (f"{exchange}/{key}" if exchange else key) != f"{self._exchange.name}/{ROUTING_KEY}":
            log.warning("%s has a message with the routing key %r, which is no revocation", self.name, key)
            return
        now_s = self._now().timestamp()
        yield with_bounded_date(record, now_s, now_s if stored_s is None else stored_s)

    def catch_up(self, on_record: Callable[[bytes], None], offset: int) -> None:
        """Follow the stream from where an earlier connection has left it, and wait for the records that exist now."""
        self.next_offset = offset
        if (offsets := self._read_offsets()) is None:
            return
        self._end_offset = offsets.stop if offsets else 0
        self.follow(on_record, offset if offset <= offsets.stop else 0)  # The stream may be a new or a restored one.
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
            self.next_offset = message.headers[_OFFSET] + 1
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
            count, oldest = channel.queue_declare(self.name, passive=True).message_count, list[Any]()
            if not count:
                return range(0)
            channel.basic_qos(0, 1, False)
            channel.basic_consume(self.name, callback=oldest.append, arguments={_OFFSET: "first"})
            ends_s = monotonic() + _SILENCE_S
            while not oldest:
                if monotonic() > ends_s:
                    raise TimeoutError(f"{self.name} does not deliver its oldest record")
                self._wait_for_record()
            return range(first := oldest[0].headers[_OFFSET], first + count)
        return None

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
        with self._use_client() as broker:
            self._consumer = broker.consume(self.name, start=offset or "first", prefetch=_PREFETCH)
        self._has_record, self.is_followed, self.next_offset = threading.Event(), True, offset
        threading.Thread(target=self._read, args=(on_record,), name="sybline revocations", daemon=True).start()

    def _read(self, on_record: Callable[[bytes], None]) -> None:
        try:
            for message in self._consumer:
                if message.dead_letter is None:
                    stored_s = message.published_at.timestamp()
                    for each in self._accept(message.body, message.exchange, message.routing_key, stored_s):
                        on_record(each)
                self.next_offset = message.offset + 1
                self._has_record.set()
                message.ack()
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

    def _wait_for_record(self) -> None:
        self._has_record.wait(_POLL_S)
        self._has_record.clear()
