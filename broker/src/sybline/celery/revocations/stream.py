"""Writes and reads the stream of revocations, over either transport.

Its name and its routing key are among those of remote control, so whoever may revoke needs no further permission.
"""

import logging
import threading
from collections.abc import Callable, Iterable
from contextlib import suppress
from time import monotonic
from typing import Any, Final

import amqp

from sybline.celery.links import AmqpLink, link_of

_ARGUMENTS: Final = {"x-max-age": "35D", "x-max-length-bytes": 8 * 2**20}
_ROUTING_KEY: Final = "revoked"
_PREFETCH: Final = 1_000
_CONFIRM_S: Final = 10.0
_SILENCE_S: Final = 20.0
_RECOUNT_S: Final = 1.0
log = logging.getLogger(__name__)


class RevocationStream:
    """The stream of an application, on one kombu connection. Its methods raise the errors of that connection."""

    def __init__(self, app: Any, connection: Any) -> None:
        self._connection, self._exchange = connection, app.control.mailbox.reply_exchange
        self.name = f"revoked.{app.control.mailbox.exchange.name}"
        self.is_followed = False
        self._received = 0

    def append(self, records: Iterable[bytes]) -> None:
        """Store records. The first one creates the stream, so an application that never revokes has none."""
        raise NotImplementedError

    def follow(self, on_record: Callable[[bytes], None]) -> None:
        """Have all records passed to a function, from the oldest on, if the stream exists."""
        raise NotImplementedError

    def close(self) -> None:
        """Stop what would outlive the connection."""

    def _count(self) -> int:
        raise NotImplementedError

    def _wait_for_record(self) -> None:
        raise NotImplementedError

    def catch_up(self) -> None:
        """Wait until `follow` has passed on the records that exist now."""
        count, progress_s = self._count() if self.is_followed else 0, monotonic()
        while self.is_followed and (before := self._received) < count:
            self._wait_for_record()
            if self._received > before:
                progress_s = monotonic()
            elif monotonic() - progress_s >= _RECOUNT_S:
                count = min(count, self._count())  # Retention may have deleted some. This also tests the connection.
                if monotonic() - progress_s > _SILENCE_S:
                    log.error("%s has delivered %d of %d records, so revoked tasks may run", self.name, before, count)
                    return


def open_stream(app: Any, connection: Any) -> RevocationStream:
    """Return the stream for a connection to Sybline."""
    return (_AmqpStream if isinstance(link_of(connection), AmqpLink) else _GrpcStream)(app, connection)


class _AmqpStream(RevocationStream):
    def append(self, records: Iterable[bytes]) -> None:
        channel = self._connection.channel()  # The application's channel counts its own confirms.
        self._exchange(channel).declare()
        try:
            channel.queue_bind(self.name, self._exchange.name, _ROUTING_KEY)
        except amqp.NotFound:  # py-amqp has opened the channel again.
            arguments = {"x-queue-type": "stream", **_ARGUMENTS}
            channel.queue_declare(self.name, durable=True, auto_delete=False, arguments=arguments)
            channel.queue_bind(self.name, self._exchange.name, _ROUTING_KEY)
        for record in records:
            route = self._exchange.name, _ROUTING_KEY
            channel.basic_publish_confirm(amqp.Message(record), *route, mandatory=True, timeout=_CONFIRM_S)
        channel.close()

    def follow(self, on_record: Callable[[bytes], None]) -> None:
        self._channel = channel = self._connection.channel()
        channel.auto_decode = False

        def on_message(message: Any) -> None:
            on_record(bytes(message.body or b""))
            self._received += 1
            channel.basic_ack(message.delivery_tag)

        def on_cancel(_tag: str) -> None:
            self.is_followed = False

        try:
            with suppress(amqp.NotFound):
                channel.basic_qos(0, _PREFETCH, False)
                arguments = {"x-stream-offset": "first"}
                channel.basic_consume(self.name, callback=on_message, arguments=arguments, on_cancel=on_cancel)
                self.is_followed = True
        except amqp.ChannelError:
            channel.close()
            raise
        if not self.is_followed:
            channel.close()

    def _count(self) -> int:
        return int(self._channel.queue_declare(self.name, passive=True).message_count)

    def _wait_for_record(self) -> None:
        with suppress(TimeoutError):
            self._connection.drain_events(timeout=_RECOUNT_S)


class _GrpcStream(RevocationStream):
    def _use_client(self) -> Any:
        return self._connection.connection.shared.use_client()

    def append(self, records: Iterable[bytes]) -> None:
        key = f"{self._exchange.name}/{_ROUTING_KEY}"
        with self._use_client() as broker:
            if self._count() < 0:
                broker.create_queue(self.name, key=key, queue_type="stream", arguments=_ARGUMENTS)
            broker.bind(self.name, key)
            for record in records:
                broker.publish(key, record)

    def follow(self, on_record: Callable[[bytes], None]) -> None:
        if self._count() < 0:
            return
        with self._use_client() as broker:
            self._consumer = broker.consume(self.name, start="first", prefetch=_PREFETCH)
        self._has_record, self.is_followed = threading.Event(), True
        threading.Thread(target=self._read, args=(on_record,), name="sybline revocations", daemon=True).start()

    def _read(self, on_record: Callable[[bytes], None]) -> None:
        try:
            for message in self._consumer:
                on_record(message.body)
                self._received += 1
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

    def _count(self) -> int:
        """Return -1 if there is no stream."""
        try:
            with self._use_client() as broker:
                return len(broker.queue_info(self.name).offsets or ())
        except self._connection.channel_errors as error:
            if getattr(error, "reason", "") != "QUEUE_NOT_FOUND":
                raise
        return -1

    def _wait_for_record(self) -> None:
        self._has_record.wait(_RECOUNT_S)
        self._has_record.clear()
