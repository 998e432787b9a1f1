"""Stores, finds, forgets and expires the results of jobs (ADR-0081)."""

from collections.abc import Callable
from enum import IntEnum
from functools import cache
from itertools import islice
from typing import Final, NamedTuple

from sybline import limits
from sybline.state_machine.cancelling import rows as cancellations
from sybline.state_machine.commands import ForgetResults, ResultWrite, StoreResults
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.permissions.access import authenticate, decide, decide_again
from sybline.state_machine.permissions.messages import UseJobs
from sybline.state_machine.queues.structures.key_table import END
from sybline.state_machine.replies import AnyReply, Moved, ResultsStored
from sybline.state_machine.results.table import HASH_BYTES, NO_COUNTER, PREFIX_BYTES, ResultRow, hash_owner
from sybline.state_machine.state import State
from sybline.state_machine.vhosts.names import account_of
from sybline.util.ranges import Range, join_ranges

_COUNT_MAX: Final = (1 << 31) - 1
_ROW_BYTES: Final = 100


class Rank(IntEnum):
    """The status of a job. The values are stored."""

    RUNNING = 1
    FAILED = 2
    SUCCEEDED = 3
    CANCELLED = 4  # No client stores this one.


class FoundResult(NamedTuple):
    """What the state knows of a result."""

    queue: str
    rank: Rank
    position: int  # Of its value in the log, or 0 if it has none.
    size_bytes: int
    expires_at_ms: int  # Unix time.
    cancelled_by: str = ""


def _kept_until_ms(state: State, row: ResultRow) -> int:
    counter = None if row.counter == NO_COUNTER else state.results.find_own(row.counter, row.owner)
    return row.expires_ms if counter is None else max(row.expires_ms, counter.expires_ms)


def _is_kept(state: State, row: ResultRow, now_ms: int) -> bool:
    return row.expires_ms > now_ms or state.is_expiry_suspended or _kept_until_ms(state, row) > now_ms


def _may_replace(earlier: ResultRow, origin: int, rank: int, *, keeps_first: bool = False) -> bool:
    if origin and earlier.number and origin != earlier.number:
        return origin > earlier.number
    return rank > earlier.rank or (rank == earlier.rank and not keeps_first)


def decide_store_results(state: State, meta: Meta, command: StoreResults) -> Decision:
    """Handle StoreResults."""
    sizes = [run.size_bytes for run in command.runs if run.count == 1 and run.size_bytes > 0]
    if not len(command.results) == len(sizes) == len(command.runs) or sum(sizes) != len(command.bodies):
        raise ValueError("each result must be one message")
    if not all(map(_is_valid, command.results)):
        raise ValueError("a result is malformed")
    for queue in dict.fromkeys(each.queue for each in command.results):
        if (rejected := decide_again(state, command.caller, UseJobs(queue))) is not None:
            return rejected

    def change() -> AnyReply:
        first, vhost = meta.index * limits.BATCH_MESSAGES_MAX + meta.first_number, command.caller.vhost
        writes = enumerate(zip(command.results, sizes, strict=True), first)
        return ResultsStored(tuple([_store(state, vhost, write, position, size) for position, (write, size) in writes]))

    return change


def _is_valid(write: ResultWrite) -> bool:
    has_hashes = len(write.hashed) == HASH_BYTES and len(write.counter) in (0, HASH_BYTES)
    has_numbers = 0 < write.ttl_ms <= limits.RESULT_TTL_MS_MAX and write.origin >= 0
    return has_hashes and has_numbers and Rank.RUNNING <= write.rank <= Rank.SUCCEEDED


def _find_kept(state: State, hashed: bytes, owner: bytes) -> ResultRow | None:
    """Return a queue's row, or remove it if it has expired."""
    row = state.results.find_own(hashed, owner)
    if row is None or _is_kept(state, row, state.timer_ms):
        return row
    state.results.remove(row)
    return None


def _store(state: State, vhost: int, write: ResultWrite, position: int, size: int) -> tuple[bool, int]:
    table, owner, expires_ms = state.results, hash_owner((vhost, write.queue)), state.timer_ms + write.ttl_ms
    earlier = _find_kept(state, write.hashed, owner)
    origin = min(write.origin, position)  # One from the future would keep every later job from storing.
    is_blocked = cancellations.blocks_result(state, vhost, write, is_failure=write.rank == Rank.FAILED)
    is_newest = earlier is None or _may_replace(earlier, origin, write.rank, keeps_first=write.keeps_first)
    if is_stored := is_newest and not is_blocked:
        link = write.counter[:PREFIX_BYTES] or NO_COUNTER
        row = ResultRow(2 * position, write.hashed, owner, expires_ms, origin, link, size, write.rank)
        table.append(row if origin or earlier is None else row._replace(number=earlier.number), (vhost, write.queue))
        if earlier is not None:
            table.remove(earlier)
        state.note_result_change(write.hashed)
    if not write.counter:
        return is_stored, 0
    counter = _find_kept(state, write.counter, owner)
    count = (0 if counter is None else counter.number) + (write.add if earlier is None and is_stored else 0)
    count = max(-_COUNT_MAX, min(count, _COUNT_MAX))
    if counter is None:
        row = ResultRow(2 * position + 1, write.counter, owner, expires_ms, count, NO_COUNTER, 0, 0)
        table.append(row, (vhost, write.queue))
    else:
        table.update(counter._replace(number=count, expires_ms=max(counter.expires_ms, expires_ms)))
    return is_stored, count


