"""Writes and reads the stream of revocations.

Its name and its routing key are among those of remote control, so whoever may revoke needs no further permission.
Members guard that route (A-16), so a record counts only if it has taken it.
"""

import logging
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from time import monotonic
from typing import Any, Final

import amqp

from sybline.celery.revocations.records import with_bounded_date
from sybline.jobs.revocations import ROUTING_KEY, STORED_AT_HEADER, stream_name

_ARGUMENTS: Final = {"x-max-age": "35D", "x-max-length-bytes": 4 * 2**20}
_OFFSET: Final = "x-stream-offset"
_PREFETCH: Final = 1_000
_CONFIRM_S: Final = 10.0
_SILENCE_S: Final = 20.0
_POLL_S: Final = 1.0
log = logging.getLogger(__name__)


class RevocationStream:
    """The stream of an application, on one kombu connection. Its methods raise the errors of that connection."""

    def __init__(self, app: Any, connection: Any) -> None:
        self._connection, self._exchange = connection, app.control.mailbox.reply_exchange
        self.name = stream_name(app.control.mailbox.exchange.name)
        self._now = app.now
        self.is_followed = False
        self.next_offset = 0
        self.last_record: bytes | None = None  # The one before `next_offset`.
        self._end_offset = 0  # Where `catch_up` ends.

    def _accept(self, record: bytes, exchange: str, key: str, stored_s: float | None) -> Iterator[bytes]:
        """Yield a record with a credible date, unless it has come by another binding."""
        # The former transport sybline:// has stored its records with the whole route as their routing key.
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

    def append(self, records: Iterable[bytes]) -> None:
        """Store records. The first one creates the stream, so an application that never revokes has none."""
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
        """Have the records from an offset on passed to a function, if the stream exists."""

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
        """Return those of the retained records, or None if there is no stream. AMQP reports only their count."""
        with self._connection.channel() as channel, suppress(amqp.NotFound):
            if not (count := channel.queue_declare(self.name, passive=True).message_count):
                return range(0)
            return range(first := self._receive_one(channel, "first").headers[_OFFSET], first + count)
        return None

    def _read_record(self, offset: int) -> bytes:
        """Return the first retained record from an offset on, which must exist."""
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
