"""Read-only queries of a queue's settings and messages, for administration."""

from collections.abc import Iterable, Iterator
from itertools import islice

from msgspec import Struct

from sybline.state_machine.commands import Owner, Redrive
from sybline.state_machine.declared.queue_definition import QueueDefinition
from sybline.state_machine.permissions import access
from sybline.state_machine.queues import options, orphans, peeking
from sybline.state_machine.queues.dead_lettering import redrive
from sybline.state_machine.queues.peeking import PeekedMessage
from sybline.state_machine.queues.structures.group_limits import GroupException
from sybline.state_machine.queues.structures.groups import hash_group_name
from sybline.state_machine.reads.results import AccessList
from sybline.state_machine.replies import Moved, Rejected
from sybline.state_machine.state import State
from sybline.state_machine.vhosts.names import QueueKey


class Unacked(Struct, frozen=True):
    """The messages that one consumer leases in a queue."""

    consumer: bytes
    user: str  # It is empty if the session was removed.
    messages: int
    since_ms: int  # when the oldest lease was granted; renewals do not count


class InspectionReads:
    """These queries are mixed into `StateMachine`; see `state.py`."""

    _state: State

    def queue_definition(self, queue: QueueKey) -> QueueDefinition:
        """Return the definition of an existing queue."""
        return self._state.queues[queue].declared.definition

    def job_attempts(self, queue: QueueKey) -> int:
        """Return the attempt limit of a queue with job defaults, or 0 if it lacks either."""
        found = self._state.queues.get(queue)
        return max(0, found.config.retry_limit) if found is not None and found.has_job_defaults else 0

    def has_orphan(self, queue: QueueKey, position: int) -> bool:
        """Return whether a queue remembers an orphan (N-13)."""
        return (found := self._state.queues.get(queue)) is not None and position in found.orphans

    def find_orphan(self, queue: QueueKey, now_ms: int) -> tuple[int, QueueKey, PeekedMessage] | None:
        """Return the position of an orphan that can be claimed, and the queue and the message of its dead letter."""
        found = self._state.queues.get(queue)
        for orphan in () if found is None else found.orphans.values():
            if orphans.is_claimable(self._state, orphan, now_ms):
                target = self._state.numbers[orphan.target].key
                return orphan.position, target, next(self.peek(target, orphan.key - 1))
        return None

    def option_sources(self, queue: QueueKey) -> dict[str, str]:
        """Map each option that is not the queue's own to its source, such as "policy"."""
        return options.policy_sources_by_option(self._state.queues[queue])

    def access_list(self, queue: QueueKey) -> AccessList | None:
        """Return a queue's access list, or None if the queue is unknown."""
        found = self._state.queues.get(queue)
        if found is None:
            return None
        return AccessList(access.access_list_entries(found.producers), access.access_list_entries(found.consumers))

    def queue_owner(self, queue: QueueKey) -> Owner | None:
        """Return the controller that manages a queue. A dead-letter queue has the controller of its source queue."""
        found = self._state.queues.get(queue)
        return None if found is None else self._state.ownership.queues.get((found.source or found).key)

    def group_exception_names(self, queue: QueueKey) -> list[str]:
        """Return the sorted names of a queue's groups that are paused or have limits of their own."""
        found = self._state.queues.get(queue)
        own = None if found is None else found.group_limits
        return [] if own is None else sorted(each.name for each in own.exceptions.values())

    def group_exceptions(self, queue: QueueKey, names: Iterable[str]) -> list[tuple[GroupException, int]] | None:
        """Return the exception, which may be empty, and the message count of each group. None: the queue is unknown."""
        if (found := self._state.queues.get(queue)) is None:
            return None
        results = []
        for name in names:
            number = hash_group_name(name)
            exception = None if found.group_limits is None else found.group_limits.exceptions.get(number)
            group = None if found.marked is None else found.marked.groups.get(number)
            results.append((exception or GroupException(name), 0 if group is None else group.slots + group.blocked))
        return results

    def peek(self, queue: QueueKey, after: int, holder: bytes = b"") -> Iterator[PeekedMessage]:
        """Yield an existing queue's messages with a sort key above `after`. Finish iterating before the next await.

        With `holder`, only the messages that this consumer leases are yielded.
        """
        return peeking.peek(self._state.queues[queue], self._state.calendar, after, holder)

    def peek_one(self, queue: QueueKey, position: int, holder: bytes = b"") -> Iterator[PeekedMessage]:
        """Like `peek`, but yield only the message with this position, if the queue has it."""
        after = self._state.queues[queue].moves.key_of(position) - 1
        return (each for each in islice(self.peek(queue, after, holder), 1) if each.position == position)

    def unacked(self, queue: QueueKey) -> Iterator[Unacked]:
        """Yield each consumer's unacked messages in a queue; nothing for an unknown queue."""
        found = self._state.queues.get(queue)
        if found is None:
            return
        for consumer, earliest_ms in found.leased.earliest_since_ms().items():
            session = self._state.sessions.get(consumer)
            yield Unacked(consumer, session.user if session else "", found.holdings[consumer].messages, earliest_ms)

    def redrive_requires_message_ids(self, queue: QueueKey) -> bool:
        """Return whether a redrive must list message ids, because this ordinary queue holds dead letters (D-7)."""
        found = self._state.queues.get(queue)
        return found is not None and redrive.has_exchange_routed_dead_letters(self._state, found)

    def count_already_moved(self, command: Redrive) -> Moved | Rejected:
        """Return how many messages earlier commands with the same idempotency key have moved (D-7)."""
        return redrive.count_already_moved(self._state, command)
