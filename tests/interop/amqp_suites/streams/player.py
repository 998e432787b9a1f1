"""Plays a sequence on one broker, and writes a transcript that does not depend on timing.

A reader has seen everything once it gets a marker that was published last. Each publish waits for its confirm, so
that it is a chunk of its own in RabbitMQ, whose filters and `last` work on chunks.
"""

import itertools
from typing import Any, NamedTuple

from tests.interop.amqp_suites.differential.client import MISSING, Channel, Probe, Received
from tests.interop.amqp_suites.streams.steps import EXCHANGE, FILTER_VALUES, QUEUE, STREAMS, Step

_DELIVERY_S = 20.0
_LAGGING = ("message_count", "consumer_count")  # RabbitMQ updates them every few seconds.


class _Reader(NamedTuple):
    channel: Channel
    stream: str
    answer: str
    last_value: str  # Of the last marker that passes its filter.


class _StreamProbe(Probe):
    def describe(self, received: Received) -> str:
        fields = {name: value for name, value in received.fields.items() if name not in _LAGGING}
        return super().describe(Received(received.name, fields, received.properties, received.body))


class Player:
    """The connections of one sequence."""

    def __init__(self, url: str) -> None:
        self._probe = _StreamProbe(url)
        self._admin, self._publisher = self._probe.channel(), self._probe.channel()
        self._streams: set[str] = set()
        self._readers: list[_Reader] = []
        self._numbers = itertools.count()

    def play(self, steps: list[Step]) -> list[str]:
        """Return the transcript of the steps."""
        try:
            self._admin.exchange(EXCHANGE, "topic")
            self._admin.queue(QUEUE, {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": STREAMS[0]})
            self._publisher.call("confirm.select")
            for method, *arguments in steps:
                getattr(self, method)(*arguments)
            for stream in STREAMS:
                self.delete(stream)
            self._admin.call("queue.delete", queue=QUEUE)
            self._admin.call("exchange.delete", exchange=EXCHANGE)
        finally:
            for connection in self._probe.connections:
                connection.drop()
        return self._probe.lines

    # --- steps ---
    def call(self, method: str, fields: dict[str, Any]) -> None:
        self._admin.call(method, **fields)

    def declare(self, stream: str, arguments: dict[str, Any], flags: dict[str, bool]) -> None:
        if self._admin.queue(stream, {"x-queue-type": "stream"} | arguments, **flags).name == "queue.declareok":
            self._streams.add(stream)

    def publish(self, exchange: str, key: str, size: int, properties: dict[str, Any]) -> bytes:
        body = (b"%d" % next(self._numbers)).ljust(size)[:size]
        self._publisher.publish(key, body, exchange=exchange, mandatory=True, delivery_mode=2, **properties)
        while self._next(self._publisher).name == "basic.return":
            pass
        return body

    def dead_letter(self) -> None:
        if STREAMS[0] not in self._streams:
            return
        self.consume(STREAMS[0], {"prefetch_count": 1}, {"arguments": {}}, "basic.ack")
        body = self.publish("", QUEUE, 8, {})
        self._publisher.reject(self._publisher.get(QUEUE).fields["delivery_tag"], requeue=False)
        self._read_until(self._readers[-1], body)

    def consume(self, stream: str, qos: dict[str, Any], fields: dict[str, Any], answer: str) -> None:
        # Contrary to its manual, RabbitMQ waits for an offset beyond the end. So the stream gets enough messages first.
        offset = fields["arguments"].get("x-stream-offset")
        for _ in range(offset if isinstance(offset, int) else 0):
            self.publish("", stream, 8, {})
        channel = self._probe.channel()
        channel.call("basic.qos", **qos)
        if channel.call("basic.consume", queue=stream, consumer_tag="c", **fields).name == "basic.consumeok":
            channel.call("basic.qos", **qos)  # RabbitMQ finds the start after its reply, and before the next one.
            wanted = fields["arguments"].get("x-stream-filter", FILTER_VALUES)
            last_value = [each for each in FILTER_VALUES if each in wanted][-1]
            self._readers.append(_Reader(channel, stream, answer, last_value))

    def cancel(self) -> None:
        if self._readers:
            self._catch_up(self._readers[0].stream)
            self._readers.pop(0).channel.cancel()

    def delete(self, stream: str) -> None:
        readers = self._catch_up(stream)
        self._admin.call("queue.delete", queue=stream)
        self._streams.discard(stream)
        for reader in readers:
            self._next(reader.channel)
            self._readers.remove(reader)

    # --- reading ---
    def _catch_up(self, stream: str) -> list[_Reader]:
        """Let the readers of a stream read all of it, and return them."""
        markers = {
            each: self.publish("", stream, 8, {"headers": {"x-stream-filter-value": each}}) for each in FILTER_VALUES
        }
        readers = [each for each in self._readers if each.stream == stream]
        for reader in readers:
            self._read_until(reader, markers[reader.last_value])
        return readers

    def _read_until(self, reader: _Reader, body: bytes) -> None:
        while (received := self._next(reader.channel)).name == "basic.deliver":
            reader.channel.write(reader.answer, {"delivery_tag": received.fields["delivery_tag"]})
            if received.body == body:
                return

    def _next(self, channel: Channel) -> Received:
        has_come = channel.connection.wait(lambda: channel.inbox, _DELIVERY_S)
        received = channel.inbox.popleft() if has_come else Received(MISSING)
        self._probe.note(f"{self._probe.channels.index(channel)}   < {self._probe.describe(received)}")
        return received
