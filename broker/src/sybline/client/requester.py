"""The requesting side of request/reply. A client's requests share one lazily created, exclusive reply queue (F-12)."""

import asyncio
import math
import secrets
from typing import Final

from sybline import limits
from sybline.client.connections.connection import Connection
from sybline.client.consuming.consumer import Consumer
from sybline.client.consuming.message import Message
from sybline.client.consuming.subscription import Subscription
from sybline.client.declarations import build_declaration
from sybline.client.errors import BrokerError, ClosedError, RequestTimeoutError
from sybline.client.headers import Headers
from sybline.client.publishing.payload import Body
from sybline.client.publishing.publish_options import PublishOptions
from sybline.client.publishing.publisher import Publisher
from sybline.client.publishing.replies import CORRELATION_ID, REPLY_TO, REPLY_TTL_MS, add_headers
from sybline.queue_options import QueueOptions

_PREFETCH: Final = 1_000
_PREFETCH_BYTES: Final = 16 * limits.MIB


class _ReplyQueue:
    """One reply queue, the task that consumes it, and the requests that wait for a reply in it."""

    def __init__(self, connection: Connection, publisher: Publisher, timeout: float) -> None:
        self.name = limits.REPLY_QUEUE_PREFIX + secrets.token_hex(16)
        # By correlation id. An error is a result too, because its request may still be busy with the publish.
        self.waiting: dict[str, asyncio.Future[Message | BrokerError]] = {}
        self.is_over = False
        self._connection = connection
        self._publisher = publisher
        self._timeout = timeout
        self._settled = asyncio.Event()  # Set while the queue exists, and at the end.
        self._task = asyncio.create_task(self._run())
        self._task.add_done_callback(self._on_task_done)

    async def wait_until_declared(self) -> None:
        """Return once the queue exists, or the waiting requests have failed."""
        await self._settled.wait()

    async def close(self) -> None:
        """End the subscription, upon which the cluster deletes the queue."""
        self._task.cancel()
        await asyncio.gather(self._task, return_exceptions=True)

    async def _run(self) -> None:
        request = build_declaration(self.name, [self.name], QueueOptions(exclusive=True))
        while self.waiting:  # If the queue has vanished, the replies that are still to come need its name.
            await self._connection.call("Queues.DefineQueue", request, timeout_s=self._timeout)
            self._settled.set()
            try:
                await self._consume()
            except BrokerError as error:
                if error.reason != "QUEUE_NOT_FOUND":
                    raise
            else:
                break
        self.is_over = True  # here, so that no request joins before `_on_task_done` runs

    async def _consume(self) -> None:
        subscription = Subscription(
            self._connection, self._publisher, self.name, _PREFETCH, _PREFETCH_BYTES, self._timeout
        )
        async with Consumer(subscription, None) as replies:
            try:
                async for message in replies:
                    message.ack()
                    correlation_id = message.headers.get(CORRELATION_ID)
                    waiting = self.waiting.get(correlation_id) if isinstance(correlation_id, str) else None
                    if waiting is not None and not waiting.done():  # Otherwise it is late, or a second reply.
                        waiting.set_result(message)
            finally:
                self._settled.clear()

    def _on_task_done(self, task: "asyncio.Task[None]") -> None:
        self.is_over = True
        cause = None if task.cancelled() else task.exception()
        for waiting in self.waiting.values():
            if not waiting.done():
                waiting.set_result(_reply_queue_closed_error(cause))
        self._settled.set()


def _reply_queue_closed_error(cause: BaseException | None) -> BrokerError:
    """Return a new error for a request whose reply queue is no longer consumed."""
    if cause is None:
        return ClosedError("the broker connection was closed before the reply arrived")
    error = BrokerError(f"the reply queue failed: {cause!r}", "INTERNAL")
    if isinstance(cause, BrokerError):
        error = type(cause)(f"the reply queue failed: {cause}", cause.reason, retryable=cause.retryable)
    error.__cause__ = cause
    return error


class Requester:
    """Publishes requests and waits for their replies."""

    def __init__(self, connection: Connection, publisher: Publisher, timeout: float) -> None:
        self._connection = connection
        self._publisher = publisher
        self._timeout = timeout
        self._queue: _ReplyQueue | None = None
        self._is_closed = False

    async def request(
        self, key: str, body: Body, headers: Headers, options: PublishOptions, timeout_s: float
    ) -> Message:
        """Publish a request and return its reply, as `Broker.request` documents."""
        loop = self._connection.loop()
        ends_s = loop.time() + timeout_s
        headers = add_headers(headers, {}, REPLY_TO, CORRELATION_ID, REPLY_TTL_MS)
        queue, correlation_id = self._reply_queue(), secrets.token_hex(16)
        outcome: asyncio.Future[Message | BrokerError] = loop.create_future()
        queue.waiting[correlation_id] = outcome
        progress, is_published = "its reply queue was not created yet", False
        try:
            async with asyncio.timeout_at(ends_s):
                await queue.wait_until_declared()
                if not outcome.done():
                    progress, is_published = "no member confirmed the request", True
                    left_s = max(0.001, ends_s - loop.time())
                    ttl_ms = math.ceil(min(left_s * 1000, limits.TTL_MS_MAX))
                    own = {REPLY_TO: queue.name, CORRELATION_ID: correlation_id, REPLY_TTL_MS: str(ttl_ms)}
                    skipped = await self._publisher.publish_checked(
                        key, body, {**headers, **own}, options._replace(ttl_ms=ttl_ms), left_s
                    )
                    progress = skipped.describe("it") if skipped else "it was stored"
                    await outcome
        except TimeoutError:
            if outcome.cancelled() or not outcome.done():  # Otherwise the reply has overtaken the confirm.
                text = f"no reply to the request to {key!r} came within {timeout_s:g} s; {progress}"
                raise RequestTimeoutError(
                    text, "REQUEST_TIMEOUT", retryable=not is_published, outcome_unknown=is_published
                ) from None
        finally:
            del queue.waiting[correlation_id]
        reply = outcome.result()
        if isinstance(reply, BrokerError):
            reply.outcome_unknown, reply.retryable = is_published, reply.retryable and not is_published
            raise reply
        return reply

    def _reply_queue(self) -> _ReplyQueue:
        if self._is_closed:
            raise ClosedError
        if self._queue is None or self._queue.is_over:
            self._queue = _ReplyQueue(self._connection, self._publisher, self._timeout)
        return self._queue

    async def close(self) -> None:
        """Fail the waiting requests, and remove the reply queue."""
        self._is_closed = True
        if self._queue is not None:
            await self._queue.close()
