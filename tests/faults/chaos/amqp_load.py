"""AMQP publishers and consumers that reconnect to any member, and record what they do for the checker.

Each connection has an exclusive queue, and checks now and then that it still exists. After some seconds a client closes
its connection or drops it, also with unacked messages.
"""

import abc
import asyncio
import contextlib
import itertools
import random
import time
from collections import Counter, deque
from collections.abc import AsyncIterator, Coroutine, Iterable, Sequence
from dataclasses import dataclass

import pika
from pika.frame import Method
from pika.spec import Basic

from tests.faults.chaos.amqp_checker import AmqpHistory, tag_of
from tests.faults.chaos.amqp_connection import EXPECTED_ENDS, Connection, ConnectionEnded
from tests.support.checker import FAILED, OK, RETURN, SETTLE, UNKNOWN, Answer, Delivery, Publish, build_body, read_body

FANOUT, LONE, SHARED, LIMITED = "fanout", "lone", "shared", "limited"
QUEUES = {LONE: {}, SHARED: {}, LIMITED: {"x-max-length": 4, "x-overflow": "reject-publish"}}  # The last one nacks.
LONE_QUEUES = (LONE, LIMITED)
BURST_MAX = 16  # messages that are published without waiting
BODY_BYTES = 200
PAUSE_S = 0.15  # on average, between two bursts and before a client reconnects
LIFE_S = (3.0, 30.0)  # of a connection that no fault ends
DROP_SHARE, ROLLBACK_SHARE, REQUEUE_SHARE, PROBE_SHARE = 0.5, 0.2, 0.06, 0.03
PERSISTENT = pika.BasicProperties(delivery_mode=pika.DeliveryMode.Persistent)


@dataclass(frozen=True)
class Route:
    """Where a publisher sends, and which queues must get it."""

    exchange: str
    key: str
    queues: tuple[str, ...]


TO_BOTH, TO_LONE, TO_LIMITED = Route(FANOUT, "", (LONE, SHARED)), *(Route("", q, (q,)) for q in LONE_QUEUES)


class AmqpLoad:
    """The clients of a run. `confirmed`, `refusals` and `history` are what the rounds of faults watch."""

    def __init__(self, urls: Sequence[str], seed: int) -> None:
        self.urls, self.seed = urls, seed
        self.history = AmqpHistory()
        self.confirmed = 0
        self.refusals: Counter[str] = Counter()  # the texts with which connections ended
        self.ends: Counter[str] = Counter()
        self.unexpected_ends: list[str] = []
        self.activity: Counter[str] = Counter()
        self.is_publishing = self.is_consuming = True

    async def declare(self) -> None:
        """Create the exchange and the queues."""
        async with self.connect(self.urls[0]) as (connection, _):
            channel = connection.channel
            await connection.call(channel.exchange_declare, FANOUT, "fanout", durable=True)
            for queue, arguments in QUEUES.items():
                await connection.call(channel.queue_declare, queue, durable=True, arguments=arguments)
            for queue in TO_BOTH.queues:
                await connection.call(channel.queue_bind, queue, FANOUT)
            await connection.close()

    def publishers(self) -> list[Coroutine[None, None, None]]:
        """Return the clients that end once `is_publishing` is false."""
        routes = enumerate((TO_BOTH, TO_BOTH, TO_LONE, TO_LIMITED))
        confirming = [_ConfirmingPublisher(self, f"p{number}", route) for number, route in routes]
        return [each.run() for each in (*confirming, _TransactedPublisher(self, "tx", TO_BOTH))]

    def consumers(self) -> list[Coroutine[None, None, None]]:
        """Return the clients that end once `is_consuming` is false."""
        plain = enumerate(((LONE, 100), (LIMITED, 1), (SHARED, 1), (SHARED, 20)))
        consumers = [_Consumer(self, f"c{number}", queue, prefetch) for number, (queue, prefetch) in plain]
        return [each.run() for each in (*consumers, _TransactedConsumer(self, "ctx", SHARED, 20))]

    @contextlib.asynccontextmanager
    async def connect(self, url: str) -> AsyncIterator[tuple[Connection, str]]:
        """Yield a connection and its exclusive queue. Drop it at the end unless it has ended, and count how it did."""
        connection = Connection(url)
        try:
            await connection.open()
            declared = await connection.call(connection.channel.queue_declare, "", exclusive=True)
            self.activity["exclusive queues"] += 1
            yield connection, declared.method.queue
        except ConnectionEnded as error:
            error.add_note(f"{connection.end}: {connection.end_text}")
            raise
        finally:
            connection.drop()
            self.ends[connection.end] += 1
            if connection.end_text:
                self.refusals[f"{connection.end}: {connection.end_text[:100]}"] += 1
            if connection.end not in EXPECTED_ENDS:
                self.unexpected_ends.append(f"{connection.end}: {connection.end_text}")


