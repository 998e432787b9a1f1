"""Parses the options for reading a stream queue, and serves FetchMessages on such a queue."""

import asyncio
import re
from collections.abc import Callable
from contextlib import ExitStack, aclosing, suppress
from typing import Final, NamedTuple

from sybline import limits
from sybline.delivery.bodies import MemoryRequest
from sybline.delivery.consumer import LEASE_BYTES
from sybline.delivery.rows import Rows
from sybline.delivery.streams.bodies import apply_filter
from sybline.service.call import WAIT_KEY, Call
from sybline.service.error_mapping import rejection_error
from sybline.service.errors import TrustedText
from sybline.service.member import MemberServices
from sybline.service.positions import HistoryMarks, offset_of_lost_history, stream_number_of
from sybline.service.validation import check_known_fields, invalid, read_wait_ms
from sybline.state_machine.commands import StoreOffset
from sybline.state_machine.declared.stream_starts import ReadOptions, Start, parse_start
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.replies import Reason, Rejected
from sybline.state_machine.streams.reads import StreamView
from sybline.v1 import messaging_pb2 as pb
from sybline.v1 import streams_pb2

_CURSOR: Final = re.compile("([1-9][0-9]{0,17})-([0-9]{1,18})-([0-9a-f]{32})?(?:-([0-9a-f]{48}))?")


def read_start(text: str, field: str) -> Start:
    """Parse a stream position, such as `first` or an offset. An invalid one raises CallError."""
    try:
        return parse_start(text)
    except ValueError as error:
        raise invalid(field, "{} {}", TrustedText(field), TrustedText(error)) from error


def read_options(call: Call, given: streams_pb2.StreamOptions, marks: HistoryMarks) -> ReadOptions:
    """Validate the options of a reader."""
    check_known_fields(given, "stream")
    start = read_start(given.start or "next", "start")
    number = stream_number_of(given.incarnation)
    is_reconnect = given.reconnect and (bool(given.reader) or marks.may_have_lost_offset(call.headers))
    try:
        return ReadOptions(start, given.reader, frozenset(given.filters), given.match_unfiltered, is_reconnect, number)
    except ValueError as error:
        raise invalid("stream", "{}", TrustedText(error)) from error


def check_history(call: Call, name: str, given: streams_pb2.StreamOptions, marks: HistoryMarks) -> bool:
    """Return whether a reader's offsets are of this history. If not, raise CallError unless it has a stored one."""
    if not (marks.is_lost(given.history) if given.history else marks.is_foreign(given.incarnation, call.headers)):
        return True
    start = read_start(given.start or "next", "start")
    queue = call.caller.queue_key(name)
    has_offset = start.kind == "offset" and not given.reader
    if has_offset and marks.is_inherited_offset(queue, start.value, given.history, given.incarnation):
        return True
    if not (given.reader and given.reconnect):
        raise offset_of_lost_history()
    return False


class _Cursor(NamedTuple):
    """The state of a reader that polls. The client stores the cursor, so any member can serve the next call."""

    number: int  # Of the stream.
    offset: int
    token: bytes  # Of a named reader.
    mark: bytes  # Of the history to which the offset belongs.

    def write(self, offset: int) -> str:
        return f"{self.number}-{offset}-{self.token.hex()}" + (f"-{self.mark.hex()}" if self.mark else "")


class _StreamLongPoll:
    """A long poll for new stream messages. It implements `ScheduledReader`, so that `ReaderScheduler` can wake it."""

    is_catching_up = False

    def __init__(self, number: int) -> None:
        self.number = number
        self.woken = asyncio.Event()

    def deliver_next_batch(self, *, is_short: bool) -> int:
        self.woken.set()
        return 0


