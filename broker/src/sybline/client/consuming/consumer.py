"""The consumer of the asyncio API."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from time import monotonic
from typing import Final
from weakref import finalize

from sybline import limits
from sybline.client.connections.timeouts import check_timeout
from sybline.client.consuming import handlers
from sybline.client.consuming.message import RETURN_DELAY_S_MAX, Message
from sybline.client.consuming.subscription import Subscription
from sybline.client.errors import ClosedError
from sybline.client.publishing.publish_options import Duration, read_duration_ms

__all__ = ["PREFETCH_MAX", "RETURN_DELAY_S_MAX", "Consumer", "Message", "check_prefetch", "check_workers"]

PREFETCH_MAX: Final = 10_000  # The members' limit.
_PRIORITIES: Final = range(-(1 << 31), 1 << 31)
_BUSY_S_MAX: Final = 0.01  # The longest time to hand out buffered messages without yielding to the event loop.


def check_prefetch(prefetch: int, *, least: int) -> None:
    """Raise ValueError if the prefetch is out of range."""
    if not least <= prefetch <= PREFETCH_MAX:
        raise ValueError(f"prefetch must be from {least} to {PREFETCH_MAX}, not {prefetch}")


def check_priority(priority: int) -> None:
    """Raise ValueError if the priority of a consumer is out of range."""
    if type(priority) is not int or priority not in _PRIORITIES:
        raise ValueError(
            f"priority must be a whole number from {_PRIORITIES[0]} to {_PRIORITIES[-1]}, not {priority!r}"
        )


def read_consumer_timeout_ms(timeout: Duration | None) -> int:
    """Validate a consumer's own timeout and convert it to milliseconds, with 0 for None."""
    if timeout is None:
        return 0
    timeout_ms = read_duration_ms("consumer_timeout", timeout, limits.TTL_MS_MAX, may_be_zero=False)
    if timeout_ms < limits.CONSUMER_TIMEOUT_MS_MIN:
        least_s = limits.CONSUMER_TIMEOUT_MS_MIN / 1000
        raise ValueError(f"consumer_timeout must be at least {least_s:g} s, not {timeout_ms / 1000:g} s")
    return timeout_ms


def check_workers(workers: int) -> None:
    """Raise ValueError if the number of workers is out of range."""
    if not 1 <= workers <= PREFETCH_MAX:
        raise ValueError(f"workers must be from 1 to {PREFETCH_MAX}, not {workers}")


