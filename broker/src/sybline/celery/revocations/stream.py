"""Reads the stream in which senders and workers of 0.11.0 store revocations.

A record has a time and keys, one on each line. Members guard its route (A-16), so it counts only if it has taken that.
"""

import logging
from contextlib import suppress
from time import monotonic
from typing import Any, Final

import amqp

from sybline.celery.revocations.records import RevokedKeys
from sybline.clock import SystemClock
from sybline.jobs.revocations import ROUTING_KEY, STORED_AT_HEADER, stream_name

_OFFSET: Final = "x-stream-offset"
_PREFETCH: Final = 1_000
_SILENCE_S: Final = 20.0
_POLL_S: Final = 1.0
log = logging.getLogger(__name__)


class RevocationStream:
    """The stream of an application. `catch_up` raises the errors of its kombu connection."""

    def __init__(self, app: Any) -> None:
        self.name, self.revoked = stream_name(app.control.mailbox.exchange.name), RevokedKeys()
        self._route = f"{app.control.mailbox.reply_exchange.name}/{ROUTING_KEY}"
        self._connection: Any = None
        self._next_offset = self._end_offset = 0
        self._last_record: bytes | None = None  # The one before `_next_offset`.

    def catch_up(self, connection: Any) -> None:
        """Follow the stream from where an earlier connection has left it, and wait for the records that exist now.

        A new or a restored stream has another record before that offset, and is read from its start.
        """
        self._connection = connection
        if not (offsets := self._read_offsets()):
            return
        self._end_offset, last = offsets.stop, self._next_offset - 1
        if last not in offsets or self._read_record(last) != self._last_record:
            self._next_offset = 0
        channel, progress_s = connection.channel(), monotonic()
        channel.auto_decode = False
        channel.basic_qos(0, _PREFETCH, False)
        start = {_OFFSET: self._next_offset}
        channel.basic_consume(self.name, callback=self._on_message, arguments=start, on_cancel=self._on_deleted)
        while (before := self._next_offset) < self._end_offset:
            self._wait_for_record()
            if self._next_offset > before:
                progress_s = monotonic()
            elif monotonic() - progress_s > _SILENCE_S:
                self._read_offsets()  # This raises if the connection is the cause.
                log.error("%s delivers nothing from offset %d on, so revoked tasks may run", self.name, before)
                return

    def _on_deleted(self, _tag: str) -> None:
        self._next_offset = self._end_offset = 0

    def _on_message(self, message: Any) -> None:
        self._next_offset, self._last_record = message.headers[_OFFSET] + 1, bytes(message.body or b"")
        if self._next_offset >= self._end_offset or message.delivery_tag % (_PREFETCH // 2) == 0:
            message.channel.basic_ack(message.delivery_tag, multiple=True)
        # The former transport sybline:// has stored its records with the whole route as their routing key.
        route = "/".join(filter(None, (message.delivery_info["exchange"], message.delivery_info["routing_key"])))
        if route == self._route and "x-death" not in message.headers:  # A queue's owner routes its dead letters.
            with suppress(ValueError):
                date, *keys = self._last_record.decode().split("\n")
                # A date in the future would cover all tasks that are sent until then.
                is_early = int(date) > SystemClock().wall_ms() / 1000
                self.revoked.add(keys, int(message.headers.get(STORED_AT_HEADER, 0) if is_early else date))
                return
        log.warning("%s has a message that is no revocation: %r", self.name, self._last_record[:100])

    def _read_offsets(self) -> range:
        """Return those of the retained records, if there is a stream. AMQP reports only their count."""
        with self._connection.channel() as channel, suppress(amqp.NotFound):
            if count := channel.queue_declare(self.name, passive=True).message_count:
                return range(first := self._receive_one(channel, "first").headers[_OFFSET], first + count)
        return range(0)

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
