"""Streams.Publish: receives frames of messages and sends cumulative confirms (T-1, T-2).

Each frame becomes one command (`publish_frame.py`). Frames are proposed in order. At FRAMES_IN_HAND_MAX or
FRAMES_IN_HAND_BYTES_MAX in flight, the stream is no longer read, which applies backpressure to the client.
"""

import asyncio
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from itertools import accumulate
from typing import Final

import grpc
from google.protobuf.message import DecodeError

from sybline import limits
from sybline.api.backpressure import find_publish_blocker
from sybline.api.call import Call
from sybline.api.context import ApiContext
from sybline.api.error_mapping import rejection_error
from sybline.api.errors import CallError
from sybline.api.streams.publish_frame import FrameContent, RejectedMessages, read_frame
from sybline.api.validation import invalid
from sybline.errors import SyblineError
from sybline.state_machine.commands import EnqueueFrame
from sybline.state_machine.replies import AnyReply, PartlyEnqueued, Reason, Rejected
from sybline.util.large_field import LargeField
from sybline.util.tasks import note_outcome
from sybline.v1 import streams_pb2 as pb

PRODUCER_BYTES_MAX: Final = 64
SEQUENCE_MAX: Final = (1 << 63) - 1
_BODIES: Final = LargeField(pb.PublishRequest, "bodies")


class _Frame:
    """A frame that was read and is not confirmed yet."""

    __slots__ = ("bytes", "first", "last", "refused", "reply", "rows")

    def __init__(self, first: int, content: FrameContent, bytes_: int) -> None:
        self.first = first
        self.bytes = bytes_
        self.rows = content.rows
        self.last = first + sum(row.count for row in content.rows) - 1
        self.refused = content.refused
        self.reply: asyncio.Future[AnyReply]

    def refusals(self, reply: AnyReply) -> list[RejectedMessages]:
        """Return all rejected messages, in order."""
        if not isinstance(reply, PartlyEnqueued):
            return self.refused
        reasons = {each.key_number: rejection_error(each.refused) for each in reply.keys}
        stored = {each.key_number: each.stored for each in reply.keys}
        firsts = accumulate((row.count for row in self.rows), initial=self.first)
        known = {each.first for each in self.refused}
        found = []
        for first, row in zip(firsts, self.rows, strict=False):
            number = row.key_number
            if number not in reasons or first in known:
                continue
            here = min(stored[number], row.count)
            stored[number] -= here
            if here < row.count:
                found.append(RejectedMessages(first + here, row.count - here, reasons[number]))
        return sorted([*self.refused, *found], key=lambda each: each.first)


