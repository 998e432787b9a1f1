"""Keeps the schedules of a queue, and handles the commands that pause, resume, forget or run one (F-25)."""

import hashlib
from itertools import islice
from typing import Final

from msgspec.structs import replace

from sybline import limits
from sybline.state_machine.commands import ChangeSchedule, RunSchedule
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.permissions.access import authorise
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures.schedule_table import Schedule, ScheduleTable
from sybline.state_machine.replies import AnyReply, Done, Moved, Reason, Rejected
from sybline.state_machine.state import State
from sybline.state_machine.vhosts import shares

_SWEPT_PER_NEW_ROW: Final = 4


def find(queue: Queue, name: str) -> Schedule | None:
    """Return a schedule of a queue, or None."""
    return None if queue.schedules is None else queue.schedules.get(name)


def _table_for_update(queue: Queue) -> ScheduleTable:
    queue.mark_dirty()
    if queue.schedules is None:
        queue.schedules = ScheduleTable()
    return queue.schedules


def put(state: State, queue: Queue, name: str, row: Schedule) -> None:
    """Add or replace a schedule."""
    state.vhosts[queue.vhost].schedules += find(queue, name) is None
    _table_for_update(queue).put(name, row)


def _remove(state: State, queue: Queue, name: str) -> None:
    state.vhosts[queue.vhost].schedules -= 1
    _table_for_update(queue).remove(name)


def sweep(state: State, queue: Queue, now_ms: int) -> None:
    """Delete the ended schedules among the next few. Each new row does this, so one-off jobs cannot fill the table."""
    if queue.schedules is None:
        return
    for name, row in list(islice(queue.schedules.items(), _SWEPT_PER_NEW_ROW)):
        if row.has_ended(now_ms):
            _remove(state, queue, name)
        else:
            _table_for_update(queue).move_to_end(name)


def decide_change_schedule(state: State, meta: Meta, command: ChangeSchedule) -> Decision:
    """Handle ChangeSchedule. It needs the permission that pauses the whole queue."""
    if (rejected := authorise(state, command.caller, Action.CREATE_QUEUE, (command.queue,))) is not None:
        return rejected
    if (queue := state.find_queue(command.caller, command.queue)) is None:
        return Rejected(Reason.QUEUE_NOT_FOUND, command.queue)
    if (row := find(queue, command.name)) is None:
        missing = Rejected(Reason.SCHEDULE_NOT_FOUND, queue.name, (command.name,))
        return Done(changed=False) if command.change == "forget" else missing

    def change() -> AnyReply:
        if command.change == "forget":
            _remove(state, queue, command.name)
        else:
            put(state, queue, command.name, replace(row.without_warnings(), paused=command.change == "pause"))
        return Done()

    return change


def decide_run_schedule(state: State, meta: Meta, command: RunSchedule) -> Decision:
    """Handle RunSchedule, and reply with the due time of the extra run. A request joins one that still waits."""
    if (rejected := authorise(state, command.caller, Action.CREATE_QUEUE, (command.queue,))) is not None:
        return rejected
    if (queue := state.find_queue(command.caller, command.queue)) is None:
        return Rejected(Reason.QUEUE_NOT_FOUND, command.queue)
    if (table := queue.schedules) is None or command.name not in table:
        return Rejected(Reason.SCHEDULE_NOT_FOUND, queue.name, (command.name,))
    digest = hashlib.sha256(f"run {command.queue}\0{command.name}".encode()).digest()
    key = state.accounts.dedup_namespace_of(command.caller), command.idempotency_key, digest
    if earlier := state.idempotency.find(*key, state.now_ms) or shares.IDEMPOTENCY_KEYS.check(state, command.caller):
        return earlier if isinstance(earlier, Rejected) else Moved(earlier)
    now_ms = state.calendar.wall_ms_at(state.now_ms)
    if len({*table.list_waiting(now_ms), command.name}) > limits.EXTRA_RUNS_MAX:
        return Rejected(Reason.LIMIT, "extra runs that wait in a queue", (limits.EXTRA_RUNS_MAX,))

    def change() -> AnyReply:
        due_ms = _request_extra_run(_table_for_update(queue), command.name, now_ms)
        state.idempotency.store(*key, due_ms, state.now_ms)
        return Moved(due_ms)

    return change


def _request_extra_run(table: ScheduleTable, name: str, now_ms: int) -> int:
    for each in sorted(table.requested):  # This takes the expired ones out of the index.
        table.put(each, table[each].with_extra_runs(table[each].extra_runs(now_ms)))
    row = table[name]
    if not (extra := row.extra_runs(now_ms)).next_ms or extra.next_ms != row.requested_ms:
        due_ms = max(now_ms, extra.due_ms + 1)
        table.put(name, replace(row, extra=replace(extra, next_ms=due_ms), requested_ms=due_ms, changed_ms=now_ms))
    return table[name].requested_ms
