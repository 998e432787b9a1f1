"""Keeps the schedules of a queue, and handles the command that pauses, resumes or forgets one (F-25)."""

from itertools import islice
from typing import Final

from msgspec.structs import replace

from sybline.state_machine.commands import ChangeSchedule
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.permissions.access import authorise
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures.schedule_table import Schedule, ScheduleTable, new_table
from sybline.state_machine.replies import AnyReply, Done, Reason, Rejected
from sybline.state_machine.state import State

_SWEPT_PER_NEW_ROW: Final = 4


def find(queue: Queue, name: str) -> Schedule | None:
    """Return a schedule of a queue, or None."""
    return None if queue.schedules is None else queue.schedules.get(name)


def _table_for_update(queue: Queue) -> ScheduleTable:
    queue.mark_dirty()
    if queue.schedules is None:
        queue.schedules = new_table()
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
