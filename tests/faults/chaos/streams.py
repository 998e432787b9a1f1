"""Publishers and consumers on streams, through the Python client, beside the calls of `tests.support.load`.

They share its history, so that one checker judges both. Publishers use all queues, consumers only the last one: a
stream that breaks had perhaps leased messages that no program saw, which excuses any order of deliveries there.

The client sends again what it has no confirm for, and members store it once. Only when the client had to tell a program
that the outcome is unknown, and the program published again, `copies_max` of the message rises.
"""

import asyncio
import contextlib
import itertools
import math
import random
import time
from collections import deque
from collections.abc import AsyncIterator, Coroutine
from dataclasses import dataclass, field
from unittest import mock

import sybline
from sybline.client.consuming.consumer import Consumer, Message
from sybline.client.publishing import publisher as publisher_module
from sybline.delivery.consumer import LEASE_MS
from tests.support.checker import (
    FAILED,
    OK,
    RETURN,
    SETTLE,
    UNKNOWN,
    Answer,
    Delivery,
    Fetch,
    History,
    Publish,
    build_body,
    read_body,
)
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.load import Load
from tests.support.waiting import HANG_S, wait_for

LEASE_S = LEASE_MS / 1000
FRAME_BYTES = 1_500  # of the client: many frames are under way without many bytes
TIMEOUTS_S = (HANG_S, 1.0)  # of programs that never hear of an unknown outcome, and of those that do
AWAITING, SENDING = 8, 2  # publishers that await each OK, and publishers that send without waiting
GROUP = 60  # messages of a publisher that does not wait
GROUP_PREFIX = "g"  # of the tags of these messages
CONSUMERS = 4
PREFETCH = 10
CLOSE_SHARE = 0.003  # of messages, after which their consumer closes with others in hand


