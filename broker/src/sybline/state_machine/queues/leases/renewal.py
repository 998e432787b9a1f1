"""Renews the leases of one consumer, or of all consumers of a broker process (L-5, T-5)."""

from collections.abc import Iterable, Iterator

from sybline import limits
from sybline.state_machine import versions
from sybline.state_machine.accounts.sessions import Session
from sybline.state_machine.commands import Renew, RenewAll
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.permissions.access import authenticate
from sybline.state_machine.queues.leases import member_losses, subscriptions
from sybline.state_machine.queues.leases.lease_expiry import reschedule_lease_expiry
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures.holding import ConsumerLeases
from sybline.state_machine.queues.structures.ranges import MessageRange
from sybline.state_machine.replies import AnyReply, Done
from sybline.state_machine.state import State


def decide_renew(state: State, meta: Meta, command: Renew) -> Decision:
    """Handle the renewal of all of a consumer's leases in a queue. A lease that has ended is not revived."""
    rejected = authenticate(state, command.caller)
    if rejected is not None:
        return rejected
    queue = state.find_queue(command.caller, command.queue)
    holding = None if queue is None else queue.holdings.get(command.caller.consumer)
    if queue is None or holding is None or not holding.deadlines:
        return Done(changed=False)

    def change() -> AnyReply:
        _renew(state, queue, holding.sorted_keys(), command.lease_ms)
        return Done()

    return change


def decide_renew_all(state: State, meta: Meta, command: RenewAll) -> Decision:
    """Handle the renewal of the leases of many consumers. Those whose session has ended or expired are skipped."""
    held = lease_records_of_process(state, command.process, (command.first, command.last))
    renewed = [(session, queue, holding) for session, queue, holding in held if session.live_until_ms > state.now_ms]
    if not renewed:
        return Done(changed=False)

    def change() -> AnyReply:
        timeouts_ms = dict(command.timeouts_ms)
        for session, queue, holding in renewed:
            if command.end_key:
                keys = holding.keys_between(command.first_key, command.end_key, queue.leased)
            else:
                keys = holding.sorted_keys()
            timeout_ms = timeouts_ms.get(session.consumer, None if has_endless_leases(state, session) else 0)
            _renew(state, queue, keys, command.lease_ms, timeout_ms)
            if member_losses.depends_on_member(state, queue, session.consumer):
                subscriptions.renew_process_lease(state, command.process)  # It may have no connection that does so.
            # Otherwise ticks would check each at its own time.
            reschedule_lease_expiry(state, queue, session.consumer, holding)
        return Done()

    return change


def has_endless_leases(state: State, session: Session) -> bool:
    """Return whether a session's leases have no default limit, because its member enforces the timeout (L-5)."""
    return bool(session.parent) and state.version >= versions.ENDLESS_CONNECTION_LEASES


def lease_records_of_process(
    state: State, process: bytes, between: tuple[bytes, bytes] | None = None
) -> Iterator[tuple[Session, Queue, ConsumerLeases]]:
    """Yield the leases of one broker process's consumers, unordered. `between` limits the consumer ids."""
    consumers: Iterable[bytes] = state.holders
    if between is not None:  # Comparing SESSIONS_MAX ids takes a few milliseconds.
        first, last = between
        consumers = [consumer for consumer in consumers if first <= consumer <= last]
    for consumer in consumers:
        if consumer.endswith(process) and (session := state.sessions.get(consumer)) is not None:
            for queue in state.holders[consumer].values():
                holding = queue.holdings[consumer]
                if holding.deadlines:
                    yield session, queue, holding


def _renew(state: State, queue: Queue, keys: list[int], lease_ms: int, timeout_ms: int | None = 0) -> None:
    """Renew leases up to the age `timeout_ms`. With 0 the default applies, and with None there is no limit."""
    done = 0
    while done < len(keys):
        span = queue.leased.at(keys[done])
        assert span is not None
        now_ms = state.now_ms
        until_ms = now_ms + lease_ms if timeout_ms is None else renewed_deadline_ms(span, lease_ms, now_ms, timeout_ms)
        done += queue.renew_alike(span, len(keys) - done, max(span.deadline_ms, until_ms))


def renewed_deadline_ms(span: MessageRange, lease_ms: int, now_ms: int, timeout_ms: int = 0) -> int:
    """Return the deadline of a lease after a renewal, which cannot extend it beyond its maximum duration (L-5)."""
    return max(span.deadline_ms, min(now_ms + lease_ms, span.since_ms + (timeout_ms or limits.LEASE_RENEWAL_MS_MAX)))