class Consumer:
    """An asynchronous iterator over the messages of one queue. Several consumers can share a queue.

    It closes itself when it is garbage-collected, for instance after the program leaves its `async for` loop.
    """

    def __init__(self, subscription: Subscription, broker: object) -> None:
        self.subscription = subscription
        self._broker = broker  # Keeps the broker alive: an unreferenced broker closes itself.
        self._yield_at_s = 0.0
        self._reads_ahead = False  # A blocking consumer does, and reports starvation itself.
        finalize(self, subscription.abandon).atexit = False

    def __repr__(self) -> str:
        return f"<Consumer queue={self.subscription.queue!r}>"

    @property
    def missed(self) -> int:
        """The number of stream messages that retention deleted, or that were lost, before this consumer read them."""
        return self.subscription.cursor.missed

    def __aiter__(self) -> "Consumer":
        return self

    async def __anext__(self) -> Message:
        subscription = self.subscription
        if monotonic() >= self._yield_at_s and subscription.messages:
            await subscription.send_pending_acks()  # Otherwise a handler without an await would hold the acks back.
            self._yield_at_s = monotonic() + _BUSY_S_MAX
        while True:
            while subscription.messages:
                message = subscription.messages.popleft()
                stream = message._stream if message._stream.successor is None else message._find_owning_stream()[0]
                if stream.is_suspended:  # Another consumer may have it by now.
                    subscription.messages.appendleft(message)
                    break
                if message._try_to_start(is_read_ahead=self._reads_ahead):
                    message._consumer = self
                    return message
                message._discard()
            subscription.begin()
            if not self._reads_ahead:
                subscription.on_starved()
            await subscription.wait()
            self._yield_at_s = monotonic() + _BUSY_S_MAX

    async def receive(self, timeout: float | None = None) -> Message | None:
        """Return the next message, or None if none arrives in time.

        Args:
            timeout: Seconds to wait. Default: the broker's timeout. With 0, only a prefetched message is returned.

        Raises:
            UnavailableError: No message arrived and the cluster is unreachable, so the queue may not be empty.
            ClosedError: The consumer is stopped or closed.
            BrokerError: The consumer cannot continue, for instance because its queue was deleted.
        """
        subscription = self.subscription
        timeout_s = subscription.timeout if timeout is None else check_timeout(timeout)
        if subscription.messages and monotonic() >= self._yield_at_s:
            await subscription.send_pending_acks()  # here, where the timeout cannot cut it off
            self._yield_at_s = monotonic() + _BUSY_S_MAX
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                try:
                    return await anext(self)
                except StopAsyncIteration:
                    raise ClosedError("the consumer is closed") from None
        subscription.check_connection()
        return None

    async def run(
        self,
        handle: Callable[[Message], object],
        *,
        workers: int = 1,
        on_error: Callable[[Message, Exception], object] | None = None,
    ) -> None:
        """Call `handle` with each message until `stop`, `close` or cancellation, and then close the consumer.

        A message is acked when `handle` returns, and nacked when it raises. From its second failure on, the nack has an
        exponential backoff, so that the message does not block its queue. A queue with `retry_delay_ms` applies its own
        backoff instead. If its job is cancelled with `terminate`, `handle` gets `CancelledError`, and the run goes on.

        Args:
            handle: A plain or `async def` function that takes the message.
            workers: The number of messages to handle concurrently.
            on_error: Called with the message and the exception when `handle` raises, after which the run continues. It
                may be `async def`, and may ack, nack or reject the message itself. Without it, the exception ends the
                run. As on cancellation, the other workers' messages are then requeued without counting as failed
                attempts.

        Raises:
            TypeError: A function returned a coroutine or a generator, whose code has not run.
            BrokerError: The consumer cannot continue, for instance because its queue was deleted.
        """
        check_workers(workers)
        handlers.check_handlers(handle, on_error, is_async=True)
        self.subscription.raise_minimum_prefetch(workers)
        self.subscription.cancels.cannot_stop = ""
        working = [asyncio.create_task(self._handle_messages(handle, on_error)) for _ in range(workers)]
        try:
            await asyncio.gather(*working)
        finally:
            for task in working:
                task.cancel()
            await asyncio.gather(*working, return_exceptions=True)
            await self.close()

    async def _handle_messages(
        self, handle: Callable[[Message], object], on_error: Callable[[Message, Exception], object] | None
    ) -> None:
        task, stops = asyncio.current_task(), self.subscription.cancels.stops
        assert task is not None
        async for message in self:
            stops[message.id] = task.cancel
            try:
                await handlers.handle_async(message, handle, on_error, self.subscription.backoff)
            except asyncio.CancelledError:
                if message.id in stops or not message.is_cancelled or task.cancelling() != 1:  # The run itself ends.
                    raise
                message.ack()
            finally:
                if stops.pop(message.id, None) is None and message.is_cancelled:
                    task.uncancel()

    def stop(self) -> None:
        """Stop gracefully: iteration and `run` end once the messages in progress are done. Acks work until `close`."""
        self.subscription.stop()

    def set_prefetch(self, prefetch: int) -> None:
        """Change the maximum number of unacked messages. Messages already in flight may exceed a lowered limit.

        Args:
            prefetch: From 0 to 10,000. With 0, no further messages are requested.
        """
        check_prefetch(prefetch, least=0)
        self.subscription.set_prefetch(prefetch)

    async def close(self) -> None:
        """Send pending acks and close. Unacked messages are requeued without counting as failed attempts."""
        await self.subscription.close()

    async def __aenter__(self) -> "Consumer":
        if self.subscription.cursor.awaits_start_offset:
            await self.subscription.wait_for_start_offset()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()
