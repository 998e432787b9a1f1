"""Python and AMQP clients that use random combinations of all options, for the conservation checker."""

import asyncio
import itertools
import random
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from functools import partial
from typing import Any

import pika
import pika.exceptions

import sybline
from sybline.v1 import queues_pb2
from tests.simulation.conservation.options import BY_NAME
from tests.simulation.conservation.routing import Binding
from tests.simulation.conservation.scenario import (
    ALL_QUEUES,
    AMQP_QUEUES,
    EXCHANGES,
    NATIVE_QUEUES,
    QUEUES,
    SIZES,
    Scenario,
)
from tests.simulation.conservation.steps import UNIQUE_KEYS
from tests.support.checker import OK, History, Publish

UNIT_MS = 150
PAUSE_S = 0.1  # between two steps of a worker, on average
BURST = 1_200  # More than one command may move.
BINDINGS = 12  # At the start.
TAG_BYTES = min(SIZES)
_AMQP_NAMES = {BY_NAME: "", "": "sybline"}


class RandomLoad:
    """The workers of a run. `confirmed`, `refusals` and `history` are what the rounds of faults watch."""

    def __init__(self, broker: sybline.Broker, amqp_urls: list[str], seed: int) -> None:
        self._broker, self._amqp_urls = broker, amqp_urls
        self._rng = random.Random(seed)
        self.scenario = Scenario(self._rng, UNIT_MS, odds=(0.3, 0.5, 0.7))
        self._bindings = [self.scenario.draw_binding()]
        self._numbers = itertools.count()
        self._channel: Any = None
        self.is_running = True
        self.history = History()
        self.refusals: Counter[str] = Counter()
        self.confirmed_tags: set[bytes] = set()
        self.acked_tags: set[tuple[str, bytes]] = set()  # With the queue.

    @property
    def confirmed(self) -> int:
        return len(self.confirmed_tags)

    async def set_up(self) -> None:
        """Create all queues and exchanges, and some bindings."""
        for name in (*EXCHANGES, *NATIVE_QUEUES):
            await self._create(name)
        for _ in range(BINDINGS):
            with suppress(sybline.BrokerError):  # The queues of the AMQP client come later.
                await self._bind(self.scenario.draw_binding())

    def workers(self) -> list[Coroutine[None, None, None]]:
        """Return the workers, which end once `is_running` is false."""
        steps = [*[self._publish] * 2, *[self._consume] * 4, self._administer, self._declare]
        return [self._repeat(step) for step in (*steps, partial(asyncio.to_thread, self._use_amqp))]

    async def _repeat(self, step: Callable[[], Awaitable[object]]) -> None:
        while self.is_running:
            try:
                await step()
            except sybline.BrokerError as error:  # Random requests often name what is gone, full or locked.
                if error.reason == "INTERNAL":
                    raise
                self.refusals[error.reason] += 1
            await asyncio.sleep(self._rng.uniform(0, 2 * PAUSE_S))

    def _draw_body(self) -> bytes:
        return (b"%0*d" % (TAG_BYTES, next(self._numbers))).ljust(self._rng.choice(SIZES))

    def _note_confirm(self, body: bytes, key: str, start_s: float) -> None:
        self.confirmed_tags.add(body[:TAG_BYTES])
        self.history.publishes.append(Publish(body.decode(), key, key, start_s, time.monotonic(), OK))

    # --- the Python client ---
    async def _publish(self) -> None:
        exchange, key = self.scenario.draw_destination()
        marks = self.scenario.draw_marks()
        options = {name.removesuffix("_ms"): f"{value}ms" if "_ms" in name else value for name, value in marks.items()}
        bodies = [self._draw_body() for _ in range(BURST if self._rng.random() < 0.01 else self._rng.choice((1, 3, 8)))]
        start_s, errors = time.monotonic(), {}
        try:
            await self._broker.publish_many(key, bodies, exchange="" if exchange == BY_NAME else exchange, **options)
        except sybline.BatchPublishError as error:
            errors = error.errors
            self.refusals.update(each.reason for each in errors.values())
        for body in (body for number, body in enumerate(bodies) if number not in errors):
            self._note_confirm(body, key, start_s)

    async def _consume(self) -> None:
        """Take a few messages of some queue. What is left unanswered is requeued when the consumer closes."""
        rng, queue = self._rng, self._rng.choice((*QUEUES, *ALL_QUEUES))
        async with self._broker.consume(queue, prefetch=rng.choice((1, 5))) as consumer:
            for _ in range(rng.choice((2, 10, 40))):
                if (message := await consumer.receive(timeout=PAUSE_S)) is None:
                    return
                answer = rng.choice((message.ack, message.ack, message.nack, message.nack, message.reject))
                if answer == message.ack:
                    self.acked_tags.add((queue, message.body[:TAG_BYTES]))
                answer()

    async def _declare(self) -> None:
        """Create something that may have been deleted or have expired."""
        await self._create(self._rng.choice((*NATIVE_QUEUES, *EXCHANGES)))

    async def _create(self, name: str) -> None:
        if name in EXCHANGES:
            kind, alternate, _ = self.scenario.draw_exchange(name)
            await self._broker.create_exchange(name, kind, alternate=alternate)
        else:
            key, has_own, options = self.scenario.draw_queue(name)
            await self._broker.create_queue(name, key=key, dead_letters=has_own, **options)

    async def _administer(self) -> None:
        rng, broker, scenario = self._rng, self._broker, self.scenario
        queue = rng.choice((*NATIVE_QUEUES, rng.choice(ALL_QUEUES)))
        target = rng.choice(("", rng.choice(ALL_QUEUES)))
        redrive = queues_pb2.RedriveMessagesRequest(name=f"{rng.choice(NATIVE_QUEUES)}-dlq", target=target)
        changes = {"max_messages": rng.choice((8, 30, 2 * BURST))} | scenario.draw_changes()
        actions: list[tuple[int, Callable[[], Awaitable[object]]]] = [
            (4, partial(broker.update_queue, queue, **changes)),
            (3, partial(broker.update_queue, queue, **scenario.draw_target())),
            (8, partial(broker._call, "Queues.RedriveMessages", redrive, None)),
            (2, partial(broker.purge, rng.choice(ALL_QUEUES))),
            (4, partial(broker.cancel, rng.choice(QUEUES), unique_key=rng.choice(UNIQUE_KEYS))),
            (4, partial(broker.store_result, queue, rng.choice(UNIQUE_KEYS), self._draw_body())),
            (2, partial(broker.run_now, rng.choice(QUEUES), states=["scheduled", "delayed"])),
            (8, partial(self._bind, scenario.draw_binding())),
            (4, partial(self._unbind, rng.choice(self._bindings))),
            (2, partial(broker.delete_queue, rng.choice(ALL_QUEUES))),
            (1, partial(broker.delete_exchange, rng.choice(EXCHANGES))),
        ]
        with suppress(ValueError):  # The client has found that the options do not suit a dead-letter queue.
            await rng.choices([action for _, action in actions], [weight for weight, _ in actions])[0]()

    async def _bind(self, binding: Binding) -> None:
        self._bindings.append(binding)
        bind = self._broker.bind_exchange if binding.to_exchange else self._broker.bind
        await bind(binding.destination, binding.key, exchange=binding.exchange)

    async def _unbind(self, binding: Binding) -> None:
        unbind = self._broker.unbind_exchange if binding.to_exchange else self._broker.unbind
        await unbind(binding.destination, binding.key, exchange=binding.exchange)

    # --- AMQP, in a thread ---
    def _use_amqp(self) -> None:
        try:
            if self._channel is None:
                url = self._rng.choice(self._amqp_urls) + "?socket_timeout=2&stack_timeout=3&heartbeat=2"
                self._channel = pika.BlockingConnection(pika.URLParameters(url)).channel()
                self._channel.confirm_delivery()
            self._act_over_amqp(self._channel)
        except (pika.exceptions.AMQPError, pika.adapters.utils.connection_workflow.AMQPConnectorException) as error:
            self.refusals[type(error).__name__] += 1
            if self._channel is not None and not self._channel.is_open:
                self.close_amqp()

    def close_amqp(self) -> None:
        channel, self._channel = self._channel, None
        if channel is not None:
            with suppress(pika.exceptions.AMQPError):  # It is broken already.
                channel.connection.close()

    def _act_over_amqp(self, channel: Any) -> None:
        rng, queue = self._rng, self._rng.choice(AMQP_QUEUES)
        channel.queue_declare(queue, durable=True, arguments=self.scenario.arguments[queue])
        binding = self.scenario.draw_binding()
        if binding.exchange and rng.random() < 0.3:
            change = rng.choice((channel.queue_bind, channel.queue_unbind))
            change(queue, binding.exchange, binding.key, arguments=dict(binding.arguments))
        for exchange, key in ((BY_NAME, queue), (BY_NAME, queue), self.scenario.draw_destination()):
            marks, body, start_s = self.scenario.draw_marks(), self._draw_body(), time.monotonic()
            properties = pika.BasicProperties(
                priority=marks.get("priority"),
                expiration=str(marks["ttl_ms"]) if "ttl_ms" in marks else None,
                headers={"x-delay": marks.get("delay_ms", 0)} | self.scenario.draw_unique_key(),
            )
            with suppress(pika.exceptions.NackError):
                channel.basic_publish(_AMQP_NAMES.get(exchange, exchange), key, body, properties)
                self._note_confirm(body, key, start_s)
        delivery, _, body = channel.basic_get(queue)
        if delivery is not None and rng.random() < 0.4:
            self.acked_tags.add((queue, body[:TAG_BYTES]))
            channel.basic_ack(delivery.delivery_tag)
        elif delivery is not None:
            channel.basic_reject(delivery.delivery_tag, requeue=rng.random() < 0.5)
