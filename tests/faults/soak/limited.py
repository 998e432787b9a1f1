"""A queue with all options of flow control, whose limits must hold through the soak test."""

import asyncio
import itertools
import time
from collections import Counter
from typing import Final

import sybline

PER_S, BURST, MAX_UNACKED, GROUP_MAX_UNACKED = 4, 2, 3, 2
QUEUE: Final = "limited"
_BATCH: Final = 24


class LimitedQueue:
    """Each batch has new groups, and is published during a pause. Its first jobs are slow, and the others quick."""

    def __init__(self, broker: sybline.Broker) -> None:
        self._broker = broker
        self._running = Counter[str]()
        self._resumed_s: float | None = None
        self._started = self.jobs = 0
        self._findings: set[str] = set()

    def findings(self) -> list[str]:
        return sorted(self._findings) if self.jobs else ["the limited queue delivered nothing"]

    async def run(self) -> None:
        """Publish and consume until it is cancelled."""
        broker, unacked = self._broker, {"max_unacked": MAX_UNACKED, "group_max_unacked": GROUP_MAX_UNACKED}
        await broker.create_queue(QUEUE, rate_limit=PER_S, rate_burst=BURST, **unacked)
        async with asyncio.TaskGroup() as tasks, broker.consume(QUEUE, prefetch=10) as consumer:
            tasks.create_task(self._keep_publishing())
            async for message in consumer:
                tasks.create_task(self._work(message))

    async def _keep_publishing(self) -> None:
        for batch in itertools.count():
            await self._broker.update_queue(QUEUE, paused=True)
            self._resumed_s, self._started = None, 0
            await self._broker.publish_many(QUEUE, [b"job"] * (_BATCH - 2), group=f"large-{batch}")
            await self._broker.publish_many(QUEUE, [b"job"] * 2, group=f"small-{batch}")
            await asyncio.sleep(1)
            self._resumed_s = time.monotonic()
            await self._broker.update_queue(QUEUE, paused=False)
            while (info := await self._broker.queue_info(QUEUE)).ready or info.leased:
                await asyncio.sleep(0.5)

    async def _work(self, message: sybline.Message) -> None:
        self._started += 1
        self._running += {message.group: 1}
        if self._resumed_s is None:
            self._findings.add("the limited queue delivered during a pause")
        elif self._started > BURST + PER_S * (time.monotonic() - self._resumed_s):
            self._findings.add("the limited queue exceeded its rate")
        if self._running.total() > MAX_UNACKED or self._running[message.group] > GROUP_MAX_UNACKED:
            self._findings.add("the limited queue had too many unacked messages")
        await asyncio.sleep(1 if self._started <= _BATCH // 3 else 0)
        self._running -= {message.group: 1}
        self.jobs += 1
        message.ack()
