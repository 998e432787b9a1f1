"""Streams.Publish: receives frames (batches of messages) and sends cumulative confirms (T-1, T-2).

Each frame becomes one command (`publish_frame.py`), which the multiplexer proposes in order. A frame that is too much
work for one command becomes several (`publish_parts.py`). For backpressure, the stream is not read while too many
frames or bytes are unconfirmed, a large frame waits for memory (Z-7), or the parts of a frame are being stored.

Retries can reorder pipelined commands. The state machine detects and rejects an out-of-order frame by its producer id
and sequence number, so frames without a producer id are not pipelined (O-5).
"""

import asyncio
from bisect import bisect_right
from collections import deque
from collections.abc import Awaitable, Iterable, Sequence
from contextlib import ExitStack
from functools import partial
from itertools import accumulate
from typing import Final

from google.protobuf.message import DecodeError
from msgspec import structs

from sybline import limits
from sybline.api.direct import get_nonblocking_writer, read_each
from sybline.api.messaging.publish_frame import FrameContent, read_frame
from sybline.api.messaging.publish_outcome import encode_reports, find_rejected_and_skipped
from sybline.api.messaging.publish_parts import find_split_point, is_frame_cheap_to_apply, slice_frame, split_by_route
from sybline.delivery.batcher import Outcome
from sybline.delivery.in_flight import LARGE_BYTES, Reservation
from sybline.delivery.multiplexer import set_outcome
from sybline.errors import SyblineError
from sybline.service.call import Call
from sybline.service.error_mapping import frame_missing_error, rejection_error
from sybline.service.member import MemberServices
from sybline.service.request_counts import UNCOUNTED_BYTES, VALUE_BYTES, weigh_request
from sybline.service.validation import invalid
from sybline.state_machine.commands import EnqueueFrame, EnqueuePart
from sybline.state_machine.replies import Enqueued, PartEnqueued, PartlyEnqueued, PartRejected, Reason, Rejected
from sybline.util.binary import encode_varint
from sybline.util.large_field import LargeField
from sybline.util.tasks import Wakeup, retrieve_exception
from sybline.v1 import streams_pb2 as pb

PRODUCER_BYTES_MAX: Final = 64
SEQUENCE_MAX: Final = (1 << 63) - 1
_CONFIRMED_TAG: Final = b"\x08"  # of the field `PublishResponse.confirmed`
_NOT_PROPOSED: Final = Rejected(Reason.INTERNAL, "a part of the frame was not proposed")
_BODIES: Final = LargeField(pb.PublishRequest, "bodies")


class _UnconfirmedFrame:
    """A frame that was read and is not confirmed yet."""

    __slots__ = ("bytes", "first", "last", "memory", "outcome", "rejected", "rows")

    def __init__(self, content: FrameContent, bytes_: int, memory: Reservation | None) -> None:
        self.first, self.last = content.command.after + 1, content.command.sequence
        self.bytes = bytes_ + VALUE_BYTES * len(content.rows)
        self.memory = memory
        self.rows = content.rows
        self.rejected = content.rejected
        self.outcome: Outcome | None = None

    def rejections_in(self, outcome: Outcome) -> Sequence[PartRejected]:
        """Return the rejections in the reply to the frame, whether it was stored in parts or as a whole."""
        if isinstance(outcome, PartlyEnqueued):
            return [PartRejected(self.first - 1, self.last, outcome.keys)]
        return outcome.rejected if isinstance(outcome, PartEnqueued) else ()


