"""Publishers and consumers that use all delivery features at once, through the Python client, and keep a ledger."""

import asyncio
import itertools
import math
import random
import time
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Coroutine
from datetime import UTC, datetime

import sybline
from tests.faults.chaos import feature_topology as topology
from tests.faults.chaos.feature_checker import Ledger, Receipt, Sent
from tests.faults.chaos.feature_topology import QueuePlan
from tests.support.checker import OK, History, Publish
from tests.support.schedules import occurrence
from tests.support.waiting import HANG_S, wall_clock_s

PAUSE_S = 0.04  # between two steps of a publisher
GROUPS = 4
BURST = 8  # messages that are published at once
DELAY_S_MAX = 6.0  # long enough that a fault often falls into it
REQUEST_S = 3.0


class FeatureLoad:
    """The workers of a run. `confirmed`, `refusals` and `history` are what the rounds of faults watch."""

    def __init__(self, publishing: sybline.Broker, consuming: sybline.Broker, seed: int) -> None:
        self._publishing, self._consuming = publishing, consuming
        self._rng = random.Random(seed)
        self._numbers = itertools.count()
        self._is_publishing = True
        self.ledger = Ledger(options={queue: plan.options for queue, plan in topology.QUEUES.items()})
        self.ledger.exceptions = topology.EXCEPTIONS
        self.history = History()
        self.confirmed = 0
        self.refusals: Counter[str] = Counter()
        self.activity: Counter[str] = Counter()
        self.temporary_queues: list[str] = []

    def publishers(self) -> list[Coroutine[None, None, None]]:
        """Return the workers that end after `stop_publishing`."""
        steps = [self._route, self._delay, self._expire, self._crowd, self._prioritise, self._ask, self._use_temporary]
        steps += [self._exceed_limits, self._pause, self._pause_group, self._repeat_keys, self._repeat_keys]
        steps += [self._remind, self._send_occurrence, self._send_occurrence]
        steps.append(lambda: self._publish("single", lane="all"))
        steps += [lambda name=f"g{n}": self._publish("groups", lane=name, group=name) for n in range(GROUPS)]
        return [self._repeat(step) for step in steps]

    def consumers(self) -> list[Coroutine[None, None, None]]:
        """Return the workers that run until they are cancelled."""
        plans = topology.QUEUES.items()
        return [self._answer(), *(self._consume(queue, plan) for queue, plan in plans for _ in range(plan.consumers))]

    def stop_publishing(self) -> None:
        """Let each publisher end after its present step."""
        self._is_publishing = False

    async def _repeat(self, step: Callable[[], Awaitable[object]]) -> None:
        while self._is_publishing:
            await step()
            await asyncio.sleep(self._rng.uniform(0, 2 * PAUSE_S))

    # --- publishers ---
    async def _publish(
        self, key: str, queues: tuple[str, ...] = (), *, lane: str = "", ttl_s: float = math.inf, **options: object
    ) -> str:
        """Publish a message that should reach `queues`, or else the queue named `key`, and return its tag."""
        tag, began_s, start_s = f"{key}-{next(self._numbers)}", wall_clock_s(), time.monotonic()
        at = options.get("deliver_at")
        sent = self.ledger.sent[tag] = Sent(
            queues or (key,),
            began_s,
            due_s=at.timestamp() if at else began_s + options.get("delay", 0.0),
            ttl_s=min(ttl_s, options.get("ttl") or math.inf),
            lane=lane,
            priority=options.get("priority", 0),
            group=options.get("group", ""),
            unique_key=options.get("unique_key", ""),
            occurrence=options.get("headers", {}).get("x-sybline-due", ""),
        )
        try:
            skipped = await self._publishing.publish(key, tag.encode(), **options) or sybline.Skipped()
        except sybline.PublishError as error:
            if error.reason != ("KEY_NOT_FOUND" if key in self.temporary_queues else "QUEUE_FULL"):
                raise
            sent.queues = ()
            self.refusals[error.reason] += 1
            self.activity["rejected as full"] += error.reason == "QUEUE_FULL"
            return tag
        sent.confirmed_s = wall_clock_s()
        sent.queues = tuple(queue for queue in sent.queues if queue not in skipped)
        sent.duplicate_in = skipped.duplicate_in
        self.activity["skipped"] += len(skipped.full)
        self.activity["duplicates"] += len(skipped.duplicate_in)
        self.confirmed += 1
        self.history.publishes.append(Publish(tag, key, key, start_s, time.monotonic(), OK))
        return tag

    async def _route(self) -> None:
        key, queues = self._rng.choice(list(topology.ROUTES.items()))
        await self._publish(key, queues, exchange=topology.EVENTS)

    async def _delay(self) -> None:
        delay_s = self._rng.uniform(0.01, DELAY_S_MAX)
        await self._publish("delays", delay=delay_s)
        await self._publish("delays", deliver_at=datetime.fromtimestamp(wall_clock_s() + delay_s, UTC))

    async def _remind(self) -> None:
        await self._publish("reminders", exchange=topology.LATER, delay=self._rng.uniform(0.01, DELAY_S_MAX))

    async def _send_occurrence(self) -> None:
        due_ms = int(wall_clock_s() * 5) * 200 - 30_000  # After a restart, the cluster's clock is behind for a moment.
        await self._publish("periodic", headers=occurrence(due_ms, due_ms + 200))

    async def _expire(self) -> None:
        ttls_s = [self._rng.choice((None, self._rng.uniform(0.06, 2 * topology.QUEUE_TTL_S))) for _ in range(3)]
        await asyncio.gather(*(self._publish("ttl", ttl_s=topology.QUEUE_TTL_S, ttl=ttl_s) for ttl_s in ttls_s))

    async def _crowd(self) -> None:
        await asyncio.gather(
            self._publish("any", topology.CROWDED_QUEUES, exchange=topology.CROWDED), self._publish("rejects")
        )

    async def _prioritise(self) -> None:
        levels = [self._rng.randint(0, topology.PRIORITY_MAX) for _ in range(BURST)]
        await asyncio.gather(*(self._publish("levels", lane=str(level), priority=level) for level in levels))
        await asyncio.sleep(BURST * PAUSE_S)

    async def _exceed_limits(self) -> None:
        await asyncio.gather(self._publish("rated"), self._publish("fair", group=self._rng.choice("aaabc")))
        await self._publish("tenants", group=self._rng.choice(("a", "a", "b", "vip", "vip", "held")))

    async def _repeat_keys(self) -> None:
        await asyncio.gather(
            *(self._publish(queue, unique_key=self._rng.choice("uvwx")) for queue in ("once", "timed"))
        )

    async def _pause_group(self) -> None:
        await self._publishing.update_group("tenants", "held", paused=True)
        from_s = wall_clock_s()
        await asyncio.sleep(self._rng.uniform(0.5, 1.5))
        self.ledger.group_pauses.setdefault(("tenants", "held"), []).append((from_s, wall_clock_s()))
        await self._publishing.update_group("tenants", "held", paused=False)
        await asyncio.sleep(2 * BURST * PAUSE_S)

    async def _pause(self) -> None:
        await self._publishing.update_queue("paused", paused=True)
        from_s = wall_clock_s()
        await asyncio.gather(*(self._publish("paused") for _ in range(BURST)), asyncio.sleep(self._rng.uniform(0.3, 1)))
        self.ledger.pauses.setdefault("paused", []).append((from_s, wall_clock_s()))
        await self._publishing.update_queue("paused", paused=False)
        await asyncio.sleep(BURST * PAUSE_S)

    async def _ask(self) -> None:
        tag = f"request-{next(self._numbers)}"
        try:
            reply = await self._publishing.request(topology.REQUESTS, tag.encode(), timeout=REQUEST_S)
        except sybline.RequestTimeoutError as error:
            self.refusals[error.reason] += 1
            return
        self.activity["replies"] += 1
        self.ledger.sent[tag] = Sent((f"the reply to {tag}",), 0.0, 0.0)
        self._record(reply, f"the reply to {tag}", 0.0).acked_s = wall_clock_s()

    async def _use_temporary(self) -> None:
        """Pass a message through a new temporary queue. If a fault ends the queue first, the message is excused."""
        queue = f"temporary-{next(self._numbers)}"
        await self._consuming.create_queue(queue, **self._rng.choice(topology.TEMPORARY_OPTIONS))
        self.temporary_queues.append(queue)
        sent = self.ledger.sent[await self._publish(queue)]
        try:
            async with self._consuming.consume(queue) as consumer:
                if sent.queues and (message := await consumer.receive(timeout=HANG_S / 2)):
                    self._ack(message, self._record(message, queue, 0.0))
                    self.activity["temporary queues"] += 1
        except sybline.BrokerError as error:
            if error.reason != "QUEUE_NOT_FOUND":
                raise
            sent.confirmed_s = math.inf
            self.refusals[error.reason] += 1
        await asyncio.sleep(BURST * PAUSE_S)

    # --- consumers ---
    async def _answer(self) -> None:
        async with self._consuming.consume(topology.REQUESTS) as consumer:
            async for message in consumer:
                await message.reply(message.body)
                message.ack()

    async def _consume(self, queue: str, plan: QueuePlan) -> None:
        while True:
            # A stream has at most `prefetch` unacked messages, and there are two streams while one ends. So a message
            # was leased after the one that many before it had come.
            came_s = deque([wall_clock_s()], maxlen=2 * plan.prefetch)
            async with self._consuming.consume(queue, prefetch=plan.prefetch) as consumer:
                async for message in consumer:
                    receipt = self._record(message, queue, came_s[0])
                    came_s.append(receipt.at_s)
                    if plan.work_s and self._is_publishing:
                        await asyncio.sleep(plan.work_s)
                    if self._rng.random() < plan.nack_share:
                        await self._nack(message, receipt)
                    elif "unique_until" in plan.options:
                        await self._ack_and_wait(message, receipt)
                    else:
                        self._ack(message, receipt)
                    if self._rng.random() < plan.close_share:
                        self.activity["takeovers"] += 1
                        break

    def _record(self, message: sybline.Message, queue: str, leased_after_s: float) -> Receipt:
        receipt = Receipt(message.body.decode(), queue, message.id, wall_clock_s(), leased_after_s, message.deliveries)
        if (letter := message.dead_letter) is not None:
            receipt.queue, receipt.died_of = letter.queue, letter.reason
            self.activity[f"dead letters, {letter.reason}"] += 1
        elif queue in topology.QUEUES:
            self.activity[f"from {queue}"] += 1
        self.ledger.receipts.append(receipt)
        return receipt

    def _ack(self, message: sybline.Message, receipt: Receipt) -> None:
        receipt.acked_s = wall_clock_s()
        message.ack()

    async def _ack_and_wait(self, message: sybline.Message, receipt: Receipt) -> None:
        receipt.acked_s = wall_clock_s()
        try:
            await message.ack()
        except sybline.AckError as error:  # The end of its stream may have requeued it.
            self.refusals[f"ack: {error.reason}"] += 1
            return
        receipt.removed_s = wall_clock_s()

    async def _nack(self, message: sybline.Message, receipt: Receipt) -> None:
        own_s = self._rng.choice((0.0, 0.0, 0.2))
        retry_s = wall_clock_s() + (own_s or min(topology.BACKOFF_S * 2**message.failures, topology.BACKOFF_S_MAX))
        try:
            await message.nack(delay=own_s)
        except sybline.AckError as error:  # The end of its stream may have requeued it, without a backoff.
            self.refusals[f"nack: {error.reason}"] += 1
            return
        receipt.retry_s = retry_s
        self.activity["nacks"] += 1
