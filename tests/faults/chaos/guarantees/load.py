"""The clients of a run: the Python client publishes, and consumers use both AMQP and gRPC.

One queue is consumed at once, one keeps its backlog until the end, and a stream is read again and again. Large messages
that a further queue drops lie between theirs in the log, so the members compact it.
"""

import asyncio
import contextlib
import random
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Coroutine
from typing import Any

import sybline
from tests.faults.chaos.amqp_connection import Connection, ConnectionEnded
from tests.faults.chaos.amqp_load import AmqpLoad, Client
from tests.faults.chaos.guarantees.checker import Evidence, Received
from tests.faults.chaos.guarantees.grpc_consumers import PREFETCH, REQUEUE_SHARE, SLOW_ACK_S, GrpcConsumer
from tests.support.checker import build_body, read_body
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.waiting import HANG_S, wait_for

WORK, BACKLOG, STREAM, GARBAGE, LIMITED, NACKED = "work", "backlog", "stream", "garbage", "limited", "nacked"
_LIMIT = 17
_PAUSE_S = 0.3
_GARBAGE_BODY = bytes(range(1, 251)) * 100
_NACK_DELAY_S = 86_400


@contextlib.asynccontextmanager
async def connect(*addresses: str) -> AsyncIterator[sybline.Broker]:
    """Yield a client that outlasts every fault, but does not wait for its publishes once the run has failed."""
    broker = await sybline.connect(*addresses, username=ADMIN, password=ADMIN_PASSWORD, timeout=3 * HANG_S)
    try:
        yield broker
    finally:
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(broker.close(), 20.0)


async def is_confirmed(change: Awaitable[object]) -> bool:
    """Wait for a change. It is not confirmed if it is an ack or a nack whose lease a fault has ended."""
    try:
        await change
    except sybline.AckError:
        return False
    return True