class Client(abc.ABC):
    """A program with one connection at a time."""

    def __init__(self, load: AmqpLoad, name: str) -> None:
        self.load, self.name = load, name
        self.rng = random.Random(f"{load.seed}/{name}")
        self.connection_name = ""

    @abc.abstractmethod
    def goes_on(self) -> bool:
        """Return whether the run still needs this client."""

    @abc.abstractmethod
    async def prepare(self, connection: Connection) -> None:
        """Set up a new connection."""

    @abc.abstractmethod
    async def step(self, connection: Connection) -> None:
        """Do a little work."""

    async def run(self) -> None:
        for life in itertools.count():
            if not self.goes_on():
                return
            self.connection_name = f"{self.name}/{life}"
            with contextlib.suppress(ConnectionEnded):  # `connect` has counted it
                async with self.load.connect(self.rng.choice(self.load.urls)) as (connection, exclusive):
                    await self._use(connection, exclusive)
            await self.pause()

    async def pause(self) -> None:
        await asyncio.sleep(self.rng.uniform(0, 2 * PAUSE_S))

    async def _use(self, connection: Connection, exclusive: str) -> None:
        await self.prepare(connection)
        until = time.monotonic() + self.rng.uniform(*LIFE_S)
        while self.goes_on() and time.monotonic() < until:
            await self.step(connection)
            if self.rng.random() < PROBE_SHARE:  # If the queue is gone, the channel ends with 404.
                await connection.call(connection.channel.queue_declare, exclusive, passive=True)
        if self.rng.random() >= DROP_SHARE:
            await connection.close()


@dataclass(frozen=True)
class _Attempt:
    message: str
    number: int
    start: float


class _Publisher(Client):
    """Publishes bursts. It publishes again after an unknown outcome, and never after a failure."""

    def __init__(self, load: AmqpLoad, name: str, route: Route) -> None:
        super().__init__(load, name)
        self._route = route
        self._numbers = itertools.count()
        self._unknown: deque[_Attempt] = deque()

    def goes_on(self) -> bool:
        return self.load.is_publishing

    def send_burst(self, connection: Connection) -> list[_Attempt]:
        connection.check()
        attempts = []
        for _ in range(self.rng.randint(1, BURST_MAX)):
            earlier = self._unknown.popleft() if self._unknown else _Attempt(f"{self.name}-{next(self._numbers)}", 0, 0)
            attempts.append(_Attempt(earlier.message, earlier.number + 1, time.monotonic()))
            body = build_body(tag_of(earlier.message, earlier.number + 1), BODY_BYTES)
            connection.channel.basic_publish(self._route.exchange, self._route.key, body, PERSISTENT)
        return attempts

    def record(self, attempts: Iterable[_Attempt], outcome: str) -> None:
        for attempt in attempts:
            tag, end = tag_of(attempt.message, attempt.number), time.monotonic()
            self.load.history.publishes += [
                Publish(tag, queue, self.connection_name, attempt.start, end, outcome, is_in_order=True)
                for queue in self._route.queues
            ]
            self.load.confirmed += outcome == OK
            if outcome == UNKNOWN:
                self._unknown.append(attempt)


class _ConfirmingPublisher(_Publisher):
    async def prepare(self, connection: Connection) -> None:
        self._delivery_tags = itertools.count(1)
        self._unconfirmed: dict[int, _Attempt] = {}
        await connection.call(connection.channel.confirm_delivery, lambda frame: self._on_confirm(connection, frame))

    async def step(self, connection: Connection) -> None:
        self._unconfirmed = {next(self._delivery_tags): attempt for attempt in self.send_burst(connection)}
        try:
            await connection.until(lambda: not self._unconfirmed)
        finally:
            self.record(self._unconfirmed.values(), UNKNOWN)
        await self.pause()

    def _on_confirm(self, connection: Connection, frame: Method) -> None:
        last, is_ack = frame.method.delivery_tag, isinstance(frame.method, Basic.Ack)
        if connection.end:
            return  # Its messages are recorded as unknown.
        if last not in self._unconfirmed:
            connection.drop("confirm of an unknown delivery tag", str(frame.method))
            return
        numbers = [number for number in self._unconfirmed if number <= last] if frame.method.multiple else [last]
        self.record([self._unconfirmed.pop(number) for number in numbers], OK if is_ack else FAILED)
        self.load.activity["acked publishes" if is_ack else "nacked publishes"] += len(numbers)
        connection.notify()


