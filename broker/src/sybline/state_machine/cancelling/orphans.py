"""Keeps the bodies of cancelled jobs until a worker has stored their results and failed their chords (N-13)."""

from collections.abc import Iterable, Iterator
from itertools import product
from operator import itemgetter
from typing import Final, NamedTuple

from sybline.state_machine.cancelling.rows import due_after
from sybline.state_machine.commands import ClaimCancelled
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.metadata.sizes import OWN_SIZES, average_size
from sybline.state_machine.queues.leases.consumed_queue import find_consumed_queue
from sybline.state_machine.queues.orphans import CLAIM_MS, CLAIMS_MAX
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures.key_table import DueTimeTable
from sybline.state_machine.replies import AnyReply, Moved, Rejected
from sybline.state_machine.state import State
from sybline.state_machine.vhosts.vhost import Vhost
from sybline.util.ranges import Range

CANCELLED_KEPT_MS: Final = 7 * 86_400_000  # Workers without our package claim none.
_RELEASED_MS: Final = 5_000


class CancelledOrphan(NamedTuple):
    """One that can be claimed."""

    position: int
    size_bytes: int  # See `sizes.py`.
    by: str


def add_orphans(state: State, vhost: Vhost, queue: str, bodies: Iterable[tuple[int, int]], by: str) -> None:
    """Keep bodies, given by position and size. Neighbours share a row, so a backlog takes less memory than before."""
    table, most = state.cancellations[vhost.number], vhost.settings.max_bytes
    if most is not None and table.orphan_bytes >= most:  # No worker claims them, and they must not fill the disk.
        return
    orphans, runs = table.ensure_orphans(queue), list[list[int]]()
    for position, size_bytes in sorted(dict(bodies).items()):
        if orphans.at(position) is not None:  # Another queue had a copy.
            continue
        if not runs or runs[-1][0] + runs[-1][1] != position:
            runs.append([position, 0, 0])
        runs[-1][1] += 1
        runs[-1][2] += size_bytes
    due_ms, canceller = due_after(state, CANCELLED_KEPT_MS), table.cancellers.setdefault(by, len(table.cancellers))
    for position, count, total in runs:
        orphans.put(position, count, due_ms, total // count | OWN_SIZES, 0, 0, canceller)
        table.orphan_bytes += total // count * count


def orphans_of(state: State, queue: Queue) -> DueTimeTable | None:
    """Return the cancelled orphans of a queue, if it has any."""
    table = state.cancellations.get(queue.vhost)
    return None if table is None else table.orphans.get(queue.name)


def list_bodies(state: State, start: int, end: int) -> Iterator[Iterator[tuple[int, int, int]]]:
    """Yield for each queue the position, the count and the size of its orphans' bodies in [start, end), in order."""
    for table in state.cancellations.values():
        yield from (map(itemgetter(0, 1, 3), each.between(start, end)) for each in table.orphans.values())


def discard_lost(state: State, bodies: Iterable[Range]) -> int:
    """Forget the orphans whose bodies no member has, and return how many there were."""
    lost = 0
    for table in state.cancellations.values():
        for orphans, each in product(table.orphans.values(), bodies):
            lost += table.subtract_orphans(orphans.between(*each))
            orphans.remove(*each)
    return lost


def list_claimable(state: State, queue: Queue, now_ms: int) -> Iterator[CancelledOrphan]:
    """Yield those that can be claimed together. One whose claim has expired may kill workers, and goes alone."""
    if (orphans := orphans_of(state, queue)) is None:
        return
    names, is_first = list(state.cancellations[queue.vhost].cancellers), True
    for first, count, _, size_bytes, claimed_until_ms, claims, canceller in orphans:
        if claimed_until_ms <= now_ms and (is_first or not claims):
            yield from (CancelledOrphan(each, size_bytes, names[canceller]) for each in range(first, first + count))
            if claims:
                return
            is_first = False


def decide_claim_cancelled(state: State, meta: Meta, command: ClaimCancelled) -> Decision:
    """Handle ClaimCancelled. The reply counts the orphans that it has changed."""
    if isinstance(queue := find_consumed_queue(state, command.caller, command.queue), Rejected):
        return queue
    if (orphans := orphans_of(state, queue)) is None:
        return Moved(0)
    rows = [row for row in map(orphans.at, dict.fromkeys(command.positions)) if row is not None]
    if command.step != "claim":
        rows = [row for row in rows if row[5]]
    elif sum([row[4] <= state.now_ms for row in rows]) < len(command.positions):
        return Moved(0)

    def change() -> AnyReply:
        # An outage of the result backend must not use up the claims.
        wait_ms, added = (CLAIM_MS, 1) if command.step == "claim" else (_RELEASED_MS, -1)
        for position, _, due_ms, size_bytes, _, claims, canceller in rows:
            orphans.remove(position, position + 1)
            if command.step != "done" and claims + added <= CLAIMS_MAX:
                orphans.put(position, 1, due_ms, size_bytes, state.now_ms + wait_ms, claims + added, canceller)
            else:
                state.cancellations[queue.vhost].orphan_bytes -= average_size(size_bytes)
        return Moved(len(rows))

    return change
