"""The consumer and the message of the blocking API."""

import asyncio
import math
import time
from collections.abc import Callable
from concurrent.futures import FIRST_COMPLETED, ThreadPoolExecutor, wait
from contextlib import suppress
from functools import partial
from queue import Empty
from types import TracebackType
from typing import Final, TypeAlias
from weakref import finalize

from sybline.client.connections.timeouts import check_timeout
from sybline.client.consuming import handlers
from sybline.client.consuming.consumer import Consumer, check_prefetch, check_workers
from sybline.client.consuming.delivery import Delivered
from sybline.client.consuming.message import Confirmation, Message, read_delay_ms
from sybline.client.errors import ClosedError
from sybline.client.headers import NO_HEADERS, Headers
from sybline.client.loop_thread import WAKE_S, LoopThread, ThreadQueue, new_thread_queue
from sybline.client.publishing.payload import Body
from sybline.client.publishing.publish_options import Duration
from sybline.util.error_texts import describe_error

_Arrivals: TypeAlias = ThreadQueue[Message | BaseException | None]  # None marks the end.
RESUME_POLL_S: Final = 0.02


class BlockingMessage(Delivered):
    """A delivered message. `with message:` acks it when the block ends, or nacks it if the block raises.

    Only the first ack, nack or reject of a message counts.
    """

    __slots__ = ("_consumer", "_loop", "_message")

    def __init__(self, loop: LoopThread, message: Message, consumer: "BlockingConsumer | None") -> None:
        self.id = message.id
        self.body = message.body
        self._info = message._info
        self._loop = loop
        self._message = message
        self._consumer: BlockingConsumer | None = consumer  # Keeps the consumer alive until the ack or nack.

    @property
    def is_lost(self) -> bool:
        """Whether the message may be redelivered, because its consumer lost the lease before the ack."""
        return self._message.is_lost

    @property
    def is_cancelled(self) -> bool:
        """Whether its job has been cancelled since its delivery. A long handler can check this, and return early."""
        return self._message.is_cancelled

    @property
    def offset(self) -> int | None:
        """The offset of the message in its stream, or None if it comes from an ordinary queue."""
        return self._message.offset

    def ack(self, *, wait: bool = False, timeout: float | None = None) -> None:
        """Acknowledge the message, which removes it from its queue.

        Args:
            wait: Block until the ack is stored. By default it is sent in the background.
            timeout: Seconds to wait; implies `wait`. Default: the broker's timeout.

        Raises:
            AckError: With `wait`, if the lease had expired or the streaming RPC ended first.
            UnavailableError: With `wait`, if no member confirmed the ack in time.
        """
        self._send_ack_or_nack(self._message.ack, wait, timeout)

    def nack(
        self,
        *,
        delay: Duration | None = 0.0,
        error: BaseException | str | None = None,
        wait: bool = False,
        timeout: float | None = None,
    ) -> None:
        """Requeue the message at its original position. This counts toward the queue's `max_attempts`.

        Args:
            delay: Seconds before it is redelivered, up to 7 days. Default: the queue's retry backoff, if it has one.
            error: Why it failed, as an exception or a text. Peeks show its first 512 bytes.
            wait: Block until the nack is stored, and raise as `ack` does.
            timeout: Seconds to wait; implies `wait`. Default: the broker's timeout.
        """
        read_delay_ms(delay)  # An invalid one raises in this thread.
        self._send_ack_or_nack(partial(self._message.nack, delay=delay, error=describe_error(error)), wait, timeout)

    def reject(
        self, *, error: BaseException | str | None = None, wait: bool = False, timeout: float | None = None
    ) -> None:
        """Dead-letter the message. Only a temporary, classic or quorum queue without a dead-letter target deletes it.

        Args:
            error: Why it failed, as an exception or a text. Peeks show its first 512 bytes.
            wait: Block until the reject is stored, and raise as `ack` does.
            timeout: Seconds to wait; implies `wait`. Default: the broker's timeout.
        """
        self._send_ack_or_nack(partial(self._message.reject, error=describe_error(error)), wait, timeout)

    def reply(self, body: Body, headers: Headers = NO_HEADERS, *, timeout: float | None = None) -> None:
        """Publish the reply to a request, and return once it is confirmed. This does not ack the request.

        If the requester is gone or has stopped waiting, the reply is dropped without an error.

        Args:
            body: The body of the reply.
            headers: Its headers.
            timeout: Seconds for the whole call. Default: the broker's timeout.

        Raises:
            ValueError: The message has no header `reply-to`.
        """
        self._loop.run(self._message.reply, body, headers, timeout=timeout)

    def _describe_exception(self, error: BaseException) -> str:
        return self._message._describe_exception(error)

    def _send_ack_or_nack(self, settle: Callable[..., Confirmation], wait: bool, timeout: float | None) -> None:
        if wait or timeout is not None:
            self._loop.run(_await_ack_confirmation, settle, timeout)
        else:
            self._loop.call(settle)
        self._consumer = None

    def __enter__(self) -> "BlockingMessage":
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._loop.call(
            partial(self._message._ack_or_nack_on_exit, kind, "" if error is None else self._describe_exception(error))
        )
        self._consumer = None


