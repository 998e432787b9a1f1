"""Says which queues a cancellation covers, and when it can be forgotten."""

from collections.abc import Callable
from itertools import chain
from typing import Final

from sybline.jobs.frameworks import DRAMATIQ_FAILED
from sybline.state_machine.cancelling.tables import Cancellation, Cancellations
from sybline.state_machine.commands import ResultWrite
from sybline.state_machine.permissions.access import decide
from sybline.state_machine.permissions.cancelling import CancelJob
from sybline.state_machine.queues import peeking
from sybline.state_machine.queues.structures.key_table import END
from sybline.state_machine.state import State
from sybline.state_machine.vhosts.vhost import Vhost

ROW_KEPT_MS: Final = 86_400_000  # At least. A guard is checked again after each such time.
_LINGER_MS: Final = 3_600_000  # Rows are due at full hours, because each check visits all queues.
_EXPIRIES_PER_TICK_MAX: Final = 400


def due_after(state: State, kept_ms: int) -> int:
    """Return when a tick next looks at something that must be kept for this long."""
    return (state.now_ms + kept_ms) // _LINGER_MS * _LINGER_MS + _LINGER_MS


def covers(state: State, vhost: Vhost, row: Cancellation, queue: str) -> bool:
    """Return whether a row holds for the jobs of a queue. Otherwise anybody could stop the jobs of others."""
    if row.queue == queue:
        return True
    user = state.accounts.stored_or_token_user(row.user)
    return row.is_unrestricted if user is None else decide(state, (user, vhost), CancelJob(queue)) is None


def find_for_result(
    state: State, hashed: bytes, may_read: Callable[[str], bool], queue: str, ended_at: int
) -> Cancellation | None:
    """Return the row that a reader gets in place of a job's result, with the queue that it counts for.

    `queue` has a result of the job, or is "". `ended_at` is the position of that if it is final, and otherwise END.
    """
    for number, table in state.cancellations.items():
        for row in table.find(hashed):
            if ended_at < row.position and not row.is_unstarted:
                continue
            vhost, place = state.vhosts[number], queue or row.queue
            if place and may_read(place) and covers(state, vhost, row, place):
                return row._replace(queue=place)
            # If nothing says where the job is, its canceller must be able to use every queue that the reader can.
            if not (place or any(map(may_read, _list_uncovered(state, vhost, row)))):
                return next((row._replace(queue=each) for each in vhost.queues if may_read(each)), None)
    return None


def _list_uncovered(state: State, vhost: Vhost, row: Cancellation) -> list[str]:
    """A call may ask for a thousand such rows, so this is cached."""
    key = Cancellation, vhost.number, row.user, row.is_unrestricted
    if not isinstance(names := state.permitted.get(key), list):
        names = [each for each in vhost.queues if not covers(state, vhost, row, each)]
        state.cache_permission_check(key, names)
    return names


def blocks_result(state: State, vhost: int, write: ResultWrite, *, is_failure: bool) -> bool:
    """Return whether a store is one of a cancelled job. Until a new job has its id, it may store its end."""
    if (table := state.cancellations.get(vhost)) is None:
        return False
    own = () if is_failure else table.find(write.hashed)
    found = chain(own, table.find(write.hashed, is_superseded=True) if write.origin else ())
    return any(write.origin < row.position and covers(state, state.vhosts[vhost], row, write.queue) for row in found)


def expire(state: State) -> None:
    """Forget the orphans and the rows that are due, except the guards that an older job may still need."""
    for number, table in list(state.cancellations.items()):
        vhost = state.vhosts.get(number)
        if vhost is None or vhost.is_deleted:
            del state.cancellations[number]
        elif table.next_due_ms() <= state.now_ms:
            _expire_rows(state, vhost, table)
            for orphans in table.orphans.values():
                table.subtract_orphans(orphans.take_due(state.now_ms, _EXPIRIES_PER_TICK_MAX))
            table.orphans = {name: each for name, each in table.orphans.items() if each.messages}
            if not table.orphans:
                table.cancellers = {}
                if not table:
                    del state.cancellations[number]
            return


def _expire_rows(state: State, vhost: Vhost, table: Cancellations) -> None:
    due = table.details.take_due(state.now_ms, _EXPIRIES_PER_TICK_MAX)
    horizon = _find_oldest_origin(vhost, table) if due else END
    for position, count, _, *fields in due:
        if Cancellation(position, *fields).is_guard and horizon < position:
            table.details.put(position, count, due_after(state, ROW_KEPT_MS), *fields)
        else:
            table.digests.remove(position, position + count)


def _find_oldest_origin(vhost: Vhost, table: Cancellations) -> int:
    """Return a position at or below the origin of every job that can still run without a redrive."""
    oldest = END
    for queue in vhost.queues.values():
        if queue.total and queue.history is None and not (queue.dead_letter_of or queue.name.endswith(DRAMATIQ_FAILED)):
            firsts = [span.key for spans, _ in peeking.ranges_by_state(queue, 0, END) if (span := next(spans, None))]
            oldest = min(oldest, *firsts, next(queue.moves.positions_between(0, END), END))
    table.lineages = {day: each for day, each in table.lineages.items() if each[1] >= oldest}
    return min([oldest, *(origin for origin, _ in table.lineages.values())])