class PublishStream:
    """Serves one Streams.Publish call: proposes its frames and sends their confirms."""

    def __init__(self, services: MemberServices, call: Call) -> None:
        self._api_context = services.api_context
        self._publisher = services.gate.publisher
        self._frames_bytes_max = self._api_context.in_flight.budget.publish_stream_unconfirmed_bytes
        self._missing_frames = services.missing_frames
        self._call = call
        self._try_write = get_nonblocking_writer(call.context)
        self._work: Awaitable[None] | None = None  # It must end before the next frame is read.
        self._frames: deque[_UnconfirmedFrame] = deque()
        self._frames_max = limits.FRAMES_IN_HAND_MAX
        self._frames_bytes = 0
        self._last = 0  # The sequence number of the last message that was read.
        self._producer = b""
        self._confirmed = 0  # The sequence number of the last message that was confirmed.
        self._confirmer = Wakeup()
        self._reader = Wakeup()
        self._is_read = False  # No more frames will be read.

    async def serve(self) -> None:
        """Accept frames until the client or `end` ends the stream, and confirm all accepted frames.

        Raises:
            CallError, SyblineError: the stream cannot continue. The client must resend unconfirmed messages.
        """
        reading = asyncio.create_task(self._read_frames())
        reading.add_done_callback(retrieve_exception)
        reading.add_done_callback(lambda _: self.end())
        try:
            await asyncio.create_task(self._send_confirms())  # Each wakeup would otherwise resume the whole call stack.
            if reading.done():
                reading.result()
        finally:
            self.end()

    def end(self) -> None:
        """Stop accepting frames.

        The pending read is not cancelled, because gRPC would leak a frame that arrives afterwards. The read ends when
        the RPC does.
        """
        self._is_read = True
        self._confirmer.wake()
        self._reader.wake()

    async def _read_frames(self) -> None:
        while not self._is_read:
            if not self._can_accept_frame():
                await self._reader.wait()
            elif not await read_each(self._call.context, self._on_raw_frame):
                return
            elif self._work is not None:
                await self._work
                self._work = None

    def _can_accept_frame(self) -> bool:
        return len(self._frames) < self._frames_max and self._frames_bytes < self._frames_bytes_max

    def _on_raw_frame(self, raw: bytes) -> bool:
        if self._is_read:
            return False
        decoded_bytes = weigh_request(pb.PublishRequest, raw) if len(raw) > UNCOUNTED_BYTES else 0
        is_large = len(raw) + decoded_bytes > LARGE_BYTES
        self._work = self._propose_large_frame(raw, decoded_bytes) if is_large else self._propose_frame(raw)
        return self._work is None and self._can_accept_frame()

    async def _propose_large_frame(self, raw: bytes, decoded_bytes: int) -> None:
        holder = self._api_context.memory_holder(self._call.caller)
        reservation = await self._publisher.memory.reserve(
            holder, len(raw), within_s=limits.CALL_DEADLINE_S_DEFAULT, decoded_bytes=decoded_bytes
        )
        with ExitStack() as undo:
            undo.callback(reservation.release)
            if not self._is_read:
                if (parts := self._propose_frame(raw, reservation)) is not None:
                    await parts
                undo.pop_all()

    def _propose_frame(self, raw: bytes, reservation: Reservation | None = None) -> Awaitable[None] | None:
        """Propose a frame and return None.

        If the frame must be split, return an awaitable that proposes its parts. Await it before reading the next frame.
        """
        try:
            request, data, start, end = _BODIES.decode(raw)
        except DecodeError as error:
            raise invalid("frame", "publish frame is malformed") from error
        if len(raw) > limits.MESSAGE_BYTES_MAX and not _is_single_message(request, len(raw)):
            raise invalid(
                "frame", "frame of {} bytes exceeds the limit of {} bytes", len(raw), limits.MESSAGE_BYTES_MAX
            )
        first, bodies = self._check_producer_sequence(request), memoryview(data)[start:end]
        content = read_frame(request, bodies, first, self._call.caller, self._api_context.body_bytes_max)
        may_differ = len(content.command.headers.sets) > 1 or len(content.command.delivery_options) > 1
        if may_differ and split_by_route(self._api_context.machine(), request, content):
            content = read_frame(
                request, bodies, first, self._call.caller, self._api_context.body_bytes_max, is_split=True
            )
        frame = _UnconfirmedFrame(content, len(raw), reservation)
        if frame.last > SEQUENCE_MAX:
            raise invalid("sequence", "producer sequence number {} exceeds the limit of {}", frame.last, SEQUENCE_MAX)
        parts = None
        if len(content.rows) == 1 or not self._needs_split(content.command):
            self._publisher.publish(content.command, partial(self._on_outcome, frame))
        elif (blocker := self._publisher.find_block_reason()) is not None:  # A frame is admitted as a whole.
            raise blocker
        else:
            parts = self._propose_split_batch(request, bodies, content, frame)
        if not request.producer:
            self._frames_max = 1
        self._last = frame.last
        self._frames.append(frame)
        self._frames_bytes += frame.bytes
        return parts

    def _needs_split(self, command: EnqueueFrame) -> bool:
        machine = self._api_context.machine()
        is_begun = command.after < machine.last_sequence(command.caller, command.producer) < command.sequence
        return is_begun or not is_frame_cheap_to_apply(machine.vhost(command.caller.vhost), command)

    async def _propose_split_batch(
        self, request: pb.PublishRequest, bodies: memoryview, content: FrameContent, frame: _UnconfirmedFrame
    ) -> None:
        """Propose a frame in parts, each after the previous one has committed, so that other work runs in between."""
        firsts = list(accumulate((row.count for row in content.rows), initial=frame.first))
        rejected: dict[int, PartRejected] = {}  # By `after`. A later reply may repeat or extend one.
        outcome: Outcome = _NOT_PROPOSED
        start, caller, body_bytes_max = 0, self._call.caller, self._api_context.body_bytes_max
        try:
            while start < len(content.rows):
                machine, outcome = self._api_context.machine(), _NOT_PROPOSED
                stored = machine.last_sequence(caller, request.producer)
                if firsts[start] <= stored < frame.last:  # An earlier stream has got this far, with cuts of its own.
                    start = bisect_right(firsts, stored + 1) - 1
                end = find_split_point(machine.vhost(caller.vhost), content, start)
                part = read_frame(
                    *slice_frame(request, bodies, content.rows, start, end),
                    firsts[start],
                    caller,
                    body_bytes_max,
                    is_split=True,
                )
                command = EnqueuePart(**structs.asdict(part.command), part_of=frame.last)
                reply: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
                self._publisher.turns.publish(command, partial(set_outcome, reply), limits.CALL_DEADLINE_S_DEFAULT)
                outcome, start = await reply, end
                if isinstance(outcome, Rejected | SyblineError):
                    break
                if isinstance(outcome, PartEnqueued):
                    rejected |= {each.after: each for each in outcome.rejected}
                    outcome = PartEnqueued(outcome.index, tuple(rejected.values()))
        finally:
            self._on_outcome(frame, outcome)

    def _check_producer_sequence(self, request: pb.PublishRequest) -> int:
        """Validate the producer and sequence, and return the sequence number of the frame's first message."""
        if len(request.producer) > PRODUCER_BYTES_MAX:
            text = "producer id of {} bytes exceeds the limit of {}"
            raise invalid("producer", text, len(request.producer), PRODUCER_BYTES_MAX)
        self._producer = request.producer
        if not request.producer:
            return self._last + 1
        if not request.sequence or (self._last and request.sequence != self._last + 1):
            raise invalid(
                "sequence",
                "producer sequence numbers must be consecutive: expected {}, got {}",
                self._last + 1,
                request.sequence,
            )
        return request.sequence

    def _on_outcome(self, frame: _UnconfirmedFrame, outcome: Outcome) -> None:
        """Record a frame's outcome. As a fast path, confirm it inline if it is the only frame in flight."""
        frame.outcome = outcome
        if frame.memory is not None:
            frame.memory.release()
        is_plain = type(outcome) is Enqueued and not frame.rejected
        send = self._try_write
        if (
            send
            and is_plain
            and len(self._frames) == 1
            and self._confirmer.is_waiting
            and send(_encode_confirm(frame.last))
        ):
            self._frames.clear()
            self._frames_bytes, self._confirmed = 0, frame.last
            self._reader.wake()
            if not self._is_read:
                return
        self._confirmer.wake()

    async def _send_confirms(self) -> None:
        frames = self._frames
        while frames or not self._is_read:
            confirmed = 0
            reports: Iterable[bytes] | None = None  # A response reports on one frame at most, which bounds its size.
            while reports is None and frames and (outcome := frames[0].outcome) is not None:
                if isinstance(outcome, Rejected | SyblineError):
                    if confirmed:
                        break  # Confirm the stored messages before failing.
                    raise self._error_for(outcome)
                frame = frames.popleft()
                self._frames_bytes -= frame.bytes
                if frame.rejected or (type(outcome) is not Enqueued and frame.rejections_in(outcome)):
                    parts = frame.rejections_in(outcome)
                    reports = encode_reports(*find_rejected_and_skipped(parts, frame.first, frame.rows, frame.rejected))
                confirmed = frame.last
            if confirmed:
                await self._confirm(confirmed, reports or ())
            else:
                await self._confirmer.wait()

    async def _confirm(self, confirmed: int, reports: Iterable[bytes]) -> None:
        """Send a confirm with the last of the reports. Responses that confirm nothing new carry the others."""
        held = b""
        for report in reports:
            if held:
                await self._call.context.write(_encode_confirm(self._confirmed) + held)
                await asyncio.sleep(0)
            held = report
        self._confirmed = confirmed
        self._reader.wake()
        await self._call.context.write(_encode_confirm(confirmed) + held)

    def _error_for(self, outcome: Rejected | SyblineError) -> Exception:
        """Return the error that ends the stream."""
        if isinstance(outcome, SyblineError):
            return outcome.with_traceback(None)
        if outcome.reason is not Reason.FRAME_MISSING:
            return rejection_error(outcome)
        newest, after = map(int, outcome.values)
        # After a confirm on this call, the frame has overtaken one that was proposed again during a leader change.
        is_first = not self._confirmed and newest < after
        return frame_missing_error(
            is_lost=is_first and self._missing_frames.is_lost(self._call, self._producer, newest)
        )


def _is_single_message(request: pb.PublishRequest, frame_bytes: int) -> bool:
    """Return whether a frame holds exactly one message, in which case the body limit replaces the frame limit."""
    if len(request.sizes) != 1 or len(request.routing_keys) + len(request.destinations) != 1:
        return False
    return frame_bytes - request.sizes[0] <= limits.HEADERS_BYTES_MAX + limits.MESSAGE_OVERHEAD_BYTES


def _encode_confirm(confirmed: int) -> bytes:
    return _CONFIRMED_TAG + encode_varint(confirmed)
