"""The methods of sybline.v1.Queues for periodic jobs (F-25)."""

import secrets
from typing import Final

from sybline import limits
from sybline.api.admin.paging import paginate_names
from sybline.api.admin.removals import encode_delete_response
from sybline.service.call import IDEMPOTENCY_KEY, Call
from sybline.service.context import ApiContext
from sybline.service.error_mapping import queue_not_found, rejection_error
from sybline.service.gate import Gate
from sybline.service.validation import check_idempotency_key, check_known_fields, check_queue_name, invalid
from sybline.state_machine.commands import ChangeSchedule, RunSchedule
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.messages import PerformAction
from sybline.state_machine.permissions.privileges import SeeInListing
from sybline.state_machine.queues.structures.schedule_table import Schedule
from sybline.state_machine.replies import AnyReply, Moved, Reason, Rejected
from sybline.v1 import queues_pb2 as pb

_SEPARATOR: Final = "\0"  # Between queue and schedule in a page token. No queue's name has it.
_NEEDS_ATTENTION: Final = ("paused", "overdue", "missed", "skipping")
_EXTRA_RUN_TEXTS: Final = {
    "waiting": "the extra run is requested, but not sent yet; it expires within a minute unless a scheduler sends it",
    "sent": "a scheduler has sent the extra run",
    "skipped": (
        "a scheduler took the extra run, but no job was stored: an earlier run has its unique key, or the application "
        "sent none; see the scheduler's log"
    ),
    "expired": (
        "no scheduler sent the extra run in time, and none will: check that one runs with this schedule, that it has "
        "release 0.12.0 or later, and that the queue has room"
    ),
    "unknown": "it is unknown whether the extra run was sent, because its record has been replaced",
}


class ScheduleMethods:
    """The handlers of ListSchedules, ConfigureSchedule, RunSchedule and ForgetSchedule."""

    def __init__(self, api_context: ApiContext, gate: Gate) -> None:
        self._log = api_context.log
        self._machine = api_context.machine
        self._gate = gate

    async def list_schedules(self, call: Call, request: pb.ListSchedulesRequest) -> bytes:
        """Return a page of the schedules of one queue, or of all that the caller may see."""
        if request.name:
            check_queue_name(request.name, field="name")
            vhost = await self._gate.catch_up_and_authorize(call, SeeInListing("queue", request.name))
            if not self._machine().queue_number(vhost.queue_key(request.name)):
                raise queue_not_found(request.name)
        else:
            vhost = await self._gate.read_vhost(call)
        tables, now_ms = vhost.schedules(), vhost.wall_ms_at(self._log.now_ms())
        wanted = (each for each in tables if request.name in ("", each))
        queues = [each for each in wanted if vhost.may(call.caller.user, SeeInListing("queue", each))]
        keys = sorted(
            queue + _SEPARATOR + name
            for queue in queues
            for name, row in tables[queue].items()
            if not request.needs_attention or row.status(now_ms) in _NEEDS_ATTENTION
        )
        page, following = paginate_names(keys, request.page_size, request.page_token)
        pairs = (each.split(_SEPARATOR, 1) for each in page)
        listed = [_describe(queue, name, tables[queue][name], now_ms) for queue, name in pairs]
        return pb.ListSchedulesResponse(
            schedules=listed, next_page_token=following, total=len(keys)
        ).SerializeToString()

    async def configure_schedule(self, call: Call, request: pb.ConfigureScheduleRequest) -> bytes:
        """Pause or resume a schedule."""
        check_known_fields(request, "request")
        command = ChangeSchedule(call.caller, request.name, request.schedule, "pause" if request.paused else "resume")
        await self._execute(call, command)
        return b""

    async def run_schedule(self, call: Call, request: pb.RunScheduleRequest) -> bytes:
        """Request an extra run, or look one up, and return its status."""
        check_known_fields(request, "request")
        if not (due_ms := request.due_at_ms):
            check_idempotency_key(key := call.headers.get(IDEMPOTENCY_KEY) or secrets.token_hex())
            reply = await self._execute(call, RunSchedule(call.caller, request.name, request.schedule, key))
            assert isinstance(reply, Moved)
            due_ms = reply.count
        check_queue_name(request.name, field="name")
        vhost = await self._gate.catch_up_and_authorize(call, PerformAction(Action.CREATE_QUEUE, (request.name,)))
        if (table := vhost.schedules().get(request.name)) is None or (row := table.get(request.schedule)) is None:
            raise rejection_error(Rejected(Reason.SCHEDULE_NOT_FOUND, request.name, (request.schedule,)))
        status = row.extra_status(due_ms, vhost.wall_ms_at(self._log.now_ms()))
        return pb.RunScheduleResponse(
            due_at_ms=due_ms, status=status, text=_EXTRA_RUN_TEXTS[status]
        ).SerializeToString()

    async def forget_schedule(self, call: Call, request: pb.ForgetScheduleRequest) -> bytes:
        """Delete a schedule, if it exists."""
        reply = await self._execute(call, ChangeSchedule(call.caller, request.name, request.schedule, "forget"))
        return encode_delete_response(pb.ForgetScheduleResponse, reply)

    async def _execute(self, call: Call, command: ChangeSchedule | RunSchedule) -> AnyReply:
        check_queue_name(command.queue, field="name")
        if not 0 < (size := len(command.name.encode())) <= limits.SCHEDULE_NAME_BYTES_MAX:
            raise invalid("schedule", "schedule must have 1 to {} bytes, not {}", limits.SCHEDULE_NAME_BYTES_MAX, size)
        await self._gate.authorize(call, Action.CREATE_QUEUE, (command.queue,))
        return await self._gate.execute(call, command)


def _describe(queue: str, name: str, row: Schedule, now_ms: int) -> pb.Schedule:
    return pb.Schedule(
        queue=queue,
        name=name,
        last_run_at_ms=row.last_run_ms,
        next_run_at_ms=row.next_ms,
        runs=row.runs,
        skipped=row.skipped,
        gaps=row.gaps,
        overdue_ms=row.overdue_ms(now_ms),
        paused=row.paused,
        status=row.status(now_ms),
        skipped_in_a_row=row.skipped_in_a_row,
        missed_at_ms=row.missed_ms,
        job=row.job,
    )
