"""The publisher. Messages published while a frame (a batch) is in flight are collected in the next frame.

There is no linger delay: a message is sent at once if nothing is in flight. `publish_stream.py` sends the frames.
"""

import asyncio
from collections.abc import Iterable, Mapping
from typing import Final, Unpack

from sybline import limits
from sybline.client.connections.connection import Connection
from sybline.client.connections.timeouts import effective_timeout_s
from sybline.client.errors import BatchPublishError, BrokerError, ClosedError, UnavailableError
from sybline.client.headers import NO_HEADERS, EncodedHeaders, Headers, encode_headers
from sybline.client.publishing.frame import MESSAGE_COST, Confirm, Frame, Skipped
from sybline.client.publishing.payload import Body, check_key, check_size, to_batch, to_bytes
from sybline.client.publishing.publish_options import DEFAULT_OPTIONS, PublishKeywords, PublishOptions, read_options
from sybline.client.publishing.publish_stream import PublishStream
from sybline.jobs.follow_ups import FOLLOW_UP_PREFIX

# The size limit of a frame; a larger message is sent alone. Doubling it gives a program that does not wait for confirms
# 10 % more messages/s, but adds 25 % to the latency of other publishers.
FRAME_BYTES: Final = 512 * 1024
FRAME_KEYS_MAX: Final = 1_000  # The members' limit.
# A queue stores each run separately, and members limit the runs of a frame over all queues.
FRAME_RUNS_MAX: Final = 2_000
BUFFERED_BYTES_MAX: Final = 16 * 1024 * 1024  # The limit of unconfirmed bytes, beyond which `send` waits.


