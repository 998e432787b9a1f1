"""The publish stream, with automatic batching: messages published while a frame is in flight go into the next one.

There is no linger delay: a message is sent at once if nothing is in flight. After a stream breaks, unconfirmed frames
are resent on the next one. Members deduplicate them by producer id and sequence number.

Each message has a deadline. One timer serves all of them, because a timer per message would slow publishing down.
"""

import asyncio
import math
import secrets
from collections import deque
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Any, Final

import grpc

from sybline import limits
from sybline.client.connection import PAUSE_S, Connection, SessionChannel
from sybline.client.errors import (
    AccessError,
    BatchPublishError,
    BrokerError,
    ClosedError,
    PublishError,
    UnavailableError,
    is_too_large,
    read_reason,
)
from sybline.client.frame import MESSAGE_COST, Frame
from sybline.client.headers import NO_HEADERS, EncodedHeaders, Headers, encode_headers
from sybline.client.payload import Body, check_key, check_size, to_batch, to_bytes
from sybline.client.status import log
from sybline.client.streams import run_duplex
from sybline.client.timeouts import Alarm, wait_limit_s
from sybline.v1 import streams_pb2 as pb

# The size limit of a frame; a larger message is sent alone. Doubling it gives a program that does not wait for confirms
# 10 % more messages/s, but adds 25 % to the latency of other publishers.
FRAME_BYTES: Final = 512 * 1024
FRAME_KEYS_MAX: Final = 1_000  # The members' limit.
# A queue stores each run separately, and members limit the runs of a frame over all queues.
FRAME_RUNS_MAX: Final = 2_000
FRAME_MESSAGES_MAX: Final = 4_000
FRAMES_IN_FLIGHT_MAX: Final = 8
BUFFERED_BYTES_MAX: Final = 16 * 1024 * 1024  # The limit of unconfirmed bytes, beyond which `send` waits.
HALVES_FROM: Final = 1_000  # With fewer unconfirmed messages, one frame is faster than two.
_PATH: Final = "/sybline.v1.Streams/Publish"


