"""Creates a session's row in the session table lazily, with its first lease.

An external session (one kept outside the log, as in Redis) gets a row in the replicated session table with its first
lease, because leases are tracked per session row. The row is kept for as long as the leases may last; removing it does
not end the session.

The session of a streaming consumer is also created with its first lease, so an idle consumer causes no log writes
(T-7).
"""

from sybline import limits
from sybline.state_machine import versions
from sybline.state_machine.accounts import lineage
from sybline.state_machine.accounts.login import EndReason, check_session_limits, choose_sessions_to_evict, end_sessions
from sybline.state_machine.accounts.outside import is_external
from sybline.state_machine.commands import Caller, LeaseMessages, Renew, ResumeConsumer
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.permissions.access import decide
from sybline.state_machine.permissions.messages import Consume
from sybline.state_machine.queues.leases import acks, late_acks, leasing, renewal, workers
from sybline.state_machine.replies import AnyReply, Leased, Reason, Rejected, Reply
from sybline.state_machine.state import State
from sybline.state_machine.vhosts.names import account_of


def decide_lease(state: State, meta: Meta, command: LeaseMessages) -> Decision:
    """Handle GetMessages. The first lease of a streaming consumer or an external session creates a session row."""
    caller = command.caller
    if command.login and state.sessions.get(caller.consumer) is None:
        login = Caller(caller.principal, command.login)
        return _with_new_session(state, caller, login, leasing.decide_lease(state, command, login))
    return _with_external_session_tracked(state, command, leasing.decide_lease(state, command, caller))


def decide_resume(state: State, meta: Meta, command: ResumeConsumer) -> Decision:
    """Handle ResumeConsumer: move a reconnected consumer's leases to a new session, and end its earlier sessions."""
    caller, login = command.caller, Caller(command.caller.principal, command.login)
    if (rejected := decide(state, login, Consume(command.queue))) is not None:
        return rejected
    if (queue := state.find_queue(caller, command.queue)) is None:
        return Rejected(Reason.QUEUE_NOT_FOUND, command.queue)
    if state.sessions.get(caller.consumer) is not None:  # The client has repeated the number of an attempt.
        return Rejected(Reason.UNAUTHENTICATED)
    named = acks.find_leased(queue, command.ranges)
    # An attempt whose response was lost has moved the leases to a session that the client does not know.
    earlier = {
        holder: session
        for holder in sorted({command.former, *(span.holder for span in named)})
        if lineage.is_older_id_of_same_consumer(holder, caller.consumer)
        and (session := state.sessions.get(holder)) is not None
        and session.live_until_ms > state.now_ms
        and account_of(session.user) == caller.account
    }
    kept = [span for span in named if span.holder in earlier]

    def change() -> AnyReply:
        reply = leasing.transfer_leases(state, queue, kept, command) if kept else Leased(())
        end_sessions(state, earlier.values())
        return reply

    needs_session = kept or late_acks.find_dead_letters(state, queue, caller.consumer, command.ranges)
    return _with_new_session(state, caller, login, change) if needs_session else change


def _with_new_session(state: State, caller: Caller, login: Caller, decided: Decision) -> Decision:
    """Wrap the state change `decided` so that it first opens a session for the consumer.

    `login` is the login session of the client that runs the consumer.
    """
    sessions = state.sessions
    if isinstance(decided, Reply):
        return decided
    evicted = choose_sessions_to_evict(state, caller.user)
    if isinstance(evicted, Rejected):
        return evicted
    evicted = [
        each for each in evicted if each.login is None or each.consumer != login.consumer
    ]  # It needs its parent.
    if not evicted and (rejected := check_session_limits(state, caller.user)) is not None:
        return rejected

    def change() -> AnyReply:
        end_sessions(state, evicted, EndReason.EVICTED)
        state.sessions.mark_used(login.consumer, state.now_ms)
        parent = sessions.get(login.consumer)
        if parent is not None and parent.login is not None:  # It ends with that session, which may be renewed (J-3).
            session = sessions.open(caller.user, caller.consumer, parent=login.consumer)
            until_ms = state.now_ms + (limits.TTL_MS_MAX if parent.connection else limits.STREAM_SESSION_MS)
        elif parent is not None and parent.connection is not None:  # It lasts as long as its connection (S-13).
            session, until_ms = sessions.open(caller.user, caller.consumer, parent=login.consumer), parent.live_until_ms
        else:
            session, until_ms = sessions.open(caller.user, caller.consumer), state.now_ms + limits.STREAM_SESSION_MS
        worker = workers.identify_by_login(state, login.consumer)
        if worker != session.worker and state.version >= versions.SUSPECTS:
            sessions.update_link(session, worker=worker)
        # The consumer id acts as a token. It cannot collide with a token hash, which is longer.
        sessions.add_token(session, caller.consumer, until_ms, state.now_ms)
        return decided()

    return change


def decide_renew(state: State, meta: Meta, command: Renew) -> Decision:
    """Handle a lease renewal. For an external session, also postpone the expiry of its row in the session table."""
    return _with_external_session_tracked(state, command, renewal.decide_renew(state, meta, command))


def _with_external_session_tracked(state: State, command: LeaseMessages | Renew, decided: Decision) -> Decision:
    caller, sessions = command.caller, state.sessions
    if isinstance(decided, Reply) or not is_external(caller.consumer):
        return decided
    session = sessions.get(caller.consumer)
    rejected = check_session_limits(state, caller.user) if session is None else None
    if rejected is not None:
        return rejected

    def change() -> AnyReply:
        place = sessions.open(caller.user, caller.consumer) if session is None else session
        until_ms = state.now_ms + command.lease_ms
        # The consumer id acts as a token. It cannot collide with a token hash, which is longer.
        if caller.consumer in place.tokens:
            sessions.extend_token(place, caller.consumer, until_ms)
        else:
            sessions.add_token(place, caller.consumer, until_ms, state.now_ms)
        return decided()

    return change
