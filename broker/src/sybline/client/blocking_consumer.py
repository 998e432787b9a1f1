"""The consumer and the messages of programs without asyncio."""

import asyncio
import math
import time
from collections.abc import Callable
from concurrent.futures import FIRST_COMPLETED, ThreadPoolExecutor, wait
from contextlib import suppress
from functools import partial
from queue import Empty
from types import TracebackType
from typing import TypeAlias
from weakref import finalize

from sybline.client import handlers
from sybline.client.consumer import Consumer, check_prefetch, check_workers
from sybline.client.delivery import Delivered
from sybline.client.errors import ClosedError
from sybline.client.loop_thread import WAKE_S, Handover, LoopThread, new_handover
from sybline.client.message import Confirmation, Message, check_delay
from sybline.client.timeouts import check_timeout

_Arrivals: TypeAlias = Handover[Message | BaseException | None]  # None: the end


class BlockingMessage(Delivered):
    """A message of a queue. `with message:` acks it at the end, or nacks it if the block raises.

    Only the first ack, nack or reject of a message counts.
    """

    __slots__ = ("_consumer", "_loop", "_message")

    def __init__(self, loop: LoopThread, message: Message, consumer: "BlockingConsumer") -> None:
        self.id = message.id
        self.body = message.body
        self._facts = message._facts
        self._loop = loop
        self._message = message
        self._consumer: BlockingConsumer | None = consumer  # it lives until its message is answered

    @property
    def is_lost(self) -> bool:
        """Return whether the message may be delivered again: its stream was over, or its lease, before its answer."""
        return self._message.is_lost

    def ack(self, *, wait: bool = False, timeout: float | None = None) -> None:
        """Remove the message from its queue.

        Args:
            wait: Return only once the ack is stored. Otherwise it is sent soon.
            timeout: Seconds for that wait; giving one implies `wait`. Default: the broker's timeout.

        Raises:
            AckError: with `wait`: the lease had expired, or the stream ended first.
            UnavailableError: with `wait`: no member confirmed it in time.
        """
        self._answer(self._message.ack, wait, timeout)

    def nack(self, *, delay: float = 0.0, wait: bool = False, timeout: float | None = None) -> None:
        """Requeue the message as a failed attempt, for delivery after `delay` seconds. The rest is as for `ack`."""
        check_delay(delay)
        self._answer(partial(self._message.nack, delay=delay), wait, timeout)

    def reject(self, *, wait: bool = False, timeout: float | None = None) -> None:
        """Make the message a dead letter, or delete it if its queue keeps none. The rest is as for `ack`."""
        self._answer(self._message.reject, wait, timeout)

    def _answer(self, answer: Callable[..., Confirmation], wait: bool, timeout: float | None) -> None:
        if wait or timeout is not None:
            self._loop.run(_confirm, answer, timeout)
        else:
            self._loop.call(answer)
        self._consumer = None

    def __enter__(self) -> "BlockingMessage":
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._loop.call(partial(self._message._leave_block, kind))
        self._consumer = None


async def _confirm(answer: Callable[..., Confirmation], timeout: float | None) -> None:
    await answer(timeout=timeout)