class PublishStream:
    """One open stream."""

    def __init__(self, parts: ApiContext, call: Call) -> None:
        self._log = parts.log
        self._body_bytes_max = parts.body_bytes_max
        self._call = call
        self._frames: deque[_Frame] = deque()
        self._last = 0  # The sequence number of the last message that was read.
        self._confirmed = 0  # The sequence number of the last message that was confirmed.
        self._frame_arrived = asyncio.Event()  # Set when a frame was read, or reading has ended.
        self._has_room = asyncio.Event()
        self._is_read = False  # No more frames will be read.

    async def serve(self, ending: asyncio.Event) -> None:
        """Accept frames until the client or `ending` ends the stream, and confirm all accepted frames.

        Raises:
            CallError, SyblineError: the stream cannot continue. The client must resend unconfirmed messages.
        """
        reading = asyncio.create_task(self._read())
        reading.add_done_callback(note_outcome)
        watching = asyncio.create_task(ending.wait())
        for task in (reading, watching):
            task.add_done_callback(lambda _: self._end_reading())
        try:
            await self._confirm()
            if reading.done():
                reading.result()
        finally:
            self._end_reading()
            watching.cancel()
            for frame in self._frames:
                frame.reply.cancel()

    def _end_reading(self) -> None:
        """Stop accepting frames.

        The pending read is not cancelled, because gRPC would leak a frame that arrives afterwards. It ends with the
        call.
        """
        self._is_read = True
        self._frame_arrived.set()
        self._has_room.set()

    async def _read(self) -> None:
        while not self._is_read:
            raw = await self._call.context.read()
            if raw is grpc.aio.EOF or self._is_read:  # type: ignore[comparison-overlap]  # EOF has no type
                return
            self._propose_frame(raw)
            del raw  # It holds up to 4 MiB, and the next frame may come much later.
            while self._is_full() and not self._is_read:
                self._has_room.clear()
                await self._has_room.wait()

    def _is_full(self) -> bool:
        frames = self._frames
        if len(frames) >= limits.FRAMES_IN_HAND_MAX:
            return True
        return sum(frame.bytes for frame in frames) >= limits.FRAMES_IN_HAND_BYTES_MAX

    def _propose_frame(self, raw: bytes) -> None:
        blocker = find_publish_blocker(self._log)
        if blocker is not None:
            raise blocker
        try:
            request, data, start, end = _BODIES.decode(raw)
        except DecodeError as error:
            raise invalid("frame", "frame is malformed") from error
        if len(raw) > limits.MESSAGE_BYTES_MAX and not _is_single_message(request, len(raw)):
            raise invalid(
                "frame", "frame of {} bytes exceeds the limit of {} bytes", len(raw), limits.MESSAGE_BYTES_MAX
            )
        first = self._check_numbers(request)
        content = read_frame(request, memoryview(data)[start:end], first, self._body_bytes_max)
        frame = _Frame(first, content, len(raw))
        if frame.last > SEQUENCE_MAX:
            raise invalid("sequence", "sequence {} exceeds the limit of {}", frame.last, SEQUENCE_MAX)
        command = EnqueueFrame(
            self._call.caller,
            content.keys,
            tuple(content.runs),
            content.bodies,
            producer=request.producer,
            sequence=frame.last,
            after=first - 1,
            headers=content.headers,
            sizes=content.own_sizes,
        )
        self._last = frame.last
        frame.reply = self._log.begin(command, deadline_s=limits.CALL_DEADLINE_S_DEFAULT)
        frame.reply.add_done_callback(note_outcome)
        self._frames.append(frame)
        self._frame_arrived.set()

    def _check_numbers(self, request: pb.PublishRequest) -> int:
        """Validate the producer and sequence, and return the sequence number of the frame's first message."""
        if len(request.producer) > PRODUCER_BYTES_MAX:
            text = "producer of {} bytes exceeds the limit of {}"
            raise invalid("producer", text, len(request.producer), PRODUCER_BYTES_MAX)
        if not request.producer:
            return self._last + 1
        if not request.sequence or (self._last and request.sequence != self._last + 1):
            raise invalid("sequence", "sequence must be {}, not {}", self._last + 1, request.sequence)
        return request.sequence

    async def _confirm(self) -> None:
        frames = self._frames
        while frames or not self._is_read:
            rejected: list[RejectedMessages] = []
            confirmed = 0
            while frames and frames[0].reply.done():
                try:
                    reply = self._reply_to(frames[0])
                except (CallError, SyblineError):
                    if confirmed:
                        break  # Confirm the stored messages before failing.
                    raise
                frame = frames.popleft()
                rejected += frame.refusals(reply)
                confirmed = frame.last
            if confirmed:
                self._confirmed = confirmed
                self._has_room.set()
                await self._call.context.write(_encode(confirmed, rejected))
            elif frames:
                with suppress(SyblineError):  # `_reply_to` raises it.
                    await frames[0].reply
            else:
                self._frame_arrived.clear()
                await self._frame_arrived.wait()

    def _reply_to(self, frame: _Frame) -> AnyReply:
        """Return the reply to a frame, or raise the error that ends the stream."""
        reply = frame.reply.result()
        if not isinstance(reply, Rejected):
            return reply
        if reply.reason is Reason.FRAME_MISSING and self._confirmed:
            # This frame overtook the producer's first one, which was proposed again during a leader change. The cluster
            # knows the producer by now, so do not report it as forgotten: the client would resend under a new id, and
            # could create duplicates.
            reply = Rejected(reply.reason, values=(self._confirmed, *reply.values[1:]))
        raise rejection_error(reply)


def _is_single_message(request: pb.PublishRequest, frame_bytes: int) -> bool:
    """Return whether a frame holds exactly one message, in which case the body limit replaces the frame limit."""
    if len(request.sizes) != 1 or len(request.routing_keys) != 1:
        return False
    return frame_bytes - request.sizes[0] <= limits.HEADERS_BYTES_MAX + limits.MESSAGE_OVERHEAD_BYTES


def _encode(confirmed: int, rejected: Sequence[RejectedMessages]) -> bytes:
    return pb.PublishResponse(confirmed=confirmed, refusals=map(_show, rejected)).SerializeToString()


def _show(rejected: RejectedMessages) -> pb.PublishRefusal:
    why = rejected.why
    return pb.PublishRefusal(
        sequence=rejected.first,
        count=rejected.messages,
        code=why.code,
        reason=why.reason,
        text=why.text,
        retry_after_ms=round((why.retry_after_s or 0.0) * 1000),
    )