async def _await_ack_confirmation(settle: Callable[..., Confirmation], timeout: float | None) -> None:
    await settle(timeout=timeout)


class BlockingConsumer:
    """An iterator over the messages of one queue. Several threads may share it.

    It closes itself when it is garbage-collected, for instance after the program leaves its `for` loop.
    """

    def __init__(self, loop: LoopThread, consumer: Consumer, broker: object) -> None:
        self._loop = loop
        self._consumer = consumer
        self._broker = broker  # Keeps the broker alive: an unreferenced broker closes itself.
        self._messages: _Arrivals = new_thread_queue()
        self._is_stopped = False
        # These callbacks hold no reference to this object, so an abandoned consumer can be collected.
        loop.start(partial(_forward_messages, consumer, self._messages), partial(_enqueue_end_or_error, self._messages))
        finalize(self, _close_unreferenced_consumer, loop, consumer).atexit = False

    def __repr__(self) -> str:
        return f"<BlockingConsumer queue={self._consumer.subscription.queue!r}>"

    @property
    def missed(self) -> int:
        """The number of stream messages that retention deleted, or that were lost, before this consumer read them."""
        return self._consumer.missed

    def __iter__(self) -> "BlockingConsumer":
        return self

    def __next__(self) -> BlockingMessage:
        message = self._next_message(math.inf)
        assert message is not None
        return message

    def receive(self, timeout: float | None = None) -> BlockingMessage | None:
        """Return the next message, or None if none arrives in time.

        Args:
            timeout: Seconds to wait. Default: the broker's timeout. With 0, only a prefetched message is returned.

        Raises:
            UnavailableError: No message arrived and the cluster is unreachable, so the queue may not be empty.
            ClosedError: The consumer is stopped or closed.
            BrokerError: The consumer cannot continue, for instance because its queue was deleted.
        """
        subscription = self._consumer.subscription
        timeout_s = subscription.timeout if timeout is None else check_timeout(timeout)
        try:
            message = self._next_message(time.monotonic() + timeout_s)
        except StopIteration:
            raise ClosedError("the consumer is closed") from None
        if message is None:
            subscription.check_connection()
        return message

    def _next_message(self, ends_s: float) -> BlockingMessage | None:
        """Return the next message, or None at the deadline. Raise StopIteration once the consumer has ended."""
        self._loop.raise_if_closed()
        while not self._is_stopped:
            if self._consumer.subscription.is_suspended:  # Other consumers may have the buffered messages by now.
                if time.monotonic() >= ends_s:
                    return None
                time.sleep(RESUME_POLL_S)
                continue
            wait_s = WAKE_S
            if self._messages.empty():
                if self._consumer.subscription.has_adaptive_prefetch:  # Waking the loop costs a thread switch.
                    self._loop.call(self._consumer.subscription.on_starved)
                wait_s = max(0.0, min(WAKE_S, ends_s - time.monotonic()))
            try:
                message = self._messages.get(timeout=wait_s)
            except Empty:
                if time.monotonic() >= ends_s:
                    return None
                continue
            if isinstance(message, Message):
                if not message._try_to_start():
                    self._loop.call(message._discard)
                elif not self._is_stopped:
                    return BlockingMessage(self._loop, message, self)
                continue
            self._messages.put(message)  # Other threads must see the end too.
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
        """Call `handle` with each message until `stop`, `close` or Ctrl-C, and then close the consumer.

        A message is acked when `handle` returns, and nacked when it raises. From its second failure on, the nack has an
        exponential backoff, so that the message does not block its queue. A queue with `retry_delay_ms` applies its own
        backoff instead. On shutdown, each thread finishes its message.

        Args:
            handle: A plain function that takes the message.
            workers: The number of threads that handle messages.
            on_error: Called with the message and the exception when `handle` raises, after which the run continues. It
                may ack, nack or reject the message itself. Without it, the exception ends the run.

        Raises:
            TypeError: A function is `async def`, or returned a coroutine or a generator, whose code has not run.
            BrokerError: The consumer cannot continue, for instance because its queue was deleted.
        """
        check_workers(workers)
        handlers.check_handlers(handle, on_error, is_async=False)
        self._loop.call(partial(self._consumer.subscription.raise_minimum_prefetch, workers))
        threads = ThreadPoolExecutor(workers, "sybline-worker")
        try:
            working = [threads.submit(self._handle_messages, handle, on_error) for _ in range(workers)]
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

    def _handle_messages(
        self,
        handle: Callable[[BlockingMessage], object],
        on_error: Callable[[BlockingMessage, Exception], object] | None,
    ) -> None:
        for message in self:
            # A failure stops the consumer before the nack, so that no other thread here receives the message again.
            handlers.handle_blocking(message, handle, on_error, self._retry_delay_s, before_last_nack=self.stop)

    def _retry_delay_s(self, failures: int) -> float:
        return self._loop.run(self._consumer.subscription.backoff.delay_s, failures) if failures else 0.0

    def stop(self) -> None:
        """Stop gracefully: iteration and `run` end once the messages in progress are done. Acks work until `close`.

        This is safe to call from any thread or signal handler.
        """
        self._is_stopped = True
        self._messages.put(None)  # wakes the threads that wait for a message
        with suppress(ClosedError):
            self._loop.call(self._consumer.stop)

    def set_prefetch(self, prefetch: int) -> None:
        """Change the maximum number of unacked messages. Messages already in flight may exceed a lowered limit.

        Args:
            prefetch: From 0 to 10,000. With 0, no further messages are requested.
        """
        check_prefetch(prefetch, least=0)  # Checked here, because an error in the loop's thread reaches no caller.
        self._loop.call(partial(self._consumer.set_prefetch, prefetch))

    def close(self) -> None:
        """Send pending acks and close. Unacked messages are requeued without counting as failed attempts."""
        self._is_stopped = True
        with suppress(Empty):  # another thread may take the last one
            while not self._messages.empty():
                self._messages.get(timeout=0)
        self._messages.put(None)
        with suppress(ClosedError):  # It was closed with its broker, or belongs to the parent process.
            self._loop.run(self._consumer.close)

    def __enter__(self) -> "BlockingConsumer":
        if self._consumer.subscription.cursor.awaits_start_offset:
            self._loop.run(self._consumer.subscription.wait_for_start_offset)
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


async def _forward_messages(consumer: Consumer, messages: _Arrivals) -> None:
    consumer._reads_ahead = True
    async for message in consumer:
        messages.put(message)


def _enqueue_end_or_error(messages: _Arrivals, receiving: "asyncio.Task[None]") -> None:
    messages.put(None if receiving.cancelled() else receiving.exception())


def _close_unreferenced_consumer(loop: LoopThread, consumer: Consumer) -> None:
    with suppress(ClosedError):
        loop.call(consumer.subscription.close_soon)
