"""The implementation of `sybline bench`: temporary queues, and Python clients that use them.

The latency of a message starts when it was due, not when it was sent, which avoids coordinated omission. Otherwise a
cluster that is slower than `--rate` would look fast.
"""

import argparse
import asyncio
import os
import secrets
import struct
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Coroutine, Iterable
from contextlib import asynccontextmanager, suppress
from itertools import cycle
from typing import Any, Final

from sybline import limits
from sybline.cli.bench.figures import END_TO_END, TIME_BYTES, BenchResults
from sybline.cli.member_client import CommandFailed
from sybline.cli.signals import run_shielded
from sybline.client.broker import Broker
from sybline.client.connections.access import Access
from sybline.client.errors import BrokerError

_SECONDS: Final = 10.0
_TIMEOUT_S: Final = 30.0  # for each call and message; a change of leader takes less
_LAST_S: Final = 10.0  # for the last messages to reach a consumer
_PROGRESS_S: Final = 1.0
_BACKLOG_MAX: Final = 2_000  # A fleet without --rate pauses above it, so its rate is one that consumers keep up with.
_BACKLOG_PAUSE_S: Final = 0.02
_CONNECTING_MAX: Final = 32  # logins at once; a member queues few password checks
_QUEUE_SIZE: Final = 2**32 - 1
_TIME: Final = struct.Struct("d")
assert _TIME.size == TIME_BYTES