class GuaranteeLoad(AmqpLoad):
    """The clients, and what they have seen."""

    def __init__(self, cluster: Cluster, broker: sybline.Broker, seed: int) -> None:
        super().__init__([cluster.amqp_url(member) for member in cluster.members], seed)
        self.seen = Evidence()
        self._cluster, self._broker, self._rng = cluster, broker, random.Random(seed)
        self._numbers: Counter[str] = Counter()

    async def declare(self) -> None:
        """Create the queues, and fill some segments that stay whole and some that will be compacted."""
        for queue in (WORK, BACKLOG, NACKED):
            await self.create_queue(queue, queue_type="classic")
        await self.create_queue(STREAM, queue_type="stream")
        await self.create_queue(GARBAGE, queue_type="classic", arguments={"x-max-length": 1})
        await self.create_queue(LIMITED, max_messages=_LIMIT)
        for number in range(120):
            await asyncio.gather(*(self.publish(self._broker, queue, queue, 12) for queue in (BACKLOG, STREAM)))
            if number >= 60:
                await self.publish_garbage(self._broker)

    async def create_queue(self, name: str, **options: Any) -> None:
        await self._broker.create_queue(name, **options)
        self.seen.declared.add(name)

    # --- publishing ---
    def publishers(self) -> list[Coroutine[None, None, None]]:
        return [*(self._keep_publishing(queue) for queue in (WORK, BACKLOG, STREAM)), self._keep_retrying()]

    async def publish(self, broker: sybline.Broker, producer: str, queue: str, count: int) -> list[str]:
        """Publish the next messages of a producer, and return their tags once they are confirmed."""
        tags = [self._next_tag(producer, queue) for _ in range(count)]
        await broker.publish_many(queue, [build_body(tag, self._rng.randrange(600)) for tag in tags])
        self.seen.confirmed |= dict.fromkeys(tags, time.monotonic())
        return tags

    async def publish_garbage(self, broker: sybline.Broker) -> None:
        await broker.publish(GARBAGE, _GARBAGE_BODY)

    def _next_tag(self, producer: str, queue: str) -> str:
        self._numbers[producer] += 1
        tag = f"{producer}:{self._numbers[producer]}"
        self.seen.sent.add(tag)
        if queue == STREAM:
            self.seen.streamed.add(tag)
        return tag

    async def _keep_publishing(self, queue: str) -> None:
        while self.is_publishing:
            await self.publish(self._broker, queue, queue, self._rng.randint(1, 12 if queue == WORK else 3))
            await asyncio.sleep(_PAUSE_S)

    async def _keep_retrying(self) -> None:
        """Send each message twice, with an idempotency key."""
        while self.is_publishing:
            tag = self._next_tag("retrying", WORK)
            for _ in range(2):
                await self._broker.publish(WORK, build_body(tag), idempotency_key=tag)
                self.seen.confirmed.setdefault(tag, time.monotonic())
                await self.publish_garbage(self._broker)
                await asyncio.sleep(_PAUSE_S)

    async def exceed_limits(self) -> None:
        """Overfill a queue, and send a request that is too large."""
        await self._broker.publish_many(LIMITED, [b"x"] * _LIMIT)
        await self.exceed(str(_LIMIT), self._broker.publish(LIMITED, b"x", timeout=2.0))
        await self.exceed("255", self._broker.create_queue("q" * 300))

    async def exceed(self, limit: str, call: Awaitable[object]) -> None:
        """Record the error of a call that exceeds a limit."""
        text = ""
        try:
            await asyncio.wait_for(call, HANG_S)
        except (sybline.BrokerError, TimeoutError) as error:
            text = str(error)
        self.seen.errors_at_limits.append((limit, text))

    # --- consuming ---
    def consumers(self) -> list[Coroutine[None, None, None]]:
        return [
            *(_Consumer(self, f"c{number}", queue).run() for number, queue in enumerate((WORK, WORK, STREAM))),
            *(self._consume_over_grpc(f"c{number}") for number in range(2)),
            GrpcConsumer(self._broker, "reader", self.seen, lambda: self.is_consuming).read_stream(STREAM),
        ]

    async def _consume_over_grpc(self, name: str) -> None:
        rng, addresses = random.Random(f"{self.seed}/gRPC {name}"), self._cluster.addresses
        async with connect(*rng.sample(addresses, len(addresses))) as broker:
            await GrpcConsumer(broker, name, self.seen, lambda: self.is_consuming).ack_or_nack(WORK, rng)

    @contextlib.asynccontextmanager
    async def pipelining_leases(self, member: int, name: str) -> AsyncIterator[None]:
        """Consume a new queue per protocol through one member during the block, with many leases in flight together."""
        queues = amqp_queue, grpc_queue = f"{name}-amqp", f"{name}-grpc"
        for queue in queues:
            await self.create_queue(queue, queue_type="classic")
            await self.publish(self._broker, queue, queue, 1_500)
        consumer = _SlowConsumer(self, name, amqp_queue)
        async with connect(self._cluster[member].address) as broker, asyncio.TaskGroup() as tasks:
            tasks.create_task(consumer.run_at(self._cluster.amqp_url(member)))
            tasks.create_task(
                GrpcConsumer(broker, name, self.seen, lambda: not consumer.is_over).ack_slowly(grpc_queue)
            )
            await wait_for(lambda: all(f"{queue}:1" in self.seen.acks_sent for queue in queues), what="the first acks")
            yield
            consumer.is_over = True

    @contextlib.asynccontextmanager
    async def holding_message(self, broker: sybline.Broker) -> AsyncIterator[sybline.Message]:
        """Yield a leased message that no other consumer competes for."""
        await broker.publish(NACKED, b"x")
        async with broker.consume(NACKED, prefetch=1) as consumer:
            message = await asyncio.wait_for(anext(consumer), HANG_S)
            consumer.stop()
            yield message

    async def nack_with_long_delay(self) -> None:
        """Nack a message, which must then stay delayed until the end of the run."""
        async with self.holding_message(self._broker) as message:
            self.seen.nacks_confirmed += await is_confirmed(message.nack(delay=_NACK_DELAY_S))

    async def read_everything(self) -> None:
        """Read the stream on each member, and drain the queues. The other clients must have ended."""
        [last] = await self.publish(self._broker, STREAM, STREAM, 1)
        for member in self._cluster.members:
            reader = _Consumer(self, f"last reader at {member}", STREAM)
            async with self.connect(self._cluster.amqp_url(member)) as (connection, _):
                await reader.prepare(connection)
                async with asyncio.timeout(HANG_S):
                    while last not in reader.tags[-1:]:
                        await reader.step(connection)
            self.seen.last_readings[member] = reader.tags
        for queue in self.seen.declared:
            with contextlib.suppress(sybline.BrokerError):  # The checker reports the queue as lost.
                await self._broker.queue_info(queue)
                self.seen.listed.add(queue)
        self.seen.delayed = (await self._broker.queue_info(NACKED)).delayed
        for queue in sorted(self.seen.listed - {STREAM, GARBAGE, LIMITED, NACKED}):
            consumer = _Consumer(self, f"last consumer of {queue}", queue)
            async with self.connect(self._cluster.amqp_url(member)) as (connection, _), asyncio.timeout(HANG_S):
                await consumer.prepare(connection)
                while (info := await self._broker.queue_info(queue)).ready or info.leased:
                    await consumer.step(connection)


