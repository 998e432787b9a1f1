"""The methods of sybline.v1.Queues about streams: browsing, replay and named readers."""

from collections.abc import AsyncIterator, Sequence
from typing import Final

from sybline import limits
from sybline.api.admin.removals import encode_delete_response
from sybline.api.admin.stored_messages import BODIES_BYTES_MAX, describe_content
from sybline.api.delivery_columns import dead_letter_to_proto
from sybline.api.stream_reads import read_start
from sybline.delivery.rows import Row
from sybline.service.call import Call
from sybline.service.error_mapping import queue_not_found, rejection_error
from sybline.service.errors import TrustedText
from sybline.service.member import MemberServices
from sybline.service.validation import check_queue_name, invalid
from sybline.service.wall_time import measure_ages, wall_time
from sybline.state_machine.commands import DeleteReader, OpenReader, Replay, ReplayedMessage, ResetReader, TrimStream
from sybline.state_machine.declared.stream_starts import Start, check_reader_name
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.privileges import SeeInListing
from sybline.state_machine.replies import Moved, Reason, Rejected
from sybline.state_machine.streams.reads import ReaderStats, StreamView
from sybline.state_machine.streams.segments import RetainedRange
from sybline.state_machine.timing.calendar import ToAge
from sybline.v1 import queues_pb2 as pb

_READ_BYTES_MAX: Final = 16 * limits.MIB  # The bodies that one call reads, one response's worth at a time.


class StreamAdministration:
    """The handlers for streams and their named readers."""

    def __init__(self, services: MemberServices) -> None:
        self._api_context, self._gate, self._streams = services.api_context, services.gate, services.streams
        self._api_context = services.api_context
        self._machine, self._now_ms = services.api_context.machine, services.api_context.log.now_ms

    async def _find_stream(self, call: Call, name: str, action: Action) -> StreamView:
        check_queue_name(name, field="name")
        await self._gate.catch_up(call)
        return self._streams.find(call.caller, name, action)

    async def _read_messages(
        self, call: Call, name: str, found: Sequence[RetainedRange]
    ) -> AsyncIterator[tuple[int, Row, RetainedRange]]:
        """Read stream messages, and yield (offset, row with the body, retained range) for each."""
        async for read in self._streams.bodies.read(call.caller.queue_key(name), found, within_s=call.remaining_s()):
            for row in read.rows:
                assert isinstance(row.delivery, RetainedRange)
                for offset in range(row.position, row.position + row.count):
                    yield offset, row, row.delivery

    # --- messages ---
    async def peek(self, call: Call, request: pb.PeekMessagesRequest, page_size: int) -> bytes:
        """Serve PeekMessages for a stream. The caller has already caught up with the leader."""
        stream = self._streams.find(call.caller, request.name, Action.PEEK_QUEUE)
        if request.session:
            raise invalid("session", "a stream cannot be filtered by session, because its messages are never leased")
        start = read_start(request.start or "first", "start")
        first = stream.seek(Start("offset", at) if (at := request.id or request.after) else start, self._now_ms())
        found = stream.read(first, int(first == request.id) if request.id else page_size, _READ_BYTES_MAX)
        end = first + sum(each.count for each in found)  # The next page begins there if all of these were lost.
        response, size = pb.PeekMessagesResponse(next=end if end < stream.next_offset and not request.id else 0), 0
        async for offset, row, run in self._read_messages(call, request.name, found):
            message = self._message_to_proto(request, offset, row, run)
            size += message.ByteSize()
            if response.messages and size > BODIES_BYTES_MAX:
                break
            response.messages.append(message)
            response.next = offset + 1 if offset + 1 < stream.next_offset and not request.id else 0
        return response.SerializeToString()

    def seek(self, call: Call, name: str, start: str) -> int:
        """Return the offset of a start position, for a caller who peeks."""
        return self._streams.find(call.caller, name, Action.PEEK_QUEUE).seek(read_start(start, "start"), self._now_ms())

    async def describe(
        self, call: Call, name: str, offsets: Sequence[int], body_bytes_max: int
    ) -> tuple[list[pb.StoredMessage], int]:
        """Return those of these messages that are retained and fit into a response, and how many offsets are done."""
        stream = self._streams.find(call.caller, name, Action.PEEK_QUEUE)
        found = [run for each in offsets if each >= stream.first_offset for run in stream.read(each, 1, 1)]
        request, messages, size = pb.PeekMessagesRequest(body_bytes_max=body_bytes_max), list[pb.StoredMessage](), 0
        async for offset, row, run in self._read_messages(call, name, found):
            message = self._message_to_proto(request, offset, row, run)
            size += message.ByteSize()
            if messages and size > BODIES_BYTES_MAX:
                return messages, offsets.index(offset)
            messages.append(message)
        return messages, len(offsets)

    def _message_to_proto(
        self, request: pb.PeekMessagesRequest, offset: int, row: Row, run: RetainedRange
    ) -> pb.StoredMessage:
        body, info = row.bodies[(offset - row.position) * row.size :][: row.size], run.dead_letter_info
        message = describe_content(body, row.headers, row.routing, request)
        message.id, message.state, message.size = offset, pb.MESSAGE_STATE_RETAINED, row.size
        message.age_ms = max(0, self._now_ms() + self._machine().log_time_converter.timer_offset_ms - run.entered_ms)
        message.at_ms = self._machine().log_time_converter.timer_to_wall(run.entered_ms)
        if info is not None:
            message.dead_letter.CopyFrom(dead_letter_to_proto(info, wall_time(self._api_context)))
        return message

    async def replay_stream(self, call: Call, request: pb.ReplayStreamRequest) -> bytes:
        """Replay the next batch of a stream's offset range into a queue. Bodies are referenced rather than copied."""
        check_queue_name(request.target, field="target")
        places = read_start(request.start, "start"), read_start(request.end or "next", "end")
        stream = await self._find_stream(call, request.name, Action.REDRIVE_QUEUE)
        first, end = stream.seek(places[0], self._now_ms()), stream.seek(places[1], self._now_ms(), is_end=True)
        if end < first:
            raise invalid("end", "end is at offset {}, before start at offset {}", end, first)
        found = stream.read(first, min(end - first, limits.MOVES_PER_COMMAND_MAX), _READ_BYTES_MAX)
        has_quota = self._machine().vhost(call.caller.vhost).settings.max_bytes is not None
        messages = {
            offset: ReplayedMessage(
                offset + run.shift,
                row.size,
                len(row.headers) if has_quota else 0,
                row.routing.priority,
                row.routing.group,
            )
            async for offset, row, run in self._read_messages(call, request.name, found)
        }
        command = Replay(call.caller, request.name, stream.number, request.target, first, tuple(messages.values()))
        reply = await self._gate.execute(call, command)
        assert isinstance(reply, Moved)
        next_offset = [*messages, first + sum(each.count for each in found)][reply.count]  # Lost messages leave gaps.
        response = pb.ReplayStreamResponse(replayed=reply.count, next_offset=next_offset, end_offset=end)
        return response.SerializeToString()

    async def trim_stream(self, call: Call, request: pb.TrimStreamRequest) -> bytes:
        """Apply a stream's lowered retention limits now, instead of deleting the excess after the grace period."""
        stream = await self._find_stream(call, request.name, Action.PURGE_QUEUE)
        reply = await self._gate.execute(call, TrimStream(call.caller, request.name, stream.number))
        assert isinstance(reply, Moved)
        return pb.TrimStreamResponse(trimmed=reply.count).SerializeToString()

    # --- named readers ---
    async def list_readers(self, call: Call, request: pb.ListReadersRequest) -> bytes:
        """Return the named readers of a stream."""
        check_queue_name(request.name, field="name")
        vhost = await self._gate.catch_up_and_authorize(call, SeeInListing("queue", request.name))
        if not (number := self._machine().queue_number(vhost.queue_key(request.name))):
            raise queue_not_found(request.name)
        if (stream := self._machine().stream(number)) is None:
            raise rejection_error(Rejected(Reason.NOT_A_STREAM, request.name))
        return pb.ListReadersResponse(
            readers=_readers_to_proto(stream, sorted(stream.readers()), self._now_ms(), measure_ages(self._api_context))
        ).SerializeToString()

    async def reset_reader(self, call: Call, request: pb.ResetReaderRequest) -> bytes:
        """Set the stored offset of a named reader."""
        _check_reader_name(request.reader)
        start = read_start(request.start, "start")
        stream = await self._find_stream(call, request.name, Action.PURGE_QUEUE)
        offset = stream.seek(start, self._now_ms())
        if request.create and stream.reader(request.reader) is None:
            _check_new_reader_name(request.reader)
            opening = OpenReader(call.caller, request.name, stream.number, request.reader, holder=b"", offset=offset)
            await self._gate.execute(call, opening)
        await self._gate.execute(call, ResetReader(call.caller, request.name, stream.number, request.reader, offset))
        return pb.ResetReaderResponse(offset=offset).SerializeToString()

    async def delete_reader(self, call: Call, request: pb.DeleteReaderRequest) -> bytes:
        """Delete a named reader."""
        _check_reader_name(request.reader)
        stream = await self._find_stream(call, request.name, Action.PURGE_QUEUE)
        reply = await self._gate.execute(call, DeleteReader(call.caller, request.name, stream.number, request.reader))
        return encode_delete_response(pb.DeleteReaderResponse, reply)


