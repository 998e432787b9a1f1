"""The streaming publish RPC: sends frames (message batches) in order, and resolves their futures.

After an RPC breaks, unconfirmed frames are resent on the next RPC. Members deduplicate them by producer id and sequence
number.

Each message has a deadline. All deadlines share one timer, because a timer per message would slow publishing down.
"""

import asyncio
import math
import secrets
from collections import Counter, deque
from contextlib import suppress
from typing import Any, Final

import grpc

from sybline import limits
from sybline.client.connections.connection import Connection, SessionChannel
from sybline.client.connections.status import log
from sybline.client.connections.streams import run_duplex
from sybline.client.connections.timeouts import DeadlineTimer, effective_timeout_s
from sybline.client.errors import (
    AccessError,
    BrokerError,
    ClosedError,
    PublishError,
    UnavailableError,
    is_too_large,
    read_reason,
)
from sybline.client.order import AckingStream, IsOver
from sybline.client.publishing.frame import MESSAGE_COST, Frame
from sybline.client.retries import backoff_s
from sybline.conventions.identities import IN_ORDER_KEY
from sybline.v1 import streams_pb2 as pb

FRAME_MESSAGES_MAX: Final = 4_000
FRAMES_IN_FLIGHT_MAX: Final = 8
HALVES_FROM: Final = 1_000  # With fewer unconfirmed messages, one frame is faster than two.
SKIPPING_QUEUES_MAX: Final = 1_000  # `skipped` counts the skips of further queues under the name "".
# A frame between two acks takes two commits. It counts as this large, so that `send` waits before frames time out.
ORDERED_FRAME_BYTES: Final = 128 * limits.KIB
_PATH: Final = "/sybline.v1.Streams/Publish"