class _TransactedPublisher(_Publisher):
    async def prepare(self, connection: Connection) -> None:
        await connection.call(connection.channel.tx_select)

    async def step(self, connection: Connection) -> None:
        attempts, outcome = self.send_burst(connection), FAILED
        try:
            await self.pause()  # A fault may come before the commit.
            if self.rng.random() < ROLLBACK_SHARE:
                await connection.call(connection.channel.tx_rollback)
                self.load.activity["rollbacks"] += 1
                return
            connection.check()
            outcome = UNKNOWN
            await connection.call(connection.channel.tx_commit)
            outcome = OK
            self.load.activity["committed publishes"] += len(attempts)
        finally:
            self.record(attempts, outcome)


class _Consumer(Client):
    """Acks most messages and requeues some. Neither has a reply, so their outcome is unknown."""

    def __init__(self, load: AmqpLoad, name: str, queue: str, prefetch: int) -> None:
        super().__init__(load, name)
        self._queue, self._prefetch = queue, prefetch
        self._held: dict[int, Delivery] = {}  # by delivery tag

    def goes_on(self) -> bool:
        return self.load.is_consuming

    async def prepare(self, connection: Connection) -> None:
        held = self._held = {}
        name, subscribed = self.connection_name, time.monotonic()  # No lease of this consumer began earlier.

        def on_message(_channel: object, method: Basic.Deliver, _properties: object, body: bytes) -> None:
            tag, is_intact = read_body(body)
            delivery = Delivery(self._queue, tag.encode(), name, subscribed, time.monotonic(), 0, tag, is_intact)
            self.load.history.deliveries.append(delivery)
            if not method.redelivered:
                self.load.history.first_deliveries.append(delivery)
            held[method.delivery_tag] = delivery
            connection.notify()

        await connection.call(connection.channel.basic_qos, prefetch_count=self._prefetch)
        await connection.call(connection.channel.basic_consume, self._queue, on_message)

    async def step(self, connection: Connection) -> None:
        if await connection.within(PAUSE_S, lambda: self._held):
            connection.check()
            held = dict(self._held)
            self._held.clear()
            await self.handle(connection, held)

    async def handle(self, connection: Connection, held: dict[int, Delivery]) -> None:
        start = time.monotonic()
        self.record(self.answer(connection, held, REQUEUE_SHARE), start, UNKNOWN)

    def answer(self, connection: Connection, held: dict[int, Delivery], share: float) -> list[tuple[str, Delivery]]:
        """Requeue a share of the messages, ack the others, and return which was which."""
        answers = []
        for delivery_tag, delivery in held.items():
            requeues = self.rng.random() < share
            (connection.channel.basic_nack if requeues else connection.channel.basic_ack)(delivery_tag)
            self.load.activity["requeues"] += requeues
            answers.append((RETURN if requeues else SETTLE, delivery))
        return answers

    def record(self, answers: list[tuple[str, Delivery]], start: float, outcome: str) -> None:
        self.load.history.answers += [
            Answer(kind, self._queue, delivery.message_id, delivery.consumer, start, time.monotonic(), outcome)
            for kind, delivery in answers
        ]


class _TransactedConsumer(_Consumer):
    """Commits its acks, so their messages must never come again. What it rolls back and requeues must."""

    async def prepare(self, connection: Connection) -> None:
        await connection.call(connection.channel.tx_select)
        await super().prepare(connection)

    async def handle(self, connection: Connection, held: dict[int, Delivery]) -> None:
        start, outcome, share = time.monotonic(), UNKNOWN, REQUEUE_SHARE
        if self.rng.random() < ROLLBACK_SHARE:
            self.answer(connection, held, 0.0)
            await connection.call(connection.channel.tx_rollback)
            connection.check()
            self.load.activity["rollbacks"] += 1
            share = 1.0
        answers = self.answer(connection, held, share)
        try:
            await connection.call(connection.channel.tx_commit)
            outcome = OK
            self.load.activity["committed acks"] += sum(kind == SETTLE for kind, _ in answers)
        finally:
            self.record(answers, start, outcome)