class _Consumer(Client):
    """Reads the stream from its start, or acks and requeues in transactions, which confirm that."""

    load: GuaranteeLoad
    has_transactions = True

    def __init__(self, load: GuaranteeLoad, name: str, queue: str) -> None:
        super().__init__(load, name)
        self._queue, self.connection_name = queue, name

    def goes_on(self) -> bool:
        return self.load.is_consuming

    async def prepare(self, connection: Connection) -> None:
        self._held = held = dict[int, str]()
        self.tags = tags = list[str]()
        channel, name, subscribed_s = connection.channel, self.connection_name, time.monotonic()

        def on_message(_: object, method: Any, properties: Any, body: bytes) -> None:
            tag, is_intact = read_body(body)
            offset = int(properties.headers["x-stream-offset"]) if self._queue == STREAM else None
            self.load.seen.received.append(Received(tag, name, subscribed_s, not method.redelivered, is_intact, offset))
            held[method.delivery_tag] = tag
            tags.append(tag)
            connection.notify()

        if self.has_transactions and self._queue != STREAM:
            await connection.call(channel.tx_select)
        arguments = {"x-stream-offset": "first"} if self._queue == STREAM else {}
        await connection.call(channel.basic_qos, prefetch_count=PREFETCH)
        await connection.call(channel.basic_consume, self._queue, on_message, arguments=arguments)

    async def step(self, connection: Connection) -> None:
        if not await connection.within(_PAUSE_S, lambda: self._held):
            return
        connection.check()
        held, seen = dict(self._held), self.load.seen
        self._held.clear()
        if self._queue == STREAM:
            connection.channel.basic_ack(max(held), multiple=True)
            return
        acked = {number: tag for number, tag in held.items() if self.rng.random() >= REQUEUE_SHARE}
        for number in held:
            (connection.channel.basic_ack if number in acked else connection.channel.basic_nack)(number)
        seen.acks_sent.update(acked.values())
        await connection.call(connection.channel.tx_commit)
        seen.acks_confirmed += [(tag, time.monotonic()) for tag in acked.values()]


class _SlowConsumer(_Consumer):
    """Acks one message at a time without waiting. Each ack makes its member propose another lease."""

    has_transactions = is_over = False

    async def run_at(self, url: str) -> None:
        with contextlib.suppress(ConnectionEnded):  # `connect` has counted it
            async with self.load.connect(url) as (connection, _):
                await self.prepare(connection)
                while not self.is_over:
                    connection.check()
                    if self._held:
                        self.load.seen.acks_sent.add(self._held.pop(number := min(self._held)))
                        connection.channel.basic_ack(number)
                    await asyncio.sleep(SLOW_ACK_S)
                await connection.close()