class PublishStream:
    """The unconfirmed frames of a publisher, and the task that sends them."""

    _producer_prefix = b""

    def __init__(self, connection: Connection, timeout: float) -> None:
        self._connection = connection
        self._timeout = timeout
        self._limit_s = effective_timeout_s(None, timeout)
        self._producer = self._new_producer()
        self._next = 1  # The next sequence number.
        self._open = Frame()  # The frame that accepts new messages.
        self._full: deque[Frame] = deque()
        self._sent: deque[Frame] = deque()
        self._bytes = 0  # of all frames but the open one
        self._frame_messages = FRAME_MESSAGES_MAX  # A frame is sent once it has this many messages.
        self._error: Exception | None = None  # The first error of a message that no caller awaited.
        self._may_send = asyncio.Event()
        self._progress = asyncio.Event()  # Set and replaced whenever messages are confirmed or fail.
        self._alarm = DeadlineTimer(self._expire)
        self._task: asyncio.Task[None] | None = None
        self._call: Any = None  # of the open stream
        self.skipped: Counter[str] = Counter()  # Of the messages that no caller awaited, by queue.
        self.duplicates: Counter[str] = Counter()  # Likewise.
        self._is_blocked = False  # An alarm has ended the last RPC.
        self._order = connection.order
        self._order.publishers.add(self)

    def _new_producer(self) -> bytes:
        return self._producer_prefix + secrets.token_bytes(16 - len(self._producer_prefix))

    # --- frames ---
    def _begin_frame(self, frame: Frame) -> None:
        self._connection.check_process()
        frame.deadline_s = self._connection.loop().time() + self._limit_s
        if frame.deadline_s < self._alarm.at_s:
            self._alarm.set(frame.deadline_s)
        if self._task is None:
            self._task = asyncio.create_task(self._run())
            self._task.add_done_callback(self._on_task_done)

    def _frames(self) -> list[Frame]:
        """Return all frames that have messages, in order."""
        return [*self._sent, *self._full, *([self._open] if self._open.bodies else [])]

    def _seal_frame(self) -> None:
        """Close the frame that is being filled, and queue it for sending."""
        self._full.append(self._swap_open_frame())
        self._may_send.set()

    def _swap_open_frame(self) -> Frame:
        """Replace the frame that is being filled with an empty one, and return the old frame."""
        frame, self._open = self._open, Frame()
        self._bytes += frame.size
        frame.earlier_acks = self._order.list_acks_before(frame.keys)
        return frame

    def seal_unawaited(self, stream: AckingStream) -> IsOver | None:
        """Return what an ack must wait for, if a message of `send` could see it. Later messages get another frame.

        No ack waits during an alarm, because it may take acks to end that.
        """
        frames = reversed(self._frames())
        last = next((each for each in frames if each.has_unawaited_messages and stream.affects(each.keys)), None)
        if last is None:
            return None
        if last is self._open:
            last.size = max(last.size, ORDERED_FRAME_BYTES)
            self._seal_frame()
        return lambda: last.is_done or self._is_blocked

    def _take_frame(self) -> Frame | None:
        """Return the next frame to send, or None if there is none or it must wait for a confirm."""
        if self._open.bodies and not (self._sent or self._full):
            self._full.append(self._swap_open_frame())
        if not self._full or len(self._sent) >= FRAMES_IN_FLIGHT_MAX:
            return None
        frame = self._full[0]
        if self._sent and (_is_oversized(frame) or _is_oversized(self._sent[0])):  # A member may fail the RPC over it.
            return None
        if frame.earlier_acks and not self._order.are_over(frame.earlier_acks, self._may_send):
            return None
        self._full.popleft()
        self._assign_sequence(frame)
        self._sent.append(frame)
        return frame

    def _assign_sequence(self, frame: Frame) -> None:
        frame.sequence = self._next
        self._next += len(frame.bodies)

    def _on_confirm(self, response: pb.PublishResponse) -> None:
        self._frame_messages, self._is_blocked = self._target_messages_per_frame(), False
        while self._sent and self._sent[0].sequence + len(self._sent[0].bodies) <= response.confirmed + 1:
            frame = self._sent.popleft()
            self._bytes -= frame.size
            error, skipping = frame.settle(response)
            if error is not None:
                self.keep_error(error)
            for each in skipping:
                _count_queues(self.skipped, each.full)
                _count_queues(self.duplicates, each.duplicate_in)
        self._connection.status.note_success()
        self._notify_progress()
        self._may_send.set()

    def _target_messages_per_frame(self) -> int:
        """Return the target batch size: half the messages in flight, so that batching overlaps with replication."""
        in_flight = sum(len(frame.bodies) for frame in self._sent)
        return FRAME_MESSAGES_MAX if in_flight < HALVES_FROM else min(in_flight // 2, FRAME_MESSAGES_MAX)

    def _notify_progress(self) -> None:
        self._progress.set()
        self._progress = asyncio.Event()
        self._order.on_progress()

    # --- failures ---
    def keep_error(self, error: Exception) -> None:
        """Save the first error of an unawaited message for `flush`. Log it too, in case `flush` is never called."""
        if self._error is None:
            self._error = error
            log.warning("a message passed to send() was not confirmed: %s", error)

    def _timeout_error(self, *, is_sent: bool) -> UnavailableError:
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
            error = self._timeout_error(is_sent=is_sent)
            for frame in frames:
                if frame.bodies and frame.expire(now_s, error, is_sent=is_sent):
                    self.keep_error(error)
        self._full = deque(frame for frame in self._full if frame.bodies)
        if not self._open.bodies:
            self._open = Frame()
        # Sent frames are dropped only together: under a new producer id, the others could be stored twice.
        if self._sent and all(frame.is_done for frame in self._sent):
            self._drop_in_flight_frames()
            if self._call is not None:
                self._call.cancel()  # the member may be frozen; the next stream goes to another one
        self._bytes = sum(frame.size for frame in (*self._sent, *self._full))
        deadlines = (frame.next_deadline_s(now_s) for frame in self._frames())
        self._alarm.set(min(filter(None, deadlines), default=math.inf))
        self._notify_progress()

    def _fail_in_flight_frames(self, error: BrokerError) -> None:
        for frame in self._sent:
            self._bytes -= frame.size
            if frame.fail(error):
                self.keep_error(error)
        self._drop_in_flight_frames()
        self._notify_progress()

    def _drop_in_flight_frames(self) -> None:
        self._sent.clear()
        self._reset_producer()  # members may have some of the messages under these numbers

    def _fail_all(self, error: BrokerError, *, if_sent: BrokerError) -> None:
        self._fail_in_flight_frames(if_sent)
        for frame in (*self._full, self._swap_open_frame()):
            if frame.fail(error):
                self.keep_error(error)
        self._full.clear()
        self._bytes = 0
        self._may_send.clear()
        self._alarm.set(math.inf)
        self._notify_progress()

    def _reset_producer(self) -> None:
        """Switch to a new producer id, and renumber the unconfirmed frames."""
        self._producer, self._next = self._new_producer(), 1
        for frame in self._sent:
            self._assign_sequence(frame)

    def _on_task_done(self, task: "asyncio.Task[None]") -> None:
        """Fail all pending messages when the sending task ends, whether by `close`, loop shutdown or a bug."""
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
        """Keep an RPC open while there are frames to send. Reconnect until they time out or an error is permanent."""
        pauses = 0
        while True:
            while not self._frames():
                pauses = 0
                self._may_send.clear()
                await self._may_send.wait()
            oldest = self._frames()[0]
            try:
                with suppress(UnavailableError):
                    await self._run_rpc_and_recover(await self._connection.session(self._timeout))
            except BrokerError as error:
                self._fail_all(error, if_sent=_unknown_outcome_error(error))
            if oldest.is_done:
                pauses = 0
            elif not self._timeout and pauses:  # the program wants no retries
                self._fail_all(self._timeout_error(is_sent=False), if_sent=self._timeout_error(is_sent=True))
            if self._frames():
                await asyncio.sleep(backoff_s(pauses))
                pauses += 1

    async def _run_rpc_and_recover(self, session: SessionChannel) -> None:
        """Run one publish RPC until it ends, then handle its error, for example by failing over.

        Raises:
            BrokerError: A non-retryable error occurred.
        """
        connection, producer = self._connection, self._producer
        try:
            with connection.members.using(session.channel):
                await self._run_rpc(session)
        except grpc.aio.AioRpcError as error:
            self._is_blocked = error.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
            self._order.on_progress()
            is_rejected = is_too_large(error) or read_reason(error) == "INVALID_ARGUMENT"
            if self._producer is not producer:  # `_expire` has abandoned the stream.
                connection.status.note_connection_lost(
                    connection.members.address_of(session.channel), "a publish timed out"
                )
                connection.members.fail_over(session.channel)
            elif error.code() is grpc.StatusCode.ABORTED:
                # Members forget a producer that was silent for a day. They confirmed all earlier frames.
                self._reset_producer()
            elif is_rejected and self._sent and _is_oversized(self._sent[0]):
                self._fail_in_flight_frames(
                    PublishError(f"the message is too large: {error.details()}", "INVALID_ARGUMENT")
                )
            elif self._frames() or read_reason(error):
                connection.recover(session, error)
            else:
                connection.status.probe_soon()  # a proxy may have closed the idle stream
        else:
            connection.members.fail_over(session.channel)

    async def _run_rpc(self, session: SessionChannel) -> None:
        open_stream: Any = session.channel.stream_stream(  # the types of grpcio lose those of the messages
            _PATH,
            response_deserializer=pb.PublishResponse.FromString,
        )
        call = self._call = open_stream(metadata=(*session.metadata, (IN_ORDER_KEY, "true")))
        try:
            await run_duplex(session, call, self._read(call, self._producer), self._write(call, self._producer))
        finally:
            self._call = None

    async def _read(self, call: Any, producer: bytes) -> None:
        earlier = None  # A long report on a frame begins in responses that confirm nothing new.
        while (response := await call.read()) is not grpc.aio.EOF:
            if producer is not self._producer:  # The sequence numbers belong to dropped frames.
                continue
            if earlier is not None:
                earlier.MergeFrom(response)
                response = earlier
            earlier = response if self._sent and response.confirmed < self._sent[0].sequence else None
            self._on_confirm(response)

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


def _count_queues(counts: Counter[str], queues: tuple[str, ...]) -> None:
    for queue in queues:
        counts[queue if queue in counts or len(counts) < SKIPPING_QUEUES_MAX else ""] += 1


def _is_oversized(frame: Frame) -> bool:
    """Return whether a frame exceeds the default body size limit, so that a member may reject it."""
    return frame.size > limits.BODY_BYTES_DEFAULT + MESSAGE_COST


def _unknown_outcome_error(error: BrokerError) -> BrokerError:
    """Return an outcome-unknown version of `error`, for messages that an earlier RPC may have stored."""
    text = f"whether the message is stored is unknown, and it cannot be sent again: {error}"
    if isinstance(error, AccessError):
        return UnavailableError(text, "OUTCOME_UNKNOWN", outcome_unknown=True)
    return type(error)(text, error.reason, outcome_unknown=True)