class StreamFetch:
    """One call of FetchMessages on a stream."""

    def __init__(self, services: MemberServices, call: Call, request: pb.FetchMessagesRequest) -> None:
        self._services = services
        self._streams = services.streams
        self._call = call
        self._request = request
        self._options = read_options(call, request.stream, services.marks)
        self._held = ExitStack()  # The memory of the response.
        call.on_done(self._held.close)

    async def serve(self, encode: Callable[[Rows, Callable[[int], str]], bytes]) -> bytes:
        """Return the next messages, and the cursor after them."""
        call, now_s = self._call, asyncio.get_running_loop().time
        wait_s = read_wait_ms(call.headers.get(WAIT_KEY, "0")) / 1000
        await self._services.gate.catch_up(call)
        cursor, missed = await self._resolve_start_cursor(), 0
        ends_s = now_s() + call.remaining_s() * limits.SHARE_OF_DEADLINE
        waits_until_s = min(now_s() + wait_s, ends_s)
        while True:
            read, end = await self._read_messages(cursor)
            missed += end - cursor.offset - read.messages
            if not (is_at_end := end == cursor.offset):  # Clients take an unchanged cursor for the end.
                cursor = cursor._replace(offset=end, mark=self._services.marks.issue())
            rows = apply_filter(read, self._options)
            if rows.rows or now_s() >= (waits_until_s if is_at_end else ends_s) or self._services.long_calls.has_ended:
                break
            await (self._wait_for_new_messages(cursor, waits_until_s) if is_at_end else asyncio.sleep(0))
        self._streams.turns.delivered[cursor.number] += rows.messages
        self._streams.turns.missed[cursor.number] += missed
        progress = pb.FetchMessagesResponse(cursor=cursor.write(cursor.offset), missed=missed)
        return encode(rows, cursor.write) + progress.SerializeToString()

    async def _resolve_start_cursor(self) -> _Cursor:
        call, request, name, marks = self._call, self._request, self._options.name, self._services.marks
        key = call.caller.queue_key(request.queue)
        if not request.cursor:
            check_history(call, request.queue, request.stream, marks)
            start, token = await self._streams.start(call.caller, request.queue, self._options)
            return _Cursor(start.number, start.offset, token, marks.issue())
        if (found := _CURSOR.fullmatch(request.cursor)) is None or bool(found[3]) != bool(name):
            raise invalid("cursor", "cursor must come from the previous response to the same reader")
        cursor = _Cursor(int(found[1]), int(found[2]), bytes.fromhex(found[3] or ""), bytes.fromhex(found[4] or ""))
        if marks.is_lost(cursor.mark) and not marks.is_inherited_offset(key, cursor.offset, cursor.mark):
            marks.check_cursor(cursor.mark)
        if cursor.offset > (stream := self._find_stream(cursor)).next_offset:
            raise invalid("cursor", "cursor is beyond the end of the stream; start again without it")
        if (known := stream.reader(name)) is not None and known.offset < cursor.offset:
            command = StoreOffset(call.caller, request.queue, cursor.number, name, cursor.token, cursor.offset)
            await self._services.gate.execute(call, command)
        return cursor

    def _find_stream(self, cursor: _Cursor) -> StreamView:
        queue, name = self._request.queue, self._options.name
        stream = self._streams.find(self._call.caller, queue, Action.GET_MESSAGES, cursor.number)
        if name and ((known := stream.reader(name)) is None or known.holder != cursor.token):
            raise rejection_error(Rejected(Reason.READER_FENCED, queue, (name,)))
        return stream

    async def _read_messages(self, cursor: _Cursor) -> tuple[Rows, int]:
        """Return the messages for one response, and the offset after them."""
        call, stream = self._call, self._find_stream(cursor)
        deliveries = stream.read(cursor.offset, self._request.max_messages or 1, LEASE_BYTES)
        end = max(cursor.offset, stream.first_offset) + sum([each.count for each in deliveries])
        self._held.close()  # The filter has left nothing of the messages that were read before.
        memory = MemoryRequest(
            self._services.api_context.memory_holder(call.caller), call.wait_s(), self._held.callback
        )
        key = call.caller.queue_key(self._request.queue)
        async with aclosing(self._streams.bodies.read(key, deliveries, memory, within_s=call.remaining_s())) as parts:
            read = await anext(parts)
        return read, read.rows[-1].position + read.rows[-1].count if read.rows else end

    async def _wait_for_new_messages(self, cursor: _Cursor, until_s: float) -> None:
        poll, turns = _StreamLongPoll(cursor.number), self._streams.turns
        with self._services.long_calls.track_call(self._call.caller, poll.woken.set), suppress(TimeoutError):
            turns.schedule_at_offset(poll, cursor.offset)
            try:
                async with asyncio.timeout_at(until_s):
                    await poll.woken.wait()
            finally:
                turns.withdraw(poll)