def describe_retention_risks(stream: StreamView, now_ms: int, age_ms: ToAge, grace_ms: int) -> pb.StreamCounts:
    """Return how many messages a lowered retention limit will delete and when, and the slowest named reader."""
    shown = pb.StreamCounts()
    if (pending := stream.pending_deletion(now_ms, grace_ms)) is not None:
        shown.pending_deletion.messages = pending.messages
        if pending.left_ms is not None:
            shown.pending_deletion.left_ms = pending.left_ms
    if (slowest := min(stream.readers(), key=lambda each: each.offset, default=None)) is not None:
        shown.slowest_reader.CopyFrom(_readers_to_proto(stream, [slowest], now_ms, age_ms)[0])
    return shown


def _readers_to_proto(
    stream: StreamView, readers: list[ReaderStats], now_ms: int, age_ms: ToAge
) -> list[pb.NamedReader]:
    return [
        pb.NamedReader(
            name=name,
            offset=offset,
            lag=lag,
            missed=missed,
            idle_ms=age_ms(updated_ms),
            retention_percent=int(min(share, 1) * 100),
        )
        for (name, offset, lag, missed, updated_ms), share in zip(
            readers, stream.retention_used_by_readers(readers, now_ms), strict=True
        )
    ]


def _check_new_reader_name(name: str) -> None:
    try:
        check_reader_name(name)
    except ValueError as error:
        raise invalid("reader", "{}", TrustedText(str(error))) from None


def _check_reader_name(name: str) -> None:
    """Check only the length, because a stored reader may have a name that is invalid today, and must be deletable."""
    if not 0 < len(name.encode()) <= limits.QUEUE_NAME_BYTES_MAX:
        raise invalid("reader", "reader must be a name of 1 to {} bytes", limits.QUEUE_NAME_BYTES_MAX)