class Publisher:
    """Publishes messages on one stream. Their order is preserved within each queue."""

    def __init__(self, connection: Connection, timeout: float) -> None:
        self._connection = connection
        self._timeout = timeout
        self._limit_s = wait_limit_s(None, timeout)
        self._producer = secrets.token_bytes(16)
        self._next = 1  # The next sequence number.
        self._open = Frame()  # The frame that accepts new messages.
        self._full: deque[Frame] = deque()
        self._sent: deque[Frame] = deque()
        self._headers: EncodedHeaders | None = None  # Cached, because the next message often has the same headers.
        self._bytes = 0  # of all frames but the open one
        self._frame_messages = FRAME_MESSAGES_MAX  # A frame is sent once it has this many messages.
        self._error: Exception | None = None  # The first error of a message that no caller awaited.
        self._may_send = asyncio.Event()
        self._progress = asyncio.Event()  # Set and replaced whenever messages are confirmed or fail.
        self._alarm = Alarm(self._expire)
        self._task: asyncio.Task[None] | None = None
        self._call: Any = None  # of the open stream
        self.is_closed = False

    async def publish(
        self, key: str, body: Body, headers: Headers = NO_HEADERS, *, timeout: float | None = None
    ) -> None:
        """Publish a message, and return once it is fsynced on a majority of members.

        Args:
            key: The routing key.
            body: At least one byte, and at most the cluster's `limits.body_bytes_max`.
            headers: A mapping of names to strings or bytes.
            timeout: Seconds for the whole call. Default: the broker's timeout.

        Raises:
            PublishError: The message was rejected, for instance because no queue has this routing key.
            UnavailableError: No member confirmed it in time. `outcome_unknown` says whether it may be stored.
        """
        loop = self._connection.loop()
        deadline_s = loop.time() + (self._limit_s if timeout is None else wait_limit_s(timeout, self._timeout))
        if self._bytes >= BUFFERED_BYTES_MAX:
            await self.wait_for_room(deadline_s)
        frame = self.put(key, body, headers)  # as in `_put_for_confirm`, with one call less for each message
        future = loop.create_future()
        frame.waiting.append((len(frame.bodies) - 1, future, deadline_s))
        if deadline_s < self._alarm.at_s:
            self._alarm.set(deadline_s)
        await future

    async def publish_many(
        self, key: str, bodies: Iterable[Body], headers: Headers = NO_HEADERS, *, timeout: float | None = None
    ) -> None:
        """Publish a batch of messages, and return once all are fsynced on a majority of members.

        Args:
            key: The routing key.
            bodies: The messages, in order.
            headers: The headers of every message.
            timeout: Seconds for the whole call. Default: the broker's timeout.

        Raises:
            BatchPublishError: Some messages were not confirmed. `errors` maps the index of each to its error.
        """
        loop = self._connection.loop()
        checked = to_batch(bodies)  # Validate all before the first is sent.
        deadline_s = loop.time() + wait_limit_s(timeout, self._timeout)
        confirms: list[asyncio.Future[None]] = []
        unsent: list[UnavailableError] = []
        try:
            for body in checked:
                if self._bytes >= BUFFERED_BYTES_MAX:
                    await self.wait_for_room(deadline_s)
                confirms.append(self._put_for_confirm(loop.create_future(), key, body, headers, deadline_s))
                if not self._open.bodies:
                    await asyncio.sleep(0)  # as in `send`
                    if loop.time() >= deadline_s:
                        raise self._timed_out(is_sent=False)
        except UnavailableError as error:
            unsent = [error] * (len(checked) - len(confirms))
        except asyncio.CancelledError:
            for confirm in confirms:
                if not confirm.cancel():
                    confirm.exception()  # asyncio logs each error that nothing has asked for
            raise
        outcomes = [*await asyncio.gather(*confirms, return_exceptions=True), *unsent]
        errors = {place: outcome for place, outcome in enumerate(outcomes) if isinstance(outcome, BrokerError)}
        if errors:
            raise BatchPublishError(errors, len(checked))

    async def send(self, key: str, body: Body, headers: Headers = NO_HEADERS) -> None:
        """Publish a message without waiting for its confirm. This waits only while the buffer is full.

        If the message fails later, `flush` or `close` raises the error.

        Args:
            key: The routing key.
            body: At least one byte, and at most the cluster's `limits.body_bytes_max`.
            headers: A mapping of names to strings or bytes.
        """
        if self._bytes >= BUFFERED_BYTES_MAX:
            await self.wait_for_room()
        self._connection.loop()
        self.put(key, body, headers)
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
            async with asyncio.timeout(None if timeout is None else wait_limit_s(timeout, self._timeout)):
                while not all(frame.is_done for frame in frames):
                    await self._progress.wait()
        except TimeoutError:
            raise self._timed_out(is_sent=True) from None
        error, self._error = self._error, None
        if error is not None:
            raise error

    async def close(self) -> None:
        """Stop accepting messages, flush, and end the stream. This raises as `flush` does."""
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
        """Wait until the buffer has room. Hot paths check the size first, because a coroutine costs more."""
        if self._bytes >= BUFFERED_BYTES_MAX:
            try:
                async with asyncio.timeout_at(deadline_s or asyncio.get_running_loop().time() + self._limit_s):
                    while self._bytes >= BUFFERED_BYTES_MAX:
                        await self._progress.wait()
            except TimeoutError:
                raise self._timed_out(is_sent=False) from None

    def _put_for_confirm(
        self, future: "asyncio.Future[None]", key: str, body: Body, headers: Headers, deadline_s: float
    ) -> "asyncio.Future[None]":
        """Add a message to the open frame, and return the future that receives its outcome."""
        try:
            frame = self.put(key, body, headers)
        except BrokerError as error:
            future.set_exception(error)
        else:
            frame.waiting.append((len(frame.bodies) - 1, future, deadline_s))
            if deadline_s < self._alarm.at_s:
                self._alarm.set(deadline_s)
        return future

    def put(self, key: str, body: Body, headers: Headers = NO_HEADERS) -> Frame:
        """Put a message into the open frame, and return that. Only the event loop of the connection may call this."""
        frame = self._open
        if key != frame.key or headers or type(body) is not bytes:
            return self._put_checked(key, body, headers)
        size = frame.size + len(body) + MESSAGE_COST
        if not body or size >= FRAME_BYTES or len(frame.bodies) + 1 >= self._frame_messages:
            return self._put_checked(key, body, headers)
        frame.size = size
        frame.bodies.append(body)
        return frame

    def _put_checked(self, key: str, body: Body, headers: Headers) -> Frame:
        """The slow path of `put`: validate a message, add it, and seal the frame if it is full."""
        if self.is_closed or self._connection.is_closed:
            raise ClosedError("the publisher is closed")
        if key not in self._open.keys:
            check_key(key)
        if type(body) is not bytes:
            body = to_bytes(body)
        encoded = self._encode(headers) if headers else None
        size = check_size(len(body), 0 if encoded is None else encoded.size)
        if self._open.bodies and self._open.size + size + MESSAGE_COST > FRAME_BYTES:
            self._seal_frame()
        frame = self._open
        if not frame.bodies:
            self._begin_frame(frame)
        frame.add(key, body, encoded)
        is_full = frame.size >= FRAME_BYTES or len(frame.runs) >= FRAME_RUNS_MAX or len(frame.keys) >= FRAME_KEYS_MAX
        if is_full or len(frame.bodies) >= self._frame_messages:
            self._seal_frame()
        elif len(frame.bodies) == 1 and not self._sent:
            self._may_send.set()
        return frame

    def _begin_frame(self, frame: Frame) -> None:
        self._connection.check_process()
        frame.deadline_s = self._connection.loop().time() + self._limit_s
        if frame.deadline_s < self._alarm.at_s:
            self._alarm.set(frame.deadline_s)
        if self._task is None:
            self._task = asyncio.create_task(self._run())
            self._task.add_done_callback(self._ended)

    def _encode(self, headers: Headers) -> EncodedHeaders:
        if not isinstance(headers, Mapping):
            raise TypeError(f"headers must be a mapping of names to values, not {type(headers).__name__}")
        if self._headers is None or self._headers.items != tuple(headers.items()):
            self._headers = encode_headers(headers)
        return self._headers

    def _frames(self) -> list[Frame]:
        """Return all frames that have messages, in order."""
        return [*self._sent, *self._full, *([self._open] if self._open.bodies else [])]

    def _seal_frame(self) -> None:
        """Queue the open frame for sending."""
        self._full.append(self._close_open())
        self._may_send.set()

    def _close_open(self) -> Frame:
        """Replace the open frame with an empty one, and return it."""
        frame, self._open = self._open, Frame()
        self._bytes += frame.size
        return frame

    def _take_frame(self) -> Frame | None:
        """Return the next frame to send, or None if there is none or it must wait for a confirm."""
        if self._full and len(self._sent) < FRAMES_IN_FLIGHT_MAX:
            if self._sent and (_is_oversized(self._full[0]) or _is_oversized(self._sent[0])):
                return None
            frame = self._full.popleft()
        elif self._open.bodies and not self._sent:
            frame = self._close_open()
        else:
            return None
        self._number(frame)
        self._sent.append(frame)
        return frame

    def _number(self, frame: Frame) -> None:
        frame.sequence = self._next
        self._next += len(frame.bodies)

    def _confirm(self, response: pb.PublishResponse) -> None:
        refusals = list(response.refusals)
        self._frame_messages = self._choose_frame_messages()
        while self._sent and (end := self._sent[0].sequence + len(self._sent[0].bodies)) <= response.confirmed + 1:
            frame = self._sent.popleft()
            self._bytes -= frame.size
            error = frame.settle([each for each in refusals if frame.sequence <= each.sequence < end])
            if error is not None:
                self.keep_error(error)
        self._connection.status.note_success()
        self._notify_progress()
        self._may_send.set()

    def _choose_frame_messages(self) -> int:
        """Return half the messages in flight, so that members store one half while the program produces the other."""
        in_flight = sum(len(frame.bodies) for frame in self._sent)
        return FRAME_MESSAGES_MAX if in_flight < HALVES_FROM else min(in_flight // 2, FRAME_MESSAGES_MAX)

    def _notify_progress(self) -> None:
        self._progress.set()
        self._progress = asyncio.Event()

    # --- failures ---
    def keep_error(self, error: Exception) -> None:
        """Keep the error of a message that no caller waits for. It is logged too, because `flush` may never come."""
        if self._error is None:
            self._error = error
            log.warning("a message passed to send() was not confirmed: %s", error)

    def _timed_out(self, *, is_sent: bool) -> UnavailableError:
        why = self._connection.status.last_failure
        if is_sent:
            text = f"no member confirmed it in time, whether the message is stored is unknown: {why}"
            return UnavailableError(text, "OUTCOME_UNKNOWN", outcome_unknown=True)
        text = f"the message could not be sent in time, and is not stored: {why}"
        return UnavailableError(text, "DEADLINE_EXCEEDED", retryable=True)

    def _expire(self, now_s: float) -> None:
        """Fail the messages whose deadline has passed, and set the timer for the next deadline."""
        if self._open.bodies and self._open.deadline_s <= now_s:
            self._seal_frame()  # so that later messages get a frame with a deadline of its own
        for frames, is_sent in ((self._sent, True), ((*self._full, self._open), False)):
            error = self._timed_out(is_sent=is_sent)
            for frame in frames:
                if frame.bodies and frame.expire(now_s, error, is_sent=is_sent):
                    self.keep_error(error)
        self._full = deque(frame for frame in self._full if frame.bodies)
        if not self._open.bodies:
            self._open = Frame()
        # Sent frames are dropped only together: under a new producer id, the others could be stored twice.
        if self._sent and all(frame.is_done for frame in self._sent):
            self._drop_sent()
            if self._call is not None:
                self._call.cancel()  # the member may be frozen; the next stream goes to another one
        self._bytes = sum(frame.size for frame in (*self._sent, *self._full))
        deadlines = (frame.next_deadline_s(now_s) for frame in self._frames())
        self._alarm.set(min(filter(None, deadlines), default=math.inf))
        self._notify_progress()

    def _fail_sent(self, error: BrokerError) -> None:
        for frame in self._sent:
            self._bytes -= frame.size
            if frame.fail(error):
                self.keep_error(error)
        self._drop_sent()
        self._notify_progress()

    def _drop_sent(self) -> None:
        self._sent.clear()
        self._reset_producer()  # members may have some of the messages under these numbers

    def _fail_all(self, error: BrokerError, *, if_sent: BrokerError) -> None:
        self._fail_sent(if_sent)
        for frame in (*self._full, self._close_open()):
            if frame.fail(error):
                self.keep_error(error)
        self._full.clear()
        self._bytes = 0
        self._may_send.clear()
        self._alarm.set(math.inf)

    def _reset_producer(self) -> None:
        """Switch to a new producer id, and renumber the unconfirmed frames."""
        self._producer, self._next = secrets.token_bytes(16), 1
        for frame in self._sent:
            self._number(frame)

    def _ended(self, task: "asyncio.Task[None]") -> None:
        """Fail all pending messages when the sending task ends: by `close`, with the event loop, or by a bug."""
        self._task = None
        error = BrokerError("the publisher failed", "INTERNAL", outcome_unknown=True)
        if task.cancelled():
            text = "the publisher was closed, whether the message is stored is unknown"
            error = ClosedError(text, outcome_unknown=True)
        else:
            error.__cause__ = task.exception()
        self._fail_all(error, if_sent=error)

    # --- streams ---
    async def _run(self) -> None:
        """Keep a stream open while there is something to send. Only deadlines and definite errors end the attempts."""
        pause_s = PAUSE_S[0]
        while True:
            while not self._frames():
                pause_s = PAUSE_S[0]
                self._may_send.clear()
                await self._may_send.wait()
            oldest = self._frames()[0]
            try:
                with suppress(UnavailableError):
                    await self._serve(await self._connection.session(self._timeout))
            except BrokerError as error:
                self._fail_all(error, if_sent=_after_sending(error))
            if oldest.is_done:
                pause_s = PAUSE_S[0]
            elif not self._timeout and pause_s > PAUSE_S[0]:  # the program wants no retries
                self._fail_all(self._timed_out(is_sent=False), if_sent=self._timed_out(is_sent=True))
            if self._frames():
                await asyncio.sleep(pause_s)
                pause_s = min(2 * pause_s, PAUSE_S[1])

    async def _serve(self, session: SessionChannel) -> None:
        """Use one stream until it ends, and prepare for the next one.

        Raises:
            BrokerError: A new stream would fail too.
        """
        connection, producer = self._connection, self._producer
        try:
            await self._stream(session)
        except grpc.aio.AioRpcError as error:
            is_rejected = is_too_large(error) or read_reason(error) == "INVALID_ARGUMENT"
            if self._producer is not producer:  # `_expire` has abandoned the stream.
                connection.status.note_lost(connection.address_of(session.channel), "a publish timed out")
                connection.fail_over(session.channel)
            elif error.code() is grpc.StatusCode.ABORTED:
                # Members forget a producer that was silent for a day. They confirmed all earlier frames.
                self._reset_producer()
            elif is_rejected and self._sent and _is_oversized(self._sent[0]):
                self._fail_sent(PublishError(f"the message is too large: {error.details()}", "INVALID_ARGUMENT"))
            elif self._frames() or read_reason(error):
                connection.recover(session, error)
            else:
                connection.status.probe_soon()  # a proxy may have closed the idle stream
        else:
            connection.fail_over(session.channel)

    async def _stream(self, session: SessionChannel) -> None:
        open_stream: Any = session.channel.stream_stream(  # the types of grpcio lose those of the messages
            _PATH,
            response_deserializer=pb.PublishResponse.FromString,
        )
        call = self._call = open_stream(metadata=session.metadata)
        try:
            await run_duplex(call, self._read(call, self._producer), self._write(call, self._producer))
        finally:
            self._call = None

    async def _read(self, call: Any, producer: bytes) -> None:
        while (response := await call.read()) is not grpc.aio.EOF:
            if producer is self._producer:  # Otherwise the sequence numbers belong to dropped frames.
                self._confirm(response)

    async def _write(self, call: Any, producer: bytes) -> None:
        await call.wait_for_connection()  # until then frames count as unsent, so their outcome stays known
        for frame in list(self._sent):
            await call.write(frame.request(producer))
        while producer is self._producer:
            if (next_ := self._take_frame()) is not None:
                await call.write(next_.request(producer))
            else:
                self._may_send.clear()
                await self._may_send.wait()


def _is_oversized(frame: Frame) -> bool:
    """Return whether a frame needs a raised body limit. It is sent alone: a member may end the stream for it."""
    return frame.size > limits.BODY_BYTES_DEFAULT + MESSAGE_COST


def _after_sending(error: BrokerError) -> BrokerError:
    """Return the error for messages that an earlier stream may have stored."""
    text = f"whether the message is stored is unknown, and it cannot be sent again: {error}"
    if isinstance(error, AccessError):
        return UnavailableError(text, "OUTCOME_UNKNOWN", outcome_unknown=True)
    return type(error)(text, error.reason, outcome_unknown=True)
