"""The message methods of sybline.v1.Queues: peek, purge, reschedule and redrive."""

from collections.abc import Iterable, Sequence
from itertools import islice
from typing import Final

from msgspec.structs import replace

from sybline import limits
from sybline.api.admin.stored_messages import BODIES_BYTES_MAX, describe_content, shown_body_bytes
from sybline.api.admin.streams import StreamAdministration
from sybline.api.convert import read_session_id
from sybline.api.delivery_columns import dead_letter_to_proto
from sybline.service.audit import ScanAudit
from sybline.service.call import IDEMPOTENCY_KEY, Call
from sybline.service.error_mapping import queue_not_found, rejection_error
from sybline.service.errors import call_error
from sybline.service.job_states import explain_stop, read_time_ms
from sybline.service.member import MemberServices
from sybline.service.message_content import MessageContent
from sybline.service.message_filter import MessageFilter
from sybline.service.scans import Scan
from sybline.service.validation import check_idempotency_key, check_known_fields, check_queue_name, invalid
from sybline.service.wall_time import measure_ages, wall_time
from sybline.state_machine.commands import PositionRange, Purge, Redrive, Reschedule
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.messages import PerformAction
from sybline.state_machine.queues.peeking import PeekedMessage
from sybline.state_machine.queues.structures.states import (
    BACKLOG_STATES,
    BLOCKED,
    DELAYED,
    LEASED,
    PARKED,
    READY,
    RETAINED,
    SCHEDULED,
)
from sybline.state_machine.replies import Delivery, Moved, Reason, Rejected
from sybline.v1 import queues_pb2 as pb

STATES: Final = {
    READY: pb.MESSAGE_STATE_READY,
    LEASED: pb.MESSAGE_STATE_LEASED,
    DELAYED: pb.MESSAGE_STATE_DELAYED,
    PARKED: pb.MESSAGE_STATE_WAITING,
    SCHEDULED: pb.MESSAGE_STATE_SCHEDULED,
    BLOCKED: pb.MESSAGE_STATE_BLOCKED,
    RETAINED: pb.MESSAGE_STATE_RETAINED,
}
_PEEK_PAGE_SIZE: Final = 20  # The default page size.
_IDS_MAX: Final = limits.MOVES_PER_COMMAND_MAX  # Per call.
_RESPONSE_BYTES_MAX: Final = limits.MESSAGE_BYTES_MAX - 100_000  # The margin covers the framing of each message.


