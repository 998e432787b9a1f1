"""Tells the leases that end because their member has died from those that a worker has let expire (N-12)."""

from typing import Final

from sybline import limits
from sybline.state_machine import versions
from sybline.state_machine.accounts.outside import is_external
from sybline.state_machine.queues.leases import workers
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures.ranges import MessageRange
from sybline.state_machine.queues.structures.subscribers import PROCESS_BYTES
from sybline.state_machine.state import State

_SILENT_MS: Final = 10_000  # A member renews every four seconds, and may have died in the middle of a round.


def depends_on_member(state: State, queue: Queue, consumer: bytes) -> bool:
    """Return whether a member renews a consumer's leases, and their expiry could make dead letters."""
    session = state.sessions.get(consumer)
    is_push = session is not None and consumer in session.tokens and not is_external(consumer)
    return is_push and _spares_messages(state, queue)


def has_member_expired(state: State, queue: Queue, consumer: bytes) -> bool:
    """Return whether a consumer is lost only because its member's connections have expired (S-13)."""
    until_ms = state.subscribing.get(consumer[-PROCESS_BYTES:])
    return until_ms is not None and until_ms <= state.now_ms and _spares_messages(state, queue)


def was_not_renewed(state: State, queue: Queue, span: MessageRange) -> bool:
    """Return whether a lease has expired because its member is silent. A shorter one has reached its timeout."""
    renewed_ms = state.subscribing.get(span.holder[-PROCESS_BYTES:], 0) - limits.SUBSCRIPTION_MS
    is_silent = span.deadline_ms - max(renewed_ms, span.since_ms) >= _SILENT_MS
    return is_silent and depends_on_member(state, queue, span.holder)


def _spares_messages(state: State, queue: Queue) -> bool:
    return state.version >= versions.MEMBER_LOSSES and workers.isolates_suspects(state, queue)