class BlockingConsumer:
    """The messages of one queue, as an iterator. Several threads may share it.

    One that the program drops, for instance by leaving its loop, closes by itself.
    """

    def __init__(self, loop: LoopThread, consumer: Consumer, broker: object) -> None:
        self._loop = loop
        self._consumer = consumer
        self._broker = broker  # a broker that nothing refers to closes
        self._messages: _Arrivals = new_handover()
        self._is_stopped = False
        # These do not know this object, so that nothing keeps it once the program has dropped it.
        loop.start(partial(_receive, consumer, self._messages), partial(_tell_end, self._messages))
        finalize(self, _abandon, loop, consumer).atexit = False

    def __repr__(self) -> str:
        return f"<BlockingConsumer queue={self._consumer.subscription.queue!r}>"

    def __iter__(self) -> "BlockingConsumer":
        return self

    def __next__(self) -> BlockingMessage:
        message = self._take(math.inf)
        assert message is not None
        return message

    def receive(self, timeout: float | None = None) -> BlockingMessage | None:
        """Return the next message, or None if none arrives in time. The rest is as for `Consumer.receive`."""
        subscription = self._consumer.subscription
        timeout_s = subscription.timeout if timeout is None else check_timeout(timeout)
        try:
            message = self._take(time.monotonic() + timeout_s)
        except StopIteration:
            raise ClosedError("the consumer is closed") from None
        if message is None:
            subscription.check_connection()
        return message

    def _take(self, ends_s: float) -> BlockingMessage | None:
        """Return the next message; None: none came by this time. Raise StopIteration after the end."""
        self._loop.check()
        while not self._is_stopped:
            wait_s = WAKE_S
            if self._messages.empty():
                self._loop.call(self._consumer.subscription.lack)
                wait_s = max(0.0, min(WAKE_S, ends_s - time.monotonic()))
            try:
                message = self._messages.get(timeout=wait_s)
            except Empty:
                if time.monotonic() >= ends_s:
                    return None
                continue
            if isinstance(message, Message):
                if not (message.is_lost or self._is_stopped):
                    return BlockingMessage(self._loop, message, self)
                continue
            self._messages.put(message)  # for other threads
            if message is None:
                break
            raise message
        raise StopIteration

    def run(
        self,
        handle: Callable[[BlockingMessage], object],
        *,
        workers: int = 1,
        on_error: Callable[[BlockingMessage, Exception], object] | None = None,
    ) -> None:
        """Call `handle` with each message, until `stop`, `close` or Ctrl-C. The consumer is closed afterwards.

        A message is acked when `handle` returns, and nacked when it raises. From its second failure on, the nack has a
        growing delay, so that the message does not block its queue. At the end each thread finishes its message.

        Args:
            handle: A plain function.
            workers: How many threads handle messages.
            on_error: Called with the message and the exception when `handle` raises; the run goes on. It may ack, nack
                or reject the message itself. Without it, the exception ends the run.

        Raises:
            TypeError: a function is `async def`, or returned a coroutine or a generator, whose code has not run.
            BrokerError: the consumer cannot go on, for instance because its queue was deleted.
        """
        check_workers(workers)
        handlers.check_functions(handle, on_error, is_async=False)
        self._loop.call(partial(self._consumer.subscription.expect, workers))
        threads = ThreadPoolExecutor(workers, "sybline-worker")
        try:
            working = [threads.submit(self._work, handle, on_error) for _ in range(workers)]
            while not wait(working, WAKE_S, FIRST_COMPLETED).done:
                pass
        finally:
            try:
                self.stop()
                threads.shutdown()
            finally:
                self.close()
        for worker in working:
            worker.result()

    def _work(
        self,
        handle: Callable[[BlockingMessage], object],
        on_error: Callable[[BlockingMessage, Exception], object] | None,
    ) -> None:
        for message in self:
            # A failure stops the consumer before its message returns, so that no thread here gets that again.
            handlers.handle_blocking(message, handle, on_error, before_last_nack=self.stop)

    def stop(self) -> None:
        """End iteration and `run` once the messages in work are done. Their acks still count; `close` ends the rest.

        Any thread and any signal handler may call this.
        """
        self._is_stopped = True
        self._messages.put(None)  # wakes the threads that wait for a message
        with suppress(ClosedError):
            self._loop.call(self._consumer.stop)

    def set_prefetch(self, prefetch: int) -> None:
        """Change how many messages may be here and not answered yet, as `Consumer.set_prefetch` does."""
        check_prefetch(prefetch, least=0)  # here, because an error in the loop's thread reaches no caller
        self._loop.call(partial(self._consumer.set_prefetch, prefetch))

    def close(self) -> None:
        """Send all answers and end. Members return unanswered messages to their queue, and not as failed."""
        self._is_stopped = True
        with suppress(Empty):  # another thread may take the last one
            while not self._messages.empty():
                self._messages.get(timeout=0)
        self._messages.put(None)
        with suppress(ClosedError):  # it has ended with its broker, or belongs to the parent process
            self._loop.run(self._consumer.close)

    def __enter__(self) -> "BlockingConsumer":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


async def _receive(consumer: Consumer, messages: _Arrivals) -> None:
    consumer._reports_lack = False
    async for message in consumer:
        messages.put(message)


def _tell_end(messages: _Arrivals, receiving: "asyncio.Task[None]") -> None:
    messages.put(None if receiving.cancelled() else receiving.exception())


def _abandon(loop: LoopThread, consumer: Consumer) -> None:
    with suppress(ClosedError):
        loop.call(consumer.subscription.close_soon)
