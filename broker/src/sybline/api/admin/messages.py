"""The message methods of sybline.v1.Queues: peek, purge and redrive."""

import asyncio
from collections.abc import Iterable, Sequence
from itertools import islice
from typing import Final

from msgspec.structs import replace

from sybline import limits
from sybline.api.admin.streams import StreamAdministration
from sybline.api.convert import read_session_id
from sybline.api.delivery_columns import dead_letter_to_proto
from sybline.delivery.bodies import BodyReader
from sybline.service.call import IDEMPOTENCY_KEY, Call
from sybline.service.context import ApiContext
from sybline.service.error_mapping import queue_not_found, rejection_error
from sybline.service.gate import Gate
from sybline.service.header_sets import read_header_set
from sybline.service.validation import check_idempotency_key, check_queue_name, invalid
from sybline.service.wall_time import wall_time
from sybline.state_machine.commands import PositionRange, Purge, Redrive
from sybline.state_machine.metadata.routing import RoutingMetadata
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.messages import PerformAction
from sybline.state_machine.queues.peeking import BLOCKED, DELAYED, LEASED, PARKED, READY, SCHEDULED, PeekedMessage
from sybline.state_machine.replies import Delivery, Moved, Reason, Rejected
from sybline.state_machine.vhosts.names import QueueKey, name_of
from sybline.v1 import queues_pb2 as pb
from sybline.v1 import streams_pb2

_STATES: Final = {
    READY: pb.MESSAGE_STATE_READY,
    LEASED: pb.MESSAGE_STATE_LEASED,
    DELAYED: pb.MESSAGE_STATE_DELAYED,
    PARKED: pb.MESSAGE_STATE_WAITING,
    SCHEDULED: pb.MESSAGE_STATE_SCHEDULED,
    BLOCKED: pb.MESSAGE_STATE_BLOCKED,
}
_PEEK_PAGE_SIZE: Final = 20  # The default page size.
_IDS_MAX: Final = limits.MOVES_PER_COMMAND_MAX  # Per call.
# Per response. It leaves room for the other fields of up to _IDS_MAX messages.
_BODIES_BYTES_MAX: Final = limits.MESSAGE_BYTES_MAX // 2
_RESPONSE_BYTES_MAX: Final = limits.MESSAGE_BYTES_MAX - 100_000  # The margin covers the framing of each message.
_SCANNED_AT_ONCE: Final = 10_000  # Messages to scan before yielding to the event loop.


