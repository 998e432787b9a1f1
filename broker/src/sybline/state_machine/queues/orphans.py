"""Lets one worker store the failure of a job whose own worker died, or could not store it (N-13, ADR-0070).

The job becomes a dead letter as usual. Its queue only remembers where that is.
"""

from math import ceil
from typing import Final

from msgspec.structs import replace

from sybline.state_machine import versions
from sybline.state_machine.commands import ClaimOrphan
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.queues.leases.consumed_queue import find_consumed_queue
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures.orphan import Orphan
from sybline.state_machine.replies import AnyReply, Moved, Rejected
from sybline.state_machine.state import State
from sybline.state_machine.table_shares import ORPHANS

ORPHANS_MAX: Final = 1_000  # For each queue. Workers without our package claim none.
UNSTORED_MAX: Final = 10_000  # A failing result backend makes an orphan of every job that ends.
ORPHAN_KEPT_MS: Final = 86_400_000  # As long as Celery keeps a result.
CLAIM_MS: Final = 30_000
CLAIMS_MAX: Final = 5  # An error callback may kill its worker too.
_RELEASED_MS_MAX: Final = 15_000  # A released orphan waits for a quarter of its age, up to this.
_SWEEP_MS: Final = 10_000
_ROWS_PER_SWEEP: Final = 10_000  # The queue that passes this number is the last.


def note_orphan(state: State, queue: Queue, key: int, *, is_unstored: bool = False) -> None:
    """Remember a job that is about to become a dead letter. At the limit, it replaces the oldest."""
    if state.version >= versions.ORPHANS and queue.has_job_defaults:
        position = queue.moves.body_position(key)
        most = UNSTORED_MAX if is_unstored else ORPHANS_MAX
        if position not in queue.orphans and len(queue.orphans) >= most:
            del queue.orphans[next(iter(queue.orphans))]
        _put(state, queue, position, Orphan(position, state.now_ms + ORPHAN_KEPT_MS, 0, 0, 0, 0))


def note_arrival(state: State, source: str, position: int, target: Queue, key: int) -> None:
    """Note where a dead letter has gone, if it is the first copy of an orphan."""
    if (queue := state.vhosts[target.vhost].queues.get(source)) is None:
        return
    if (orphan := queue.orphans.get(position)) is not None and not orphan.key:
        queue.mark_dirty()
        queue.orphans[position] = replace(orphan, target=target.number, key=key)


def is_claimable(state: State, orphan: Orphan, now_ms: int) -> bool:
    """Return whether an orphan is still a dead letter, and no worker is busy with it."""
    return bool(orphan.key) and orphan.claimed_until_ms <= now_ms and _is_open(state, orphan, now_ms)


def _is_open(state: State, orphan: Orphan, now_ms: int) -> bool:
    if orphan.expires_ms <= now_ms or orphan.claims >= CLAIMS_MAX:
        return False
    target = state.numbers.get(orphan.target)
    return not orphan.key or (target is not None and target.moves.is_moved(orphan.key))


def _put(state: State, queue: Queue, position: int, orphan: Orphan | None) -> None:
    """Replace or remove a record, and drop the oldest ones that have ended."""
    queue.mark_dirty()
    orphans = queue.orphans
    orphans.pop(position, None)
    if orphan is not None:
        orphans[position] = orphan
    while orphans:
        oldest = next(iter(orphans.values()))
        if _is_open(state, oldest, state.now_ms):
            return
        del orphans[oldest.position]


def sweep_due_ms(state: State) -> int | None:
    """Return when a tick must look for orphans that have ended, which it does while they exceed their share (Z-9)."""
    is_crowded = state.queue_rows.total(ORPHANS) > state.rows_max(ORPHANS)
    return state.orphans_swept_ms + _SWEEP_MS if is_crowded else None


def sweep(state: State) -> None:
    """Drop the orphans that have ended, as after a purge of their dead letters. The queues take turns.

    The others stay even beyond the share, because a caller waits for the failure of each, and none can be rejected.
    """
    if (due_ms := sweep_due_ms(state)) is None or due_ms > state.now_ms:
        return
    turns = ceil(state.queue_rows.total(ORPHANS) / _ROWS_PER_SWEEP)
    state.orphans_swept_ms, turn, passed = state.now_ms, state.now_ms // _SWEEP_MS % turns, 0
    for queue in state.queue_rows.list_queues(ORPHANS):
        is_its_turn, passed = passed // _ROWS_PER_SWEEP == turn, passed + len(queue.orphans)
        if is_its_turn:
            kept = {at: each for at, each in queue.orphans.items() if _is_needed(state, queue, each)}
            if len(kept) < len(queue.orphans):
                queue.mark_dirty()
                queue.orphans = kept  # A dict never shrinks.


def _is_needed(state: State, queue: Queue, orphan: Orphan) -> bool:
    """A dead letter that has not arrived never will once its job has left. `_is_open` must keep its released rule."""
    at = orphan.position
    return _is_open(state, orphan, state.now_ms) and (
        bool(orphan.key) or queue.holds_position(at) or at in queue.moves.duplicate_body_positions_between(at, at + 1)
    )


def decide_claim_orphan(state: State, meta: Meta, command: ClaimOrphan) -> Decision:
    """Handle ClaimOrphan. The reply is 1 if the caller has got the claim, or has ended it."""
    if isinstance(queue := find_consumed_queue(state, command.caller, command.queue), Rejected):
        return queue
    orphan = queue.orphans.get(command.position)
    if orphan is None or not (orphan.claims if command.is_done else is_claimable(state, orphan, state.now_ms)):
        return Moved(0)

    def change() -> AnyReply:
        claimed = replace(orphan, claims=orphan.claims + 1, claimed_until_ms=state.now_ms + CLAIM_MS)
        if command.is_released:  # An outage of the result backend must not use up the claims.
            wait_ms = min(_RELEASED_MS_MAX, (state.now_ms + ORPHAN_KEPT_MS - orphan.expires_ms) // 4)
            claimed = replace(orphan, claims=max(0, orphan.claims - 1), claimed_until_ms=state.now_ms + wait_ms)
        _put(state, queue, orphan.position, None if command.is_done and not command.is_released else claimed)
        return Moved(1)

    return change
