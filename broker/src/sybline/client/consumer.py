"""The consumer of programs with asyncio."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from time import monotonic
from typing import Final
from weakref import finalize

from sybline.client import handlers
from sybline.client.errors import ClosedError
from sybline.client.message import RETURN_DELAY_S_MAX, Message
from sybline.client.subscription import Subscription
from sybline.client.timeouts import check_timeout

__all__ = ["PREFETCH_MAX", "RETURN_DELAY_S_MAX", "Consumer", "Message", "check_prefetch", "check_workers"]

PREFETCH_MAX: Final = 10_000  # as members allow
_BUSY_S_MAX: Final = 0.01  # for which buffered messages are handed out while the event loop gets no turn


def check_prefetch(prefetch: int, *, least: int) -> None:
    """Raise ValueError unless members take this number of messages without an answer."""
    if not least <= prefetch <= PREFETCH_MAX:
        raise ValueError(f"prefetch must be from {least} to {PREFETCH_MAX}, not {prefetch}")


def check_workers(workers: int) -> None:
    """Raise ValueError unless so many messages can be handled at a time."""
    if not 1 <= workers <= PREFETCH_MAX:
        raise ValueError(f"workers must be from 1 to {PREFETCH_MAX}, not {workers}")


class Consumer:
    """The messages of one queue, as an asynchronous iterator. Several consumers share the queue.

    One that the program drops, for instance by leaving its loop, closes by itself.
    """

    def __init__(self, subscription: Subscription, broker: object) -> None:
        self.subscription = subscription
        self._broker = broker  # a broker that nothing refers to closes
        self._yield_at_s = 0.0
        self._reports_lack = True  # a blocking consumer reads ahead, and reports by itself when its program waits
        finalize(self, subscription.abandon).atexit = False

    def __repr__(self) -> str:
        return f"<Consumer queue={self.subscription.queue!r}>"

    def __aiter__(self) -> "Consumer":
        return self

    async def __anext__(self) -> Message:
        subscription = self.subscription
        if monotonic() >= self._yield_at_s and subscription.messages:
            await subscription.send_answers()  # a handler without an await would hold them back otherwise
            self._yield_at_s = monotonic() + _BUSY_S_MAX
        while True:
            while subscription.messages:
                message = subscription.messages.popleft()
                if not message._stream.is_over:  # otherwise it is lost
                    message._consumer = self
                    return message
            subscription.begin()
            if self._reports_lack:
                subscription.lack()
            await subscription.wait()
            self._yield_at_s = monotonic() + _BUSY_S_MAX

    async def receive(self, timeout: float | None = None) -> Message | None:
        """Return the next message, or None if none arrives in time.

        Args:
            timeout: Seconds to wait. Default: the broker's timeout. 0 returns only a message that is prefetched.

        Raises:
            UnavailableError: none arrived, and the cluster is unreachable, so the queue may not be empty.
            ClosedError: the consumer is stopped or closed.
            BrokerError: the consumer cannot go on, for instance because its queue was deleted.
        """
        subscription = self.subscription
        timeout_s = subscription.timeout if timeout is None else check_timeout(timeout)
        if subscription.messages and monotonic() >= self._yield_at_s:
            await subscription.send_answers()  # here, where the timeout cannot cut it off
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
        """Call `handle` with each message, until `stop`, `close` or a cancellation. The consumer is closed afterwards.

        A message is acked when `handle` returns, and nacked when it raises. From its second failure on, the nack has a
        growing delay, so that the message does not block its queue.

        Args:
            handle: A function or an `async def` function.
            workers: How many messages are handled at a time.
            on_error: Called with the message and the exception when `handle` raises; the run goes on. It may be `async
                def`, and may ack, nack or reject the message itself. Without it, the exception ends the run. The
                messages of other workers are requeued then, as at a cancellation, and not as failed.

        Raises:
            TypeError: a function returned a coroutine or a generator, whose code has not run.
            BrokerError: the consumer cannot go on, for instance because its queue was deleted.
        """
        check_workers(workers)
        handlers.check_functions(handle, on_error, is_async=True)
        self.subscription.expect(workers)
        working = [asyncio.create_task(self._work(handle, on_error)) for _ in range(workers)]
        try:
            await asyncio.gather(*working)
        finally:
            for task in working:
                task.cancel()
            await asyncio.gather(*working, return_exceptions=True)
            await self.close()

    async def _work(
        self, handle: Callable[[Message], object], on_error: Callable[[Message, Exception], object] | None
    ) -> None:
        async for message in self:
            await handlers.handle_async(message, handle, on_error)

    def stop(self) -> None:
        """End iteration and `run` once the messages in work are done. Their acks still count; `close` ends the rest."""
        self.subscription.stop()

    def set_prefetch(self, prefetch: int) -> None:
        """Change how many messages may be here and not answered yet. Members may have sent more already.

        0: no further ones are asked for.
        """
        check_prefetch(prefetch, least=0)
        self.subscription.set_prefetch(prefetch)

    async def close(self) -> None:
        """Send all answers and end. Members return unanswered messages to their queue, and not as failed."""
        await self.subscription.close()

    async def __aenter__(self) -> "Consumer":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()