def decide_forget_results(state: State, _meta: Meta, command: ForgetResults) -> Decision:
    """Handle ForgetResults. The reply counts the rows."""
    if (rejected := authenticate(state, command.caller)) is not None:
        return rejected
    table, may_use = state.results, cache(lambda queue: decide(state, command.caller, UseJobs(queue)) is None)
    rows = {row for each in command.hashes for row in table.find(each) if may_use(table.owners[row.owner][1])}
    return lambda: Moved(_remove(state, sorted(rows)))


def _remove(state: State, rows: list[ResultRow]) -> int:
    for row in rows:
        state.results.remove(row)
    return len(rows)


def discard_lost(state: State, bodies: tuple[Range, ...]) -> int:
    """Remove a batch of the results whose values no member has."""
    rows = (row for each in join_ranges(bodies) for row in state.results.values_between(*each))
    return _remove(state, list(islice(rows, limits.RESULTS_PER_CALL_MAX)))


def next_due_ms(state: State) -> int | None:
    """Return the log time at which `expire` has work."""
    if state.is_expiry_suspended or (due_ms := state.results.next_due_ms()) is None:
        return None
    return state.now_ms if state.results.rescan else due_ms - state.calendar.timer_offset_ms


def expire(state: State) -> None:
    """Remove a batch of the results that have expired, or whose virtual host has gone."""
    if (due_ms := next_due_ms(state)) is not None and due_ms <= state.now_ms:
        live = {number for number, each in state.vhosts.items() if not each.is_deleted}
        exists = cache(lambda owner: state.results.owners[owner][0] in live)
        state.results.sweep(state.timer_ms, lambda row: _kept_until_ms(state, row) if exists(row.owner) else 0)


class ResultReads:
    """Queries about results, mixed into `StateMachine`."""

    _state: State

    def find_result(self, hashed: bytes, may_read: Callable[[str], bool], now_ms: int) -> FoundResult | None:
        """Return the result of a key at a log time. Those of several readable queues compete as stores do."""
        state, best = self._state, None
        table, timer_ms = state.results, now_ms + state.calendar.timer_offset_ms
        for row in table.find(hashed):
            is_visible = _is_kept(state, row, timer_ms) and may_read(table.owners[row.owner][1])
            if is_visible and (best is None or _may_replace(best, row.number, row.rank)):
                best = row
        queue = "" if best is None else table.owners[best.owner][1]
        ended_at = END if best is None or best.rank == Rank.RUNNING else best.position
        if cancel := cancellations.find_for_result(state, hashed, may_read, queue, ended_at):
            until_ms = state.calendar.wall_ms_at(max(now_ms, cancel.at_ms + cancellations.ROW_KEPT_MS))
            return FoundResult(cancel.queue, Rank.CANCELLED, 0, 0, until_ms, account_of(cancel.user))
        if best is None:
            return None
        expires_at_ms = state.calendar.timer_to_wall(_kept_until_ms(state, best))
        return FoundResult(queue, Rank(best.rank), best.position, best.size_bytes, expires_at_ms)

    def count_results(self) -> tuple[int, int]:
        """Return the number of results and counters, and the bytes of their values."""
        return len(self._state.results), self._state.results.bytes_in.total()

    def find_full_result_quota(self, number: int) -> str:
        """Return the limit of a virtual host that its results have reached, or "" (V-8)."""
        table, vhost, spare_bytes = self._state.results, self._state.vhosts[number], self._state.spare_bytes
        share, used_bytes, most = vhost.max_share, table.rows_in[number] * _ROW_BYTES, vhost.settings.max_bytes
        if share and spare_bytes and used_bytes >= spare_bytes * share // 100:
            return "max_share"
        return "max_bytes" if most is not None and table.bytes_in[number] >= most else ""

    def take_result_changes(self) -> list[bytes] | None:
        """Return the hashes that were stored since the last call, or None if those are not known."""
        changed, self._state.changed_results = self._state.changed_results, []
        return changed