@dataclass
class StreamLoad:
    """The workers; `running_streams` starts them."""

    load: Load
    _tasks: list[asyncio.Task[None]] = field(default_factory=list)
    _consumers: set[Consumer] = field(default_factory=set)

    def begin(self, work: Coroutine[None, None, None]) -> None:
        """Start a worker."""
        self._tasks.append(asyncio.create_task(work))

    async def stop(self) -> None:
        """Return once all workers have ended. Stop the load first, which tells them."""
        for consumer in list(self._consumers):
            await consumer.close()
        async with asyncio.timeout(HANG_S):
            await asyncio.gather(*self._tasks)

    async def close(self) -> None:
        """End what may still run."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def _note(self, error: sybline.BrokerError) -> None:
        self.load.refusals[f"stream {error.reason}: {str(error)[:90]}"] += 1

    def _add(self, publish: Publish) -> None:
        self.load.history.publishes.append(publish)
        self.load.confirmed += publish.outcome == OK

    # --- publishers ---
    async def publish_each(self, broker: sybline.Broker, name: str, queue: str) -> None:
        """Await each OK. Publish again after an unknown outcome, as a program does that rather has two than none."""
        for number in itertools.count():
            if not self.load.is_publishing():
                return
            tag, copies, outcome = f"{name}-{number}", 1, UNKNOWN
            while outcome == UNKNOWN:
                start = time.monotonic()
                try:
                    await broker.publish(queue, self._body(tag))
                    outcome = OK
                except sybline.PublishError as error:
                    self._note(error)
                    outcome = FAILED
                except sybline.UnavailableError as error:
                    self._note(error)
                    copies += not error.retryable
            self._add(Publish(tag, queue, name, start, time.monotonic(), outcome, copies))
            await asyncio.sleep(self.load.settings.publish_every_s)

    async def publish_groups(self, broker: sybline.Broker, name: str, queue: str) -> None:
        """Send without waiting, and ask at the end of each group whether all is stored."""
        async with broker.publisher() as publisher:
            for group in itertools.count():
                if not self.load.is_publishing():
                    return
                sent: list[tuple[str, float]] = []
                outcome = OK
                try:
                    for number in range(GROUP):
                        sent.append((f"{name}-{group}-{number}", time.monotonic()))
                        await publisher.send(queue, self._body(sent[-1][0]))
                    await publisher.flush()
                except sybline.BrokerError as error:
                    self._note(error)
                    outcome = UNKNOWN
                for tag, start in sent:
                    self._add(Publish(tag, queue, name, start, time.monotonic(), outcome, is_in_order=True))
                await asyncio.sleep(GROUP / 2 * self.load.settings.publish_every_s)

    def _body(self, tag: str) -> bytes:
        return build_body(tag, self.load.settings.body_bytes)

    # --- consumers ---
    async def consume(self, broker: sybline.Broker, name: str, queue: str) -> None:
        """Consume messages one by one: ack most, nack some, and sometimes close with unacked ones."""
        history, settings = self.load.history, self.load.settings
        rng = random.Random(f"{self.load.seed}/{name}")
        await wait_for(lambda: history.deliveries, what="a message by a call")
        tag = history.deliveries[0].message_id[:8]  # an id of a call has the cluster before the number
        for life in itertools.count():
            if not self.load.is_consuming():
                return
            consumer = broker.consume(queue, prefetch=PREFETCH)
            self._consumers.add(consumer)
            hands = _Hands(history, f"{name}/{life}", queue, tag)
            async with consumer:
                async for message in consumer:
                    hands.take(message)
                    if rng.random() < settings.hold_share / PREFETCH:
                        await asyncio.sleep(rng.uniform(0.0, settings.hold_s))
                    if rng.random() < CLOSE_SHARE:
                        hands.leave(message)
                        break
                    hands.answer(message, RETURN if rng.random() < settings.return_share else SETTLE)
            self._consumers.discard(consumer)
            hands.look()
            assert not hands.answered, "the fate of a message is known once its consumer has closed"


class _Hands:
    """What one consumer got, and its answers."""

    def __init__(self, history: History, name: str, queue: str, tag: bytes) -> None:
        self._history, self._name, self._queue, self._tag = history, name, queue, tag
        # When the latest messages came. A stream brings PREFETCH messages at most before an answer, and there are two
        # streams while one ends. So when a message was leased, the one so many before it had come already.
        self._times = deque([time.monotonic()], maxlen=2 * PREFETCH)
        self.answered: deque[tuple[Message, str, float, float]] = deque()  # … without a known outcome

    def take(self, message: Message) -> None:
        now = time.monotonic()
        tag, is_intact = read_body(message.body)
        delivery = Delivery(self._queue, self._id(message), self._name, self._times[0], now, 0, tag, is_intact)
        self._history.deliveries.append(delivery)
        self._times.append(now)
        self.look()

    def answer(self, message: Message, kind: str) -> None:
        self.answered.append((message, kind, self._times[-1], time.monotonic()))
        if kind == SETTLE:
            message.ack()
        else:
            message.nack()

    def leave(self, message: Message) -> None:
        self._record(message, RETURN, time.monotonic(), UNKNOWN)

    def look(self) -> None:
        """Record answers whose outcome is known by now."""
        while self.answered:
            message, kind, came, start = self.answered[0]
            if message.is_lost:
                self._record(message, kind, came, UNKNOWN)  # its lease may have ended as soon as it came
            elif message._is_ack_stored():
                self._record(message, kind, start, OK)
            else:
                return
            self.answered.popleft()

    def _record(self, message: Message, kind: str, start: float, outcome: str) -> None:
        answer = Answer(kind, self._queue, self._id(message), self._name, start, time.monotonic(), outcome)
        self._history.answers.append(answer)

    def _id(self, message: Message) -> bytes:
        return self._tag + message.id.to_bytes(8, "big")


@contextlib.asynccontextmanager
async def running_streams(load: Load) -> AsyncIterator[StreamLoad]:
    """Run publishers and consumers on streams for the time of the block, beside a load that runs."""
    streams, queues = StreamLoad(load), load.settings.queues
    async with contextlib.AsyncExitStack() as stack:
        stack.enter_context(mock.patch.object(publisher_module, "FRAME_BYTES", FRAME_BYTES))
        patient, hasty = [
            await stack.enter_async_context(
                sybline.connect(*load.addresses, username=ADMIN, password=ADMIN_PASSWORD, timeout=timeout_s)
            )
            for timeout_s in TIMEOUTS_S
        ]
        stack.push_async_callback(streams.close)
        for number in range(AWAITING):
            broker = hasty if number < AWAITING / 2 else patient
            streams.begin(streams.publish_each(broker, f"s{load.seed}-{number}", queues[number % len(queues)]))
        for number in range(SENDING):
            name = f"{GROUP_PREFIX}{load.seed}-{number}"
            streams.begin(streams.publish_groups(patient, name, queues[number % len(queues)]))
        load.history.fetches.append(Fetch(queues[-1], "streams", time.monotonic(), math.inf, UNKNOWN))
        for number in range(CONSUMERS):
            streams.begin(streams.consume(patient, f"sc{number}", queues[-1]))
        yield streams
