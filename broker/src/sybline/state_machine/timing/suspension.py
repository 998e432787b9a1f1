"""Suspends and resumes TTLs, queue expiry and retention, and counts what they would delete (ADR-0038).

The clock keeps running, so delays end on time. Overdue messages expire when expiry is resumed.
"""

from functools import partial
from itertools import compress
from typing import Final, NamedTuple

from sybline.state_machine.commands import ResumeExpiry, SuspendExpiry
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.permissions.access import authorise
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.queues.structures.key_table import END
from sybline.state_machine.replies import AnyReply, Done
from sybline.state_machine.state import State

QUEUE_EXPIRY: Final = "queue expiry"  # This cause counts all messages of a queue that can expire, however soon.


class ExpiringMessageCount(NamedTuple):
    """The messages of a queue that are about to be deleted or dead-lettered."""

    vhost: str  # It is empty for the default one.
    queue: str
    cause: str
    messages: int


def decide_suspend_expiry(state: State, _meta: Meta, _command: SuspendExpiry) -> Decision:
    """Handle SuspendExpiry, which suspends TTLs, queue expiry and retention in a restored cluster."""
    return partial(_set_suspended, state, is_suspended=True)


def decide_resume_expiry(state: State, _meta: Meta, command: ResumeExpiry) -> Decision:
    """Handle ResumeExpiry, which lets TTLs, queue expiry and retention delete messages again."""
    return authorise(state, command.caller, Action.MANAGE_CLUSTER, ()) or partial(
        _set_suspended, state, is_suspended=False
    )


def _set_suspended(state: State, *, is_suspended: bool) -> AnyReply:
    before, state.is_expiry_suspended = state.is_expiry_suspended, is_suspended
    return Done(changed=before != is_suspended)


class ExpiryReads:
    """Expiry queries, mixed into `StateMachine`."""

    _state: State

    @property
    def is_expiry_suspended(self) -> bool:
        return self._state.is_expiry_suspended

    def is_affected_by_suspension(self, number: int) -> bool:
        """Return whether expiry is suspended and the queue has a TTL, queue expiry or retention that would apply."""
        if not self._state.is_expiry_suspended:
            return False
        queue = self._state.numbers[number]
        return bool(queue.options.expires_ms) or (queue.expiry_due_ms(), queue.trim_due_ms()) != (None, None)

    def count_expiring(self, number: int, wall_ms: int) -> list[ExpiringMessageCount]:
        """Count the messages that would expire by `wall_ms` if expiry were not suspended.

        A message counts once, even if several of TTL, queue expiry and retention apply.
        """
        if (queue := self._state.numbers.get(number)) is None:
            return []
        now_ms, counts = self._state.calendar.wall_to_timer(wall_ms), {}
        if queue.history is not None:
            counts["retention"] = queue.history.count_beyond_retention(
                queue.history.retention_of(queue.options), now_ms
            )
        elif queue.marked is not None and queue.marked.expiries.first_due(now_ms) is not None:
            chunks = queue.marked.expiries.columns_between(0, END)
            counts["TTL"] = sum(sum(compress(sizes, map(now_ms.__ge__, times_ms))) for _, sizes, times_ms in chunks)
        if queue.options.expires_ms:
            counts[QUEUE_EXPIRY] = queue.total - sum(counts.values())
        vhost = self._state.vhosts[queue.vhost].name
        return [
            ExpiringMessageCount(vhost, queue.label, cause, messages) for cause, messages in counts.items() if messages
        ]
