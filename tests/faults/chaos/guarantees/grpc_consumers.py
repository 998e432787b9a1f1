"""Consumers that use the Python client. It reconnects by itself, so the order is checked across failovers too."""

import asyncio
import contextlib
import random
import time
from collections.abc import Callable

import sybline
from tests.faults.chaos.guarantees.checker import Evidence, Received
from tests.support.checker import read_body

PREFETCH = 250
REQUEUE_SHARE = 0.1
SLOW_ACK_S = 0.01
_POLL_S = 0.3


class GrpcConsumer:
    """Records what it receives, while `is_running` returns true."""

    def __init__(self, broker: sybline.Broker, name: str, seen: Evidence, is_running: Callable[[], bool]) -> None:
        self._broker, self._name, self._seen, self._is_running = broker, f"gRPC {name}", seen, is_running
        self._subscribed_s = time.monotonic()

    async def ack_or_nack(self, queue: str, rng: random.Random) -> None:
        """Ack most messages, nack the others, and wait for each confirmation."""
        async with self._broker.consume(queue, prefetch=PREFETCH) as consumer:
            while message := await self._receive(consumer):
                tag = self._record(message)
                with contextlib.suppress(sybline.AckError):  # A fault has ended the lease.
                    if rng.random() < REQUEUE_SHARE:
                        await message.nack()
                    else:
                        self._seen.acks_sent.add(tag)
                        await message.ack()
                        self._seen.acks_confirmed.append((tag, time.monotonic()))
                        self._seen.acked_by[tag] = self._name

    async def ack_slowly(self, queue: str) -> None:
        """Ack one message at a time without waiting. Each ack makes the member propose another lease."""
        async with self._broker.consume(queue, prefetch=PREFETCH) as consumer:
            while message := await self._receive(consumer):
                self._seen.acks_sent.add(self._record(message))
                message.ack()
                await asyncio.sleep(SLOW_ACK_S)
            with contextlib.suppress(sybline.UnavailableError):
                while message := await consumer.receive(0):  # The deliveries after the last stall are still buffered.
                    self._record(message)

    async def read_stream(self, stream: str) -> None:
        async with self._broker.consume(stream, prefetch=PREFETCH, start="first") as consumer:
            while message := await self._receive(consumer):
                self._record(message)
                message.ack()

    async def _receive(self, consumer: sybline.Consumer) -> sybline.Message | None:
        while self._is_running():
            with contextlib.suppress(sybline.UnavailableError):  # The client keeps reconnecting.
                if message := await consumer.receive(_POLL_S):
                    return message
        return None

    def _record(self, message: sybline.Message) -> str:
        tag, is_intact = read_body(message.body)
        count = message.deliveries
        self._seen.received.append(
            Received(tag, self._name, self._subscribed_s, count == 1, is_intact, message.offset, count)
        )
        return tag
