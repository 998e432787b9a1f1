"""Read-only queries of cancelled jobs."""

from collections import deque
from collections.abc import Iterator
from itertools import accumulate, islice
from typing import Final

from sybline import limits
from sybline.state_machine.cancelling import orphans, rules
from sybline.state_machine.cancelling.tables import Cancellation, CancelledArrival, CancelledLeases
from sybline.state_machine.metadata.sizes import average_size
from sybline.state_machine.metadata.unique_rules import UniqueRule
from sybline.state_machine.queues import waiting_jobs
from sybline.state_machine.state import State
from sybline.state_machine.vhosts.names import QueueKey

_CLAIMED_BYTES: Final = 1 * limits.MIB  # Besides the last body.


class CancellationReads:
    """Mixed into `StateMachine`. Unless noted, a queue must exist."""

    _state: State

    def cancel_events(self) -> tuple[deque[CancelledLeases], deque[CancelledArrival]]:
        """Return those that the member has not taken from here yet."""
        return self._state.cancelled_leases, self._state.cancelled_arrivals

    def list_cancelled_runs(self, vhost: int, digest: bytes) -> list[Cancellation]:
        """Return the rows of a job that was cancelled without being stopped."""
        table = self._state.cancellations.get(vhost)
        return [] if table is None else [each for each in table.find(digest) if each.holder]

    def list_grown_queues(self, vhost: int, ends: dict[int, int]) -> list[QueueKey]:
        """Return the queues that may have messages from the sort key on that `ends` has for their number."""
        queues = self._state.vhosts[vhost].queues.values() if vhost in self._state.vhosts else ()
        return [q.key for q in queues if q.last_key >= ends.get(q.number, 0) and q.history is None and q.total]

    def home_of(self, queue: QueueKey, key: int) -> QueueKey:
        """Return the queue whose workers run the message with this sort key."""
        return rules.find_home(self._state, self._state.queues[queue], key).key

    def list_waiting_with_key(self, queue: QueueKey, digest: bytes) -> Iterator[int]:
        """Yield the ids of the newest waiting messages with a unique key, or none if the queue is unknown."""
        if (found := self._state.queues.get(queue)) is not None:
            waiting = waiting_jobs.find_waiting(found, UniqueRule(digest, is_listed=True))
            yield from (found.moves.message_id_of(each.key) for each in waiting)

    def find_cancelled_orphans(self, queue: QueueKey, now_ms: int, most: int) -> list[orphans.CancelledOrphan]:
        """Return orphans that can be claimed together, or none if the queue is unknown."""
        found = self._state.queues.get(queue)
        listed = [] if found is None else list(islice(orphans.list_claimable(self._state, found, now_ms), most))
        sizes = accumulate(average_size(each.size_bytes) for each in listed)
        return listed[: 1 + sum([each <= _CLAIMED_BYTES for each in sizes])]

    def has_cancelled_orphan(self, queue: QueueKey, position: int) -> bool:
        """Return whether a queue, which may be unknown, has this orphan."""
        found = self._state.queues.get(queue)
        table = None if found is None else orphans.orphans_of(self._state, found)
        return table is not None and table.at(position) is not None