class Bench:
    """One benchmark run."""

    def __init__(self, arguments: argparse.Namespace, access: Access) -> None:
        self._arguments = arguments
        self._access = access
        name = f"sybline-bench-{secrets.token_hex(4)}"
        self._queues = [f"{name}-{n}" for n in range(arguments.queues)] if arguments.queues > 1 else [name]
        self._is_fleet = arguments.action == "fleet"
        self._is_timed = arguments.action in END_TO_END
        self._figures = BenchResults(arguments.action, arguments.producers, arguments.consumers)
        self._sizes = cycle(arguments.size)
        self._noise = os.urandom(min(limits.BODY_BYTES_DEFAULT, max(arguments.size)))  # nothing can compress it
        self._began_s = 0.0  # 0 until the measurement starts
        self._taken = 0  # messages, by producers
        self._wanted: int | None = None  # messages that consumers have to get, once that is known
        self._has_enough = asyncio.Event()  # no producer takes a further message
        self._has_all = asyncio.Event()  # consumers have all messages

    def end_early(self) -> bool:
        """Stop the measurement early, and return whether it was running."""
        is_running = self._began_s > 0 and not self._has_all.is_set()
        self._has_enough.set()
        self._has_all.set()
        return is_running

    async def run(self) -> int:
        """Run the benchmark, print the results, and return the exit status.

        Raises:
            CommandFailed: the cluster rejected a call or did not respond. The results so far are printed.
        """
        try:
            async with Broker(self._access, timeout=_TIMEOUT_S) as broker:
                created: list[str] = []
                try:
                    for queue in self._queues:
                        await run_shielded(self._create_queue(broker, queue, created))
                    await self._measure(broker)
                finally:
                    await run_shielded(self._delete_queues(broker, created))
        except BrokerError as error:
            raise CommandFailed(f"{error} ({error.reason})") from error
        return 0

    async def _create_queue(self, broker: Broker, queue: str, created: list[str]) -> None:
        await broker.create_queue(queue, max_messages=_QUEUE_SIZE)
        created.append(queue)

    async def _delete_queues(self, broker: Broker, queues: list[str]) -> None:
        for number, queue in enumerate(queues, 1):
            try:
                await broker.delete_queue(queue)
            except BrokerError as error:
                others = f", nor were {len(queues) - number} more" if number < len(queues) else ""
                raise CommandFailed(
                    f"the queue {queue} could not be deleted{others}: {error} ({error.reason})"
                ) from error

    async def _measure(self, broker: Broker) -> None:
        arguments = self._arguments
        async with (
            _connect_clients(self._access, arguments.producers) as producers,
            _connect_clients(self._access, arguments.consumers) as consumers,
        ):
            progress = asyncio.create_task(self._show_progress())
            cpu_before_s = time.process_time()
            try:
                if arguments.action == "consume":
                    await self._publish_backlog(broker, arguments.count)
                self._began_s = _now_s()
                await _wait_first(self._produce(producers), *map(self._consume, consumers, cycle(self._queues)))
            finally:
                self._figures.seconds = _now_s() - self._began_s
                if self._is_fleet:
                    self._figures.client_cores = (time.process_time() - cpu_before_s) / self._figures.seconds
                progress.cancel()
                await asyncio.gather(progress, return_exceptions=True)
                if self._figures.messages:
                    print(self._figures.show(arguments.output), flush=True)

    async def _show_progress(self) -> None:
        """Update a progress line, if standard error is a terminal."""
        if sys.stderr is None or not sys.stderr.isatty():
            return
        shown, before = "", 0
        try:
            while True:
                await asyncio.sleep(_PROGRESS_S)
                what, done = "backlog", self._taken
                if self._began_s:
                    what, done = self._arguments.action, self._figures.messages
                rate = (done - (before if what == shown else 0)) / _PROGRESS_S
                shown, before = what, done
                print(f"\r\x1b[K{what}: {done:,} messages, {rate:,.0f}/s", end="", file=sys.stderr, flush=True)
        finally:
            print("\r\x1b[K", end="", file=sys.stderr, flush=True)

    # --- producers ---
    async def _produce(self, producers: list[Broker]) -> None:
        """Publish the requested messages, then wait until all are consumed."""
        arguments = self._arguments
        if producers:
            if arguments.count is None:
                asyncio.get_running_loop().call_later(arguments.seconds or _SECONDS, self._has_enough.set)
            if arguments.no_wait:
                await asyncio.gather(*map(self._publish_pipelined, producers))
            else:
                each = (producer for producer in producers for _ in range(arguments.in_flight))
                await asyncio.gather(*map(self._publish_awaiting_confirms, each, cycle(self._queues)))
        if arguments.consumers:
            self._wanted = self._taken
            self._finish_if_count_reached()
            try:
                async with asyncio.timeout(_LAST_S if producers else None):
                    await self._has_all.wait()
            except TimeoutError as error:
                missing = self._wanted - self._figures.messages
                text = f"{missing} of {self._wanted} messages did not reach a consumer within {_LAST_S:g} s"
                raise CommandFailed(text) from error

    async def _publish_backlog(self, broker: Broker, count: int) -> None:
        async with broker.publisher() as publisher:
            while self._taken < count:
                self._taken += 1
                await publisher.send(self._queues[0], self._noise[: next(self._sizes)])

    async def _publish_awaiting_confirms(self, producer: Broker, queue: str) -> None:
        while (due_s := await self._next_due_s()) is not None:
            body = self._noise[: next(self._sizes)]
            if self._is_timed:
                await producer.publish(queue, _TIME.pack(due_s) + body[TIME_BYTES:])
            else:
                await producer.publish(queue, body)
                self._figures.latencies.add(_now_s() - due_s)
                self._figures.count(len(body))

    async def _publish_pipelined(self, producer: Broker) -> None:
        async with producer.publisher() as publisher:
            while await self._next_due_s() is not None:
                body = self._noise[: next(self._sizes)]
                await publisher.send(self._queues[0], body)
                self._figures.count(len(body))

    async def _next_due_s(self) -> float | None:
        """Wait until the next message is due and return that time, or None if enough messages were published."""
        while self._is_ahead_of_consumers() and not self._has_enough.is_set():  # noqa: ASYNC110 - staggers producers
            await asyncio.sleep(_BACKLOG_PAUSE_S)
        if self._has_enough.is_set() or self._taken == self._arguments.count:
            return None
        now_s, rate = _now_s(), self._arguments.rate
        due_s = self._began_s + self._taken / rate if rate else now_s
        self._taken += 1
        if due_s <= now_s:
            return due_s
        with suppress(TimeoutError):
            async with asyncio.timeout_at(due_s):
                await self._has_enough.wait()
                self._taken -= 1
                return None
        return _now_s()

    def _is_ahead_of_consumers(self) -> bool:
        return self._is_fleet and not self._arguments.rate and self._taken - self._figures.messages > _BACKLOG_MAX

    # --- consumers ---
    async def _consume(self, consumer: Broker, queue: str) -> None:
        async with consumer.consume(queue, prefetch=self._arguments.prefetch) as messages:
            async for message in messages:
                message.ack()
                if self._is_timed:
                    self._figures.latencies.add(_now_s() - _TIME.unpack_from(message.body)[0])
                self._figures.count(len(message.body))
                self._finish_if_count_reached()

    def _finish_if_count_reached(self) -> None:
        if self._wanted is not None and self._figures.messages >= self._wanted:
            self._has_all.set()


def _now_s() -> float:
    return asyncio.get_running_loop().time()


@asynccontextmanager
async def _connect_clients(access: Access, count: int) -> AsyncIterator[list[Broker]]:
    """Connect `count` clients, each with its own session and connection."""
    brokers = [Broker(access, timeout=_TIMEOUT_S) for _ in range(count)]
    try:
        for first in range(0, count, _CONNECTING_MAX):
            await _wait_all(broker.open() for broker in brokers[first : first + _CONNECTING_MAX])
        yield brokers
    finally:
        await _wait_all(broker.close() for broker in brokers)


async def _wait_all(works: Iterable[Awaitable[object]]) -> None:
    """Wait until all tasks have ended, and then raise the first error."""
    for result in await asyncio.gather(*works, return_exceptions=True):
        if isinstance(result, BaseException):
            raise result


async def _wait_first(*works: Coroutine[Any, Any, None]) -> None:
    """Return when one of the tasks has ended, or raise its error. The others are cancelled."""
    tasks = [asyncio.create_task(work) for work in works]
    try:
        ended, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        for task in ended:
            task.result()
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
