"""AMQP publishers and readers of streams, under the conservation checker.

One exchange feeds a stream that keeps everything, one that trims, and a queue that dead-letters to a third stream. A
publish is atomic, so all three must have the same messages. Large messages that another queue drops lie between them
in the log, and make the members compact it.
"""

import time
from collections import deque
from collections.abc import Coroutine, Sequence
from typing import Any

from pika.frame import Method
from pika.spec import Basic

from tests.faults.chaos.amqp_connection import Connection
from tests.faults.chaos.amqp_load import FANOUT, PAUSE_S, AmqpLoad, Client
from tests.simulation.conservation.steps import UNEXPECTED, Finding
from tests.simulation.conservation.streams import Reading, StreamLedger
from tests.support.checker import OK, Publish, build_body, read_body

KEPT, TRIMMED, DEAD, EXPIRING, GARBAGE = "kept", "trimmed", "dead", "expiring", "garbage"
RETENTION_BYTES = 100_000
LAST = "last"  # The tag of the message that ends a run.
_STREAM = {"x-queue-type": "stream"}
_QUEUES = {
    KEPT: _STREAM,
    TRIMMED: _STREAM | {"x-max-length-bytes": RETENTION_BYTES},
    DEAD: _STREAM,
    EXPIRING: {"x-message-ttl": 100, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": DEAD},
    GARBAGE: {"x-max-length": 1},
}
_GARBAGE_BODY = bytes(900_000)


class RetentionLoad(AmqpLoad):
    """The clients of a run."""

    def __init__(self, urls: Sequence[str], seed: int) -> None:
        super().__init__(urls, seed)
        self.ledgers = {KEPT: StreamLedger(KEPT), DEAD: StreamLedger(DEAD)}
        self.ledgers[TRIMMED] = StreamLedger(TRIMMED, RETENTION_BYTES)
        self.sizes: dict[str, int] = {}  # By tag.
        self.channels: list[list[str]] = []  # The tags that each has sent.
        self.confirmed_tags: set[str] = set()

    async def declare(self) -> None:
        async with self.connect(self.urls[0]) as (connection, _):
            channel = connection.channel
            await connection.call(channel.exchange_declare, FANOUT, "fanout", durable=True)
            for queue, arguments in _QUEUES.items():
                await connection.call(channel.queue_declare, queue, durable=True, arguments=arguments)
            for queue in (KEPT, TRIMMED, EXPIRING):
                await connection.call(channel.queue_bind, queue, FANOUT)

    def publishers(self) -> list[Coroutine[None, None, None]]:
        return [_Publisher(self, f"p{number}").run() for number in range(3)]

    def consumers(self) -> list[Coroutine[None, None, None]]:
        return [each.run() for each in (*(_Reader(self, each) for each in self.ledgers), _Reader(self, KEPT, "named"))]

    async def publish_last(self) -> None:
        publisher = _Publisher(self, LAST)
        async with self.connect(self.urls[0]) as (connection, _):
            await publisher.prepare(connection)
            await publisher.publish(connection, [LAST])

    async def check_member(self, url: str) -> None:
        """Read all streams to their end on one member, and raise a `Finding` unless they are whole."""
        readings = {}
        for stream, ledger in self.ledgers.items():
            reader = _Reader(self, stream)
            async with self.connect(url) as (connection, _):
                reading = readings[stream] = await reader.subscribe(connection, "first", 1_000)
                while not reading.offsets or ledger.tags[reading.offsets[-1]] != LAST:
                    await connection.until(reader.inbox.__len__)
                    await reader.step(connection)
        kept = self.ledgers[KEPT]
        for sent in self.channels:
            kept.check_publisher(sent, self.confirmed_tags)
        stored = [(tag, self.sizes[tag]) for _, tag in sorted(kept.tags.items())]
        for stream, ledger in self.ledgers.items():
            ledger.check_whole(readings[stream], stored)
        self.activity["trimmed messages"] = readings[TRIMMED].offsets[0]


class _Publisher(Client):
    """It never sends a message again."""

    load: RetentionLoad

    def goes_on(self) -> bool:
        return self.load.is_publishing

    async def prepare(self, connection: Connection) -> None:
        self._sent: list[str] = []  # Garbage has an empty tag.
        self._pending: dict[int, float] = {}  # With the time of the publish, by delivery tag.
        self.load.channels.append(self._sent)
        await connection.call(connection.channel.confirm_delivery, lambda frame: self._on_confirm(connection, frame))

    async def step(self, connection: Connection) -> None:
        tags = [f"{self.connection_name}/{len(self._sent) + each}" for each in range(self.rng.randint(1, 16))]
        await self.publish(connection, [*tags, ""])
        await self.pause()

    async def publish(self, connection: Connection, tags: list[str]) -> None:
        connection.check()
        for tag in tags:
            body = build_body(tag, self.rng.choice((200, 200, self.rng.randrange(3_000)))) if tag else _GARBAGE_BODY
            self.load.sizes[tag] = len(body)
            self._sent.append(tag)
            self._pending[len(self._sent)] = time.monotonic()
            connection.channel.basic_publish(*((FANOUT, "") if tag else ("", GARBAGE)), body)
        await connection.until(lambda: not self._pending)

    def _on_confirm(self, connection: Connection, frame: Method) -> None:
        load, last = self.load, frame.method.delivery_tag
        for number in [each for each in self._pending if each == last or (frame.method.multiple and each < last)]:
            tag, start_s = self._sent[number - 1], self._pending.pop(number)
            if tag and isinstance(frame.method, Basic.Ack):
                load.confirmed += 1
                load.confirmed_tags.add(tag)
                load.history.publishes.append(Publish(tag, KEPT, KEPT, start_s, time.monotonic(), OK))
        connection.notify()


class _Reader(Client):
    """It starts at a random offset that exists, or resumes by its name. It acks in random order."""

    load: RetentionLoad

    def __init__(self, load: RetentionLoad, stream: str, reader_name: str = "") -> None:
        super().__init__(load, stream + reader_name)
        self._ledger, self._reader_name = load.ledgers[stream], reader_name

    def goes_on(self) -> bool:
        return self.load.is_consuming

    async def prepare(self, connection: Connection) -> None:
        start = "first" if self._reader_name else self.rng.randint(0, max(self._ledger.tags, default=0))
        await self.subscribe(connection, start, self.rng.choice((5, 200)))

    async def subscribe(self, connection: Connection, start: int | str, prefetch: int) -> Reading:
        self._reading = Reading(start if isinstance(start, int) else None, self._reader_name)
        self.inbox = inbox = deque[tuple[Any, ...]]()
        self._unacked: list[tuple[int, int]] = []

        def on_message(_: object, *delivery: Any) -> None:
            inbox.append(delivery)
            connection.notify()

        arguments = {"x-stream-offset": start} | ({"x-stream-reader": self._reader_name} if self._reader_name else {})
        await connection.call(connection.channel.basic_qos, prefetch_count=prefetch)
        await connection.call(connection.channel.basic_consume, self._ledger.name, on_message, arguments=arguments)
        return self._reading

    async def step(self, connection: Connection) -> None:
        await connection.within(PAUSE_S, lambda: self.inbox)
        while self.inbox:
            method, properties, body = self.inbox.popleft()
            (tag, is_intact), offset = read_body(body), int(properties.headers["x-stream-offset"])
            if not is_intact or self.load.sizes.get(tag) != len(body):
                raise Finding(UNEXPECTED, f"nobody sent offset {offset} of {self._ledger.name}: {body[:40]!r}")
            self._ledger.note_delivery(self._reading, offset, tag)
            self._unacked.append((method.delivery_tag, offset))
        connection.check()
        self.rng.shuffle(self._unacked)
        while len(self._unacked) > 2:
            delivery_tag, offset = self._unacked.pop()
            self._ledger.note_ack(self._reading, offset)
            connection.channel.basic_ack(delivery_tag)