class MessageAdministration:
    """The handlers for peek, purge and redrive."""

    def __init__(self, services: MemberServices, streams: StreamAdministration) -> None:
        self._streams = streams
        self._api_context, self._gate = services.api_context, services.gate
        self._log, self._machine = services.api_context.log, services.api_context.machine
        self._bodies, self._scanner = services.bodies, services.scanner
        self._directory = services.directory

    # --- reads ---
    async def peek_messages(self, call: Call, request: pb.PeekMessagesRequest) -> bytes:
        """Return messages in queue order, with the requested range of each body."""
        check_queue_name(request.name, field="name")
        page_size = read_page_size(request.page_size)
        if request.id and request.after:
            raise invalid("id", "id and after cannot be used together")
        holder = read_session_id(request.session, field="session") if request.session else b""
        await self._gate.catch_up_and_authorize(call, PerformAction(Action.PEEK_QUEUE, (request.name,)))
        key = call.caller.queue_key(request.name)
        if (queue := self._machine().queue(key)) is None:
            raise queue_not_found(request.name)
        if queue.stream is not None or request.start:
            return await self._streams.peek(call, request, page_size)
        if request.id:
            messages = self._machine().peek_one(key, request.id, holder)
        else:
            messages = self._machine().peek(key, request.after, holder)
        found = list(islice(messages, page_size + 1))
        shown, done = await self._describe_page(call, request, found[:page_size])
        after = found[done - 1].key if done < len(found) else 0
        return pb.PeekMessagesResponse(messages=shown, next=after).SerializeToString()

    async def describe(
        self, call: Call, name: str, ids: Sequence[int], body_bytes_max: int
    ) -> tuple[list[pb.StoredMessage], int]:
        """Return those of these messages that still exist and fit into a response, and how many ids are done."""
        key, machine = call.caller.queue_key(name), self._machine()
        if not machine.queue_number(key):
            raise queue_not_found(name)
        found = [each for id_ in ids for each in machine.peek_one(key, id_)]
        request = pb.PeekMessagesRequest(name=name, body_bytes_max=body_bytes_max)
        shown, done = await self._describe_page(call, request, found)
        return shown, ids.index(found[done].position) if done < len(found) else len(ids)

    async def _describe_page(
        self, call: Call, request: pb.PeekMessagesRequest, found: Sequence[PeekedMessage]
    ) -> tuple[list[pb.StoredMessage], int]:
        """Read the leading messages that fit into a response, and return them and how many of `found` are done.

        A message that has left the queue meanwhile may be left out.
        """
        page = _fit_to_response(found, shown_body_bytes(request))
        deliveries = [Delivery(each.position, 1, each.size_bytes, each.failures, each.acquired_count) for each in page]
        numbers = {each.position: number for number, each in enumerate(page)}
        shown, size = list[pb.StoredMessage](), 0
        key = call.caller.queue_key(request.name)
        workers = await self._directory.name_clients(call, key, {each.holder for each in page if each.holder})
        async for read in self._bodies.read(key, deliveries, within_s=call.remaining_s()):
            for row in read.rows:
                peeked = page[numbers[row.position]]
                message = describe_content(row.bodies, row.headers, row.routing, request, peeked)
                self._add_state(message, peeked)
                if peeked.holder:
                    content = MessageContent(row.bodies, row.headers, row.routing.group)
                    message.running.CopyFrom(self._describe_run(peeked, content, workers[peeked.holder]))
                size += message.ByteSize()
                if shown and size > _RESPONSE_BYTES_MAX:
                    return shown, numbers[row.position]
                shown.append(message)
        return shown, len(page)

    def _describe_run(self, peeked: PeekedMessage, content: MessageContent, worker: str) -> pb.RunningJob:
        command, advice = explain_stop(content, peeked.position)
        since_ms = wall_time(self._api_context)(peeked.leased_ms)
        return pb.RunningJob(worker=worker, since_ms=since_ms, stop_command=command, stop_advice=advice)

    def _add_state(self, message: pb.StoredMessage, peeked: PeekedMessage) -> None:
        info = peeked.dead_letter_info
        message.MergeFrom(
            pb.StoredMessage(
                id=peeked.position,
                state=STATES[peeked.state],
                size=peeked.size_bytes,
                failures=peeked.failures,
                age_ms=measure_ages(self._api_context)(peeked.entered_ms),
                dead_letter=None if info is None else dead_letter_to_proto(info, wall_time(self._api_context)),
                session=peeked.holder.hex(),
                ready_at_ms=peeked.ready_at_ms,
                expires_at_ms=peeked.expires_at_ms,
                at_ms=wall_time(self._api_context)(read_time_ms(peeked)),
            )
        )

    # --- changes ---
    async def purge_queue(self, call: Call, request: pb.PurgeQueueRequest) -> bytes:
        """Delete all messages of a queue, or those with the given ids (Q-7)."""
        check_queue_name(request.name, field="name")
        positions = parse_message_ids(request.ids)
        if request.all == bool(positions):
            raise invalid("ids", "name the messages to delete in ids, or set all, but not both")
        await self._gate.authorize(call, Action.PURGE_QUEUE, (request.name,))
        reply = await self._gate.execute(call, Purge(call.caller, request.name, request.leased, positions))
        assert isinstance(reply, Moved)
        kept = self._api_context.machine().existing_message_ids(call.caller.queue_key(request.name), positions)
        return pb.PurgeQueueResponse(purged=reply.count, kept_ids=kept).SerializeToString()

    async def reschedule_messages(self, call: Call, request: pb.RescheduleMessagesRequest) -> bytes:
        """Change when scheduled or delayed messages are due (F-24)."""
        check_known_fields(request, "request")
        check_queue_name(request.name, field="name")
        if not (positions := parse_message_ids(request.ids)):
            raise invalid("ids", "name the messages to reschedule in ids")
        if not 0 < request.delay_ms <= limits.DELAY_MS_MAX:
            raise invalid("delay_ms", "delay_ms must be 1 to {}, not {}", limits.DELAY_MS_MAX, request.delay_ms)
        await self._gate.catch_up_and_authorize(call, PerformAction(Action.PURGE_QUEUE, (request.name,)))
        await self._check_expiries(call, request)
        reply = await self._gate.execute(call, Reschedule(call.caller, request.name, positions, request.delay_ms))
        assert isinstance(reply, Moved)
        return pb.RescheduleMessagesResponse(rescheduled=reply.count).SerializeToString()

    async def _check_expiries(self, call: Call, request: pb.RescheduleMessagesRequest) -> None:
        """Raise CallError if a message would pass its TTL or Celery's `expires` before its new time, and never run."""
        key, machine = call.caller.queue_key(request.name), self._machine()
        if (queue := machine.queue(key)) is None or queue.stream is not None:  # The command reports that.
            return
        found = (each for id_ in sorted(set(request.ids)) for each in machine.peek_one(key, id_))
        waiting = {each.position: each for each in found if each.state in (SCHEDULED, DELAYED)}
        deliveries = [Delivery(each.position, 1, each.size_bytes, 0, 0) for each in waiting.values()]
        now_ms = wall_time(self._api_context)(self._log.now_ms())
        async for read in self._bodies.read(key, deliveries, within_s=call.remaining_s()):
            for row in read.rows:
                expires_ms = MessageContent(row.bodies, row.headers, "").expires_ms()
                ends_ms = min(filter(None, (expires_ms, waiting[row.position].expires_at_ms)), default=0)
                if 0 < ends_ms <= now_ms + request.delay_ms:
                    text = "message {} expires in {} s, so it would not run after this delay; nothing was changed"
                    raise invalid("delay_ms", text, row.position, max(0, ends_ms - now_ms) // 1000)

    async def redrive_messages(self, call: Call, request: pb.RedriveMessagesRequest) -> bytes:
        """Redrive dead letters (D-7) with as many commands as needed, for up to half of the call's deadline.

        With an idempotency key, a call and its retries together move at most the requested number of messages. The key
        is ignored if the request has neither ids nor a count.
        """
        positions = parse_message_ids(request.ids)
        if positions and request.reason:
            raise invalid("reason", "ids and reason cannot be used together")
        has_key = bool(positions or request.count)
        command = await self.prepare_redrive(call, request.name, request.target, has_key=has_key)
        if positions:
            moved = await self._redrive(call, replace(command, positions=positions), 0, len(positions))
        else:
            moved = await self._redrive_many(call, command, request.count, request.reason)
        return pb.RedriveMessagesResponse(moved=moved).SerializeToString()

    async def prepare_redrive(self, call: Call, name: str, target: str, *, has_key: bool) -> Redrive:
        """Check the names and the permissions of a redrive, and return the template of its commands."""
        check_queue_name(name, field="name")
        if target:
            check_queue_name(target, field="target")
        await self._gate.authorize(call, Action.REDRIVE_QUEUE, (name, target) if target else (name,))
        key = call.headers.get(IDEMPOTENCY_KEY) if has_key else None
        if key is not None:
            check_idempotency_key(key)
        return Redrive(call.caller, name, 0, target, (), key or "")

    def _count_already_moved(self, command: Redrive) -> int:
        """Return how many messages earlier attempts of this call have moved, or raise CallError if none can move."""
        before = self._machine().count_already_moved(command)
        if isinstance(before, Rejected):
            raise rejection_error(before)
        source = self._machine().queue(command.caller.queue_key(command.queue))
        if source is not None and source.stream is not None:
            raise rejection_error(Rejected(Reason.NOT_FOR_STREAMS, command.queue, ("a redrive; replay it instead",)))
        return before.count

    async def _redrive_many(self, call: Call, command: Redrive, count: int, reason: str) -> int:
        """Move `count` messages, or all if it is 0, using `command` as a template. Return the number moved."""
        await self._gate.catch_up(call)
        moved, key = self._count_already_moved(command), command.caller.queue_key(command.queue)
        source = self._machine().queue(key)
        there = moved + (0 if source is None else source.ready)
        wanted, ends_s = min(count or there, there), call.remaining_s() / 2
        if moved < wanted and (reason or self._machine().redrive_requires_message_ids(key)):
            scan, only = Scan(self._scanner, call, command.queue), MessageFilter(reason=reason)
            while moved < wanted and not scan.is_complete and call.remaining_s() > ends_s:
                earlier = 0 if command.idempotency_key else moved
                moved = earlier + (await self.redrive_scanned(call, command, scan, only, wanted - earlier))[0]
            if not (moved or scan.is_complete):  # The response would say that nothing is left.
                text = "found no dead letter to move among the first {} messages before the deadline; allow more time"
                raise call_error("DEADLINE_EXCEEDED", text, scan.scanned, reason="SCAN_INCOMPLETE")
            return moved
        while moved < wanted and call.remaining_s() > ends_s:
            earlier, moved = moved, await self._redrive(call, command, moved, wanted)
            if moved == earlier:
                break
        return moved

    async def redrive_scanned(
        self, call: Call, command: Redrive, scan: Scan, only: MessageFilter, count: int
    ) -> tuple[int, int]:
        """Redrive the matches of one call's part of a scan, at most `count` unless that is 0.

        Return how many messages have moved, also in earlier attempts with the same idempotency key, and how many
        matches could not move.
        """
        moved, kept = self._count_already_moved(command), 0
        if command.target and not self._machine().queue_number(command.caller.queue_key(command.target)):
            raise queue_not_found(command.target)
        if not (states := BACKLOG_STATES & (only.states or BACKLOG_STATES)):
            raise invalid("filter", "only ready and blocked dead letters can be redriven")
        # A message that was published to a queue's own dead-letter queue moves too, as it does without a filter.
        is_own = scan.machine().is_own_dead_letter_queue(scan.key)
        selected = only._replace(states=states, only_dead_letters=not is_own)
        with self._scanner.admit():
            async for found in scan.batches_to_redrive(selected, count):
                matches = found[: max(0, count - moved)] if count else found
                if positions := to_position_ranges(each.id for each in matches):
                    wanted = moved + len(matches)
                    moved = await self._redrive(call, replace(command, positions=positions), moved, wanted, only)
                    kept += len(self._machine().existing_message_ids(scan.key, positions)) if moved < wanted else 0
                if len(matches) < len(found):
                    scan.continue_at(found[len(matches)])
                if len(matches) < len(found) or 0 < count <= moved:
                    break
        return moved, kept

    async def _redrive(
        self, call: Call, command: Redrive, moved: int, wanted: int, only: MessageFilter | None = None
    ) -> int:
        """Execute one Redrive command for up to `wanted - moved` messages, and return the new total moved."""
        uncounted = 0 if command.idempotency_key else moved  # With a key, the state machine keeps the total.
        audited = ScanAudit({} if only is None else only.describe(), moved - uncounted)
        reply = await self._gate.execute(call, replace(command, amount=wanted - uncounted), audited)
        assert isinstance(reply, Moved)
        return uncounted + reply.count


def read_page_size(page_size: int) -> int:
    """Return the number of messages that a request asks for, or raise CallError."""
    if page_size > _IDS_MAX:
        raise invalid("page_size", "page_size {} exceeds the limit of {}", page_size, _IDS_MAX)
    return page_size or _PEEK_PAGE_SIZE


def _fit_to_response(found: Sequence[PeekedMessage], body_bytes_max: int) -> Sequence[PeekedMessage]:
    """Return the leading messages whose truncated bodies fit into one response, but at least one."""
    left = BODIES_BYTES_MAX
    for number, each in enumerate(found):
        left -= min(each.size_bytes, body_bytes_max)
        if left < 0:
            return found[:number]
    return found


def parse_message_ids(ids: Sequence[int]) -> tuple[PositionRange, ...]:
    """Return the ids of a request as ranges, or raise CallError."""
    if len(ids) > _IDS_MAX:
        raise invalid("ids", "number of ids {} exceeds the limit of {}", len(ids), _IDS_MAX)
    return to_position_ranges(ids)


def to_position_ranges(positions: Iterable[int]) -> tuple[PositionRange, ...]:
    """Return positions as sorted, distinct ranges."""
    return tuple(PositionRange(position, 1) for position in sorted(set(positions)))