class Publisher(PublishStream):
    """Publishes messages on one streaming RPC. Their order is preserved within each queue.

    Attributes:
        skipped: The number of messages from `send` that a queue did not store because it was full, by queue name.
        duplicates: Likewise, those that a queue dropped because their unique key was taken.
    """

    def __init__(self, connection: Connection, timeout: float) -> None:
        super().__init__(connection, timeout)
        self._headers: EncodedHeaders | None = None  # Cached, because the next message often has the same headers.
        self.is_closed = False

    async def publish(
        self,
        key: str,
        body: Body,
        headers: Headers = NO_HEADERS,
        *,
        timeout: float | None = None,
        **options: Unpack[PublishKeywords],
    ) -> Skipped | None:
        """Publish a message, and return once it is fsynced on a majority of members.

        Args:
            key: The routing key.
            body: At most the cluster's `limits.body_bytes_max`.
            headers: A mapping of names to strings or bytes.
            timeout: Seconds for the whole call. Default: the broker's timeout.
            options: Exchange, delay, TTL and so on; see `PublishKeywords`.

        Returns:
            None, or a `Skipped` with the queues that were full, or for which the message was a duplicate.

        Raises:
            PublishError: The message was rejected, for instance because no queue has this routing key.
            UnavailableError: No member confirmed it in time. `outcome_unknown` says whether it may be stored.
        """
        return await self.publish_checked(key, body, headers, read_options(options) if options else None, timeout)

    async def publish_checked(
        self, key: str, body: Body, headers: Headers, options: PublishOptions | None, timeout: float | None
    ) -> Skipped | None:
        """Like `publish`, but with options that are already validated."""
        loop = self._connection.loop()
        deadline_s = loop.time() + (self._limit_s if timeout is None else effective_timeout_s(timeout, self._timeout))
        if self._bytes >= BUFFERED_BYTES_MAX:
            await self.wait_for_room(deadline_s)
        frame = self.put(
            key, body, headers, options
        )  # as in `_buffer_with_confirm_future`, with one call less for each message
        future: Confirm = loop.create_future()
        frame.waiting.append((len(frame.bodies) - 1, future, deadline_s))
        if deadline_s < self._alarm.at_s:
            self._alarm.set(deadline_s)
        return await future

    async def publish_many(
        self,
        key: str,
        bodies: Iterable[Body],
        headers: Headers = NO_HEADERS,
        *,
        timeout: float | None = None,
        **options: Unpack[PublishKeywords],
    ) -> dict[int, Skipped] | None:
        """Publish a batch of messages, and return once all are fsynced on a majority of members.

        Args:
            key: The routing key.
            bodies: The messages, in order.
            headers: The headers of every message.
            timeout: Seconds for the whole call. Default: the broker's timeout.
            options: Exchange, delay, TTL and so on; see `PublishKeywords`.

        Returns:
            None, or a `Skipped` for each message that some queue did not store, by the index of the message.

        Raises:
            BatchPublishError: Some messages were not confirmed. `errors` maps the index of each to its error.
        """
        loop = self._connection.loop()
        checked = to_batch(bodies)  # Validate all before the first is sent.
        chosen = read_options(options) if options else None
        deadline_s = loop.time() + effective_timeout_s(timeout, self._timeout)
        confirms: list[Confirm] = []
        unsent: list[UnavailableError] = []
        try:
            for body in checked:
                if self._bytes >= BUFFERED_BYTES_MAX:
                    await self.wait_for_room(deadline_s)
                confirms.append(
                    self._buffer_with_confirm_future(loop.create_future(), key, body, headers, chosen, deadline_s)
                )
                if not self._open.bodies:
                    await asyncio.sleep(0)  # as in `send`
                    if loop.time() >= deadline_s:
                        raise self._timeout_error(is_sent=False)
        except UnavailableError as error:
            unsent = [error] * (len(checked) - len(confirms))
        except asyncio.CancelledError:
            for confirm in confirms:
                if not confirm.cancel():
                    confirm.exception()  # asyncio logs each error that nothing has asked for
            raise
        outcomes = [*await asyncio.gather(*confirms, return_exceptions=True), *unsent]
        if not any(outcomes):
            return None
        errors = {place: outcome for place, outcome in enumerate(outcomes) if isinstance(outcome, BrokerError)}
        if errors:
            raise BatchPublishError(errors, len(checked))
        return {place: outcome for place, outcome in enumerate(outcomes) if isinstance(outcome, tuple)}

    async def send(
        self, key: str, body: Body, headers: Headers = NO_HEADERS, **options: Unpack[PublishKeywords]
    ) -> None:
        """Publish a message without waiting for its confirm. This waits only while the buffer is full.

        If the message fails later, `flush` or `close` raises the error.

        Args:
            key: The routing key.
            body: At most the cluster's `limits.body_bytes_max`.
            headers: A mapping of names to strings or bytes.
            options: Exchange, delay, TTL and so on; see `PublishKeywords`.
        """
        if self._bytes >= BUFFERED_BYTES_MAX:
            await self.wait_for_room()
        self._connection.loop()
        self.put(key, body, headers, read_options(options) if options else None)
        if not self._open.bodies:
            await asyncio.sleep(0)  # A frame is full, so yield to the task that sends it.

    async def flush(self, *, timeout: float | None = None) -> None:
        """Wait until all messages sent so far are confirmed.

        Args:
            timeout: Seconds to wait. Default: until each message is confirmed or has reached the broker's timeout.

        Raises:
            PublishError, UnavailableError: the first error since the last call.
        """
        frames = self._frames()
        try:
            async with asyncio.timeout(None if timeout is None else effective_timeout_s(timeout, self._timeout)):
                while not all(frame.is_done for frame in frames):
                    await self._progress.wait()
        except TimeoutError:
            raise self._timeout_error(is_sent=True) from None
        error, self._error = self._error, None
        if error is not None:
            raise error

    async def close(self) -> None:
        """Stop accepting messages, flush, and end the RPC. This raises as `flush` does."""
        self.is_closed = True
        self._open.key = None  # Disable the fast path, so that `put` rejects the next message.
        try:
            await self.flush()
        finally:
            if self._task is not None:
                self._task.cancel()
                await asyncio.gather(self._task, return_exceptions=True)

    # --- frames ---
    async def wait_for_room(self, deadline_s: float | None = None) -> None:
        """Wait until the send buffer has room. Hot paths check the size inline first, to avoid creating a coroutine."""
        if self._bytes >= BUFFERED_BYTES_MAX:
            try:
                async with asyncio.timeout_at(deadline_s or asyncio.get_running_loop().time() + self._limit_s):
                    while self._bytes >= BUFFERED_BYTES_MAX:
                        await self._progress.wait()
            except TimeoutError:
                raise self._timeout_error(is_sent=False) from None

    def _buffer_with_confirm_future(
        self, future: Confirm, key: str, body: Body, headers: Headers, options: PublishOptions | None, deadline_s: float
    ) -> Confirm:
        """Add a message to the current batch, and return the future that receives its confirm or error."""
        try:
            frame = self.put(key, body, headers, options)
        except BrokerError as error:
            future.set_exception(error)
        else:
            frame.waiting.append((len(frame.bodies) - 1, future, deadline_s))
            if deadline_s < self._alarm.at_s:
                self._alarm.set(deadline_s)
        return future

    def put(self, key: str, body: Body, headers: Headers = NO_HEADERS, options: PublishOptions | None = None) -> Frame:
        """Add a message to the frame that is being filled, and return that frame.

        Only the event loop of the connection may call this.
        """
        frame = self._open
        if key != frame.key or headers or options or type(body) is not bytes:
            return self._validate_and_put(key, body, headers, options or DEFAULT_OPTIONS)
        size = frame.size + len(body) + MESSAGE_COST
        if not body or size >= FRAME_BYTES or len(frame.bodies) + 1 >= self._frame_messages:
            return self._validate_and_put(key, body, headers, DEFAULT_OPTIONS)
        frame.size = size
        frame.bodies.append(body)
        return frame

    def _validate_and_put(self, key: str, body: Body, headers: Headers, options: PublishOptions) -> Frame:
        """The slow path of `put`: validate and add a message, and queue the batch for sending if it is full."""
        if self.is_closed or self._connection.is_closed:
            raise ClosedError("the publisher is closed")
        if type(key) is not str or key not in self._open.keys:
            check_key(key, options.exchange)
        if type(body) is not bytes:
            body = to_bytes(body)
        if options.unique_headers:
            headers = {**headers, **dict(options.unique_headers)}
        encoded = self._encode_headers_cached(headers) if headers else None
        size = check_size(len(body), 0 if encoded is None else encoded.size)
        has_options = not body or (options is not DEFAULT_OPTIONS and options.has_options)
        if self._open.bodies and (
            self._open.size + size + MESSAGE_COST > FRAME_BYTES
            or ((has_options or self._open.has_options) and len(self._open.bodies) >= limits.MARKED_ROWS_MAX)
        ):
            self._seal_frame()
        frame = self._open
        if not frame.bodies:
            self._begin_frame(frame)
        frame.add(key, body, encoded, options)
        is_full = frame.size >= FRAME_BYTES or len(frame.runs) >= FRAME_RUNS_MAX or len(frame.keys) >= FRAME_KEYS_MAX
        if is_full or len(frame.bodies) >= self._frame_messages:
            self._seal_frame()
        elif len(frame.bodies) == 1 and not self._sent:
            self._may_send.set()
        return frame

    def _encode_headers_cached(self, headers: Headers) -> EncodedHeaders:
        if type(headers) is not dict and not isinstance(headers, Mapping):  # The first test is much faster.
            raise TypeError(f"headers must be a mapping of names to values, not {type(headers).__name__}")
        if self._headers is None or self._headers.items != tuple(headers.items()):
            self._headers = encode_headers(headers)
        return self._headers


class FollowUpPublisher(Publisher):
    """Publishes what a job's ack waits for, such as its retry. That passes an alarm and a full queue (T-18)."""

    _producer_prefix = FOLLOW_UP_PREFIX