class MessageAdministration:
    """The handlers for peek, purge and redrive."""

    def __init__(self, api_context: ApiContext, gate: Gate, bodies: BodyReader, streams: StreamAdministration) -> None:
        self._streams = streams
        self._log = api_context.log
        self._machine = api_context.machine
        self._api_context = api_context
        self._gate = gate
        self._bodies = bodies

    # --- reads ---
    async def peek_messages(self, call: Call, request: pb.PeekMessagesRequest) -> bytes:
        """Return messages in queue order, with the requested range of each body."""
        check_queue_name(request.name, field="name")
        if request.page_size > _IDS_MAX:
            raise invalid("page_size", "page_size {} exceeds the limit of {}", request.page_size, _IDS_MAX)
        if request.id and request.after:
            raise invalid("id", "id and after cannot be used together")
        holder = read_session_id(request.session, field="session") if request.session else b""
        await self._gate.catch_up_and_authorize(call, PerformAction(Action.PEEK_QUEUE, (request.name,)))
        key = call.caller.queue_key(request.name)
        if (queue := self._machine().queue(key)) is None:
            raise queue_not_found(request.name)
        if queue.stream is not None or request.start:
            return await self._streams.peek(call, request, request.page_size or _PEEK_PAGE_SIZE)
        if request.id:
            messages = self._machine().peek_one(key, request.id, holder)
        else:
            messages = self._machine().peek(key, request.after, holder)
        found = list(islice(messages, (request.page_size or _PEEK_PAGE_SIZE) + 1))
        body_bytes_max = min(request.body_bytes_max or _BODIES_BYTES_MAX, _BODIES_BYTES_MAX)
        page = _fit_to_response(found[: request.page_size or _PEEK_PAGE_SIZE], body_bytes_max)
        contents = await self._read_bodies_and_metadata(call, key, page)
        response, size = pb.PeekMessagesResponse(), 0
        for each in page:
            body, headers, routing = contents.get(each.position, (b"", b"", RoutingMetadata("")))
            message = self._message_to_proto(
                each, body[request.body_offset : request.body_offset + body_bytes_max], headers, routing
            )
            message.body_offset = request.body_offset
            size += message.ByteSize()
            if response.messages and size > _RESPONSE_BYTES_MAX:
                break
            response.messages.append(message)
        if len(response.messages) < len(found):
            response.next = page[len(response.messages) - 1].key
        return response.SerializeToString()

    async def _read_bodies_and_metadata(
        self, call: Call, queue: QueueKey, page: Sequence[PeekedMessage]
    ) -> dict[int, tuple[bytes, bytes, RoutingMetadata]]:
        """Return (body, headers, routing metadata) by message id, skipping messages that have since left the queue."""
        deliveries = [Delivery(each.position, 1, each.size_bytes, each.failures, each.acquired_count) for each in page]
        read = self._bodies.read(queue, deliveries, within_s=call.remaining_s())
        return {row.position: (bytes(row.bodies), row.headers, row.routing) async for each in read for row in each.rows}

    def _message_to_proto(
        self, peeked: PeekedMessage, body: bytes, headers: bytes, routing: RoutingMetadata
    ) -> pb.StoredMessage:
        return pb.StoredMessage(
            id=peeked.position,
            state=_STATES[peeked.state],
            body=body,
            size=peeked.size_bytes,
            failures=peeked.failures,
            age_ms=max(0, self._log.now_ms() - peeked.entered_ms),
            headers=read_header_set(headers) if headers else None,
            dead_letter=None
            if peeked.dead_letter_info is None
            else dead_letter_to_proto(peeked.dead_letter_info, wall_time(self._api_context)),
            session=peeked.holder.hex(),
            destination=streams_pb2.Destination(exchange=routing.exchange, routing_key=routing.routing_key),
            priority=routing.priority,
            group=routing.group,
            ready_at_ms=peeked.ready_at_ms,
            expires_at_ms=peeked.expires_at_ms,
        )

    # --- changes ---
    async def purge_queue(self, call: Call, request: pb.PurgeQueueRequest) -> bytes:
        """Delete all messages of a queue, or those with the given ids (Q-7)."""
        check_queue_name(request.name, field="name")
        positions = _parse_message_ids(request.ids)
        if request.all == bool(positions):
            raise invalid("ids", "name the messages to delete in ids, or set all, but not both")
        await self._gate.authorize(call, Action.PURGE_QUEUE, (request.name,))
        reply = await self._gate.execute(call, Purge(call.caller, request.name, request.leased, positions))
        assert isinstance(reply, Moved)
        kept = self._api_context.machine().existing_message_ids(call.caller.queue_key(request.name), positions)
        return pb.PurgeQueueResponse(purged=reply.count, kept_ids=kept).SerializeToString()

    async def redrive_messages(self, call: Call, request: pb.RedriveMessagesRequest) -> bytes:
        """Redrive dead letters (D-7) with as many commands as needed, for up to half of the call's deadline.

        With an idempotency key, a call and its retries together move at most the requested number of messages. The key
        is ignored if the request has neither ids nor a count.
        """
        check_queue_name(request.name, field="name")
        if request.target:
            check_queue_name(request.target, field="target")
        positions = _parse_message_ids(request.ids)
        if positions and request.reason:
            raise invalid("reason", "ids and reason cannot be used together")
        queues = (request.name, request.target) if request.target else (request.name,)
        await self._gate.authorize(call, Action.REDRIVE_QUEUE, queues)
        key = call.headers.get(IDEMPOTENCY_KEY) if positions or request.count else None
        if key is not None:
            check_idempotency_key(key)
        command = Redrive(call.caller, request.name, 0, request.target, positions, key or "")
        if positions:
            moved = await self._redrive(call, command, 0, len(positions))
        else:
            moved = await self._redrive_many(call, command, request.count, request.reason)
        return pb.RedriveMessagesResponse(moved=moved).SerializeToString()

    async def _redrive_many(self, call: Call, command: Redrive, count: int, reason: str) -> int:
        """Move `count` messages, or all if it is 0, using `command` as a template. Return the number moved."""
        await self._gate.catch_up(call)
        before = self._machine().count_already_moved(command)
        if isinstance(before, Rejected):
            raise rejection_error(before)
        source = self._machine().queue(command.caller.queue_key(command.queue))
        if source is not None and source.stream is not None:
            raise rejection_error(Rejected(Reason.NOT_FOR_STREAMS, command.queue, ("a redrive; replay it instead",)))
        there = before.count + (0 if source is None else source.ready)
        wanted, moved, after = min(count or there, there), before.count, 0
        ends_s, by_id = (
            call.remaining_s() / 2,
            self._machine().redrive_requires_message_ids(command.caller.queue_key(command.queue)),
        )
        while moved < wanted and call.remaining_s() > ends_s:
            if reason or by_id:
                positions, after = self._scan_dead_letters(
                    command.caller.queue_key(command.queue), reason, after, min(wanted - moved, _IDS_MAX)
                )
                if positions:
                    moved = await self._redrive(call, replace(command, positions=positions), moved, wanted)
                if not after:
                    break
                await asyncio.sleep(0)
            else:
                earlier, moved = moved, await self._redrive(call, command, moved, wanted)
                if moved == earlier:
                    break
        return moved

    async def _redrive(self, call: Call, command: Redrive, moved: int, wanted: int) -> int:
        """Execute one Redrive command for up to `wanted - moved` messages, and return the new total moved."""
        uncounted = 0 if command.idempotency_key else moved  # With a key, the state machine keeps the total.
        reply = await self._gate.execute(call, replace(command, amount=wanted - uncounted))
        assert isinstance(reply, Moved)
        return uncounted + reply.count

    def _scan_dead_letters(
        self, queue: QueueKey, reason: str, after: int, amount: int
    ) -> tuple[tuple[PositionRange, ...], int]:
        """Return up to `amount` ready dead letters after the cursor `after`, and the next cursor (0 at the end).

        Only messages dead-lettered for `reason` are included, unless it is empty.
        """
        found: list[int] = []
        if self._machine().queue(queue) is None:
            raise queue_not_found(name_of(queue))
        scanned = 0
        for peeked in islice(self._machine().peek(queue, after), _SCANNED_AT_ONCE):
            scanned, after = scanned + 1, peeked.key
            if (
                peeked.state in (READY, BLOCKED)
                and peeked.dead_letter_info is not None
                and reason in ("", peeked.dead_letter_info.reason)
            ):
                found.append(peeked.position)
                if len(found) == amount:
                    return _to_position_ranges(found), after
        return _to_position_ranges(found), after if scanned == _SCANNED_AT_ONCE else 0


def _fit_to_response(found: Sequence[PeekedMessage], body_bytes_max: int) -> Sequence[PeekedMessage]:
    """Return the leading messages whose truncated bodies fit into one response, but at least one."""
    left = _BODIES_BYTES_MAX
    for number, each in enumerate(found):
        left -= min(each.size_bytes, body_bytes_max)
        if left < 0:
            return found[:number]
    return found


def _parse_message_ids(ids: Sequence[int]) -> tuple[PositionRange, ...]:
    if len(ids) > _IDS_MAX:
        raise invalid("ids", "number of ids {} exceeds the limit of {}", len(ids), _IDS_MAX)
    return _to_position_ranges(ids)


def _to_position_ranges(positions: Iterable[int]) -> tuple[PositionRange, ...]:
    """Return positions as sorted, distinct ranges."""
    return tuple(PositionRange(position, 1) for position in sorted(set(positions)))
