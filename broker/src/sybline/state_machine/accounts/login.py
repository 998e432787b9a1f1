"""The session lifecycle: login, resume, logout and expiry (S-1, S-4 to S-9)."""

from collections.abc import Iterable
from enum import StrEnum
from heapq import nsmallest
from itertools import chain
from typing import Final

from sybline import limits
from sybline.state_machine import versions
from sybline.state_machine.accounts.outside import is_external
from sybline.state_machine.accounts.sessions import Session
from sybline.state_machine.accounts.users import User
from sybline.state_machine.commands import (
    CloseSession,
    EndSessions,
    OpenSession,
    RenewSession,
)
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.permissions.access import authenticate, authorise, decide
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.privileges import Connect
from sybline.state_machine.queues import deletion
from sybline.state_machine.queues.leases import lease_expiry, subscriptions
from sybline.state_machine.queues.structures.subscribers import PROCESS_BYTES
from sybline.state_machine.replies import AnyReply, Done, Moved, Reason, Rejected, SessionOpened
from sybline.state_machine.state import State
from sybline.state_machine.table_shares import ENDED_SESSIONS, SESSIONS
from sybline.state_machine.vhosts import shares
from sybline.state_machine.vhosts.names import DEFAULT_VHOST, TOKEN_ACCOUNT_PREFIX

_SESSIONS_BEFORE_V3: Final = 10_000  # SESSIONS_PER_USER_MAX in state versions 1 and 2.
VHOST_CONNECTIONS: Final = "connections of the virtual host"  # The name of a limit.
_ENDED_AT_ONCE_MAX: Final = 1_000
_EVICTED_SHARE: Final = 100  # One session in this many is evicted at once, so that few logins pay for the scan.


class EndReason(StrEnum):
    """Why a session was ended, in the words that the client of a connection gets."""

    ADMINISTRATOR = "the session was ended by an administrator"
    PASSWORD = "the session was ended by a password change"  # noqa: S105 - no password
    USER_DELETED = "the session was ended because its user was deleted"
    USER_DISABLED = "the session was ended because its user was disabled"
    IDENTITY = "the session was ended because the identities of its user have changed"
    RESTORE = "the session was ended by a restore from a backup"
    EVICTED = "the session was ended to make room for a new one"
    NOT_RENEWED = "the session was ended because this member could not renew it"


def decide_open_session(state: State, meta: Meta, command: OpenSession) -> Decision:
    """Handle a login, which opens a session or adds a token to the session that it resumes (S-1, S-6 to S-8)."""
    user = state.accounts.user(command.username)
    if user is None or user.epoch != command.credential_epoch:
        return Rejected(Reason.INVALID_LOGIN)
    _check_ids_unused(state, command)
    if (
        command.connection is not None
        and (rejected := check_may_connect_to_vhost(state, user, command.vhost)) is not None
    ):
        return rejected
    resumed = _find_resumable_session(state, command)
    evicted = choose_sessions_to_evict(state, command.username) if resumed is None else []
    if isinstance(evicted, Rejected):
        return evicted

    def change() -> AnyReply:
        sessions, now_ms = state.sessions, state.now_ms
        end_sessions(state, evicted, EndReason.EVICTED)
        expires_ms = now_ms + command.token_ms
        if resumed is None:
            session = sessions.open(command.username, command.consumer, command.connection, vhost=command.vhost)
            if command.connection is not None:
                subscriptions.renew_process_lease(state, command.consumer[-PROCESS_BYTES:])
        else:
            session = resumed
            grace_ms = now_ms + limits.OLD_TOKEN_GRACE_MS
            sessions.extend_token(session, command.resume_token_hash, grace_ms)
        sessions.add_token(session, command.token_hash, expires_ms, now_ms)
        if state.version >= versions.SESSION_EVICTION:
            sessions.mark_used(session.consumer, now_ms)
        return SessionOpened(session.consumer, expires_ms, resumed is not None)

    return change


def check_may_connect_to_vhost(state: State, user: User, vhost: int) -> Rejected | None:
    """Return a rejection if the user may not connect to the virtual host, or its limit is reached (V-3, V-4)."""
    if rejected := decide(state, (user, state.vhosts[DEFAULT_VHOST]), Connect(vhost)):
        return rejected
    most = state.vhosts[vhost].settings.max_connections
    if most is not None and state.sessions.connection_counts[vhost] >= most:
        return Rejected(Reason.LIMIT, VHOST_CONNECTIONS, (most,))
    return None


def _check_ids_unused(state: State, command: OpenSession) -> None:
    """Raise ValueError unless the consumer id and the token are new and not empty."""
    if not command.consumer or state.sessions.get(command.consumer) is not None:
        raise ValueError("a new session needs a non-empty, unused session id")
    if not command.token_hash or state.sessions.of_token(command.token_hash) is not None:
        raise ValueError("a new session needs a non-empty, unused token hash")


def _find_resumable_session(state: State, command: OpenSession) -> Session | None:
    session = state.sessions.of_token(command.resume_token_hash)
    if session is None or session.user != command.username or session.ends_ms <= state.now_ms:
        return None
    return session if session.login is None else None


def _max_sessions_per_user(state: State) -> int:
    most = limits.SESSIONS_PER_USER_MAX * state.rows_max(SESSIONS) // limits.SESSIONS_MAX
    return most if state.version >= versions.FLEET_LIMITS else min(most, _SESSIONS_BEFORE_V3)


def check_session_limits(state: State, user: str) -> Rejected | None:
    """Return a rejection if there is no room for another session of a user."""
    if len(state.sessions) >= (most := state.rows_max(SESSIONS)):
        return Rejected(Reason.LIMIT, SESSIONS.what, (most,))
    if state.sessions.count_of(user) >= _max_sessions_per_user(state):
        return Rejected(Reason.LIMIT, "sessions of a user", (_max_sessions_per_user(state),))
    return None


def choose_sessions_to_evict(state: State, user: str) -> list[Session] | Rejected:
    """Return the sessions to evict for a new one: at a limit, the least recently used ones without leases (S-8).

    Without eviction, clients that never log out would use up their user's session limit and block later logins. A
    client whose session was evicted logs in again.
    """
    rejected = check_session_limits(state, user)
    if rejected is None:
        return []
    if state.version < versions.SESSION_EVICTION:
        return rejected
    sessions = state.sessions
    candidates = sessions.of_user(user) if sessions.count_of(user) >= _max_sessions_per_user(state) else sessions
    count = max(1, len(candidates) // _EVICTED_SHARE) if state.version >= versions.FLEET_LIMITS else 1
    alone = (each for each in candidates if not (each.connection or each.parent or sessions.children_of(each.consumer)))
    free = (each for each in alone if not _has_leases(state, each.consumer))
    return nsmallest(count, free, key=lambda session: session.used_ms) or rejected


def _has_leases(state: State, consumer: bytes) -> bool:
    queues = state.holders.get(consumer)
    return queues is not None and any(queue.holdings[consumer].messages for queue in queues.values())


def decide_close_session(state: State, meta: Meta, command: CloseSession) -> Decision:
    """Handle LogOut, which ends the session and all its tokens, even if its virtual host was deleted (S-5, S-7)."""
    rejected = authenticate(state, command.caller.in_vhost(DEFAULT_VHOST))
    if rejected is not None:
        return rejected
    consumer = command.caller.consumer
    session = state.sessions.get(consumer)
    if is_external(consumer) and not _can_record_revocation(state, command.caller.user):
        return Rejected(Reason.LIMIT, ENDED_SESSIONS.what, (state.rows_max(ENDED_SESSIONS),))

    def change() -> AnyReply:
        if is_external(consumer):
            _record_revocation(state, command.caller.user, consumer, command.tokens_ms)
        if session is not None:
            end_sessions(state, (session,), counted=command.is_broken)
        return Done()

    return change


def _can_record_revocation(state: State, user: str) -> bool:
    """Return whether the list of revoked external sessions has room for another one of this user.

    Above the list's limit, reserve capacity remains for users with few revocations (V-8).
    """
    own, total = state.outside.count_revoked(user)
    if state.version < versions.SHARES:
        return total < limits.ENDED_SESSIONS_MAX
    return shares.fits_limit_or_reserve(state.rows_max(ENDED_SESSIONS), own=own + 1, total=total + 1)


def _record_revocation(state: State, user: str, consumer: bytes, tokens_ms: int = 0) -> None:
    """Record an external session as revoked for as long as the session store (Redis) may hold one of its tokens."""
    longest_ms = round(limits.TOKEN_DURATION_S_MAX * 1000)
    until_ms = state.now_ms + (tokens_ms or longest_ms) + limits.RESUME_WINDOW_MS
    state.outside.revoke_session(consumer, until_ms, user if state.version >= versions.SHARES else None)


def decide_end_sessions(state: State, meta: Meta, command: EndSessions) -> Decision:
    """Handle EndSessions (S-11). Ending one's own sessions needs no permission."""
    caller = command.caller
    rejected = authenticate(state, caller)
    if rejected is None and command.username != caller.account:
        rejected = authorise(state, caller, Action.DELETE_USER, ())
    if rejected is not None:
        return rejected
    is_subject = state.version >= versions.IDENTITY_LOGINS and command.username.startswith(TOKEN_ACCOUNT_PREFIX)
    if state.accounts.user(command.username) is None and not is_subject:
        return Rejected(Reason.USER_NOT_FOUND, command.username)
    ended = tuple(
        each
        for each in state.sessions.of_user(command.username)
        if each.tokens and (each.consumer == command.consumer if command.consumer else each.consumer != caller.consumer)
    )
    singles = [each.consumer for each in ended if command.consumer and is_external(each.consumer)]
    if singles and not _can_record_revocation(state, command.username):
        return Rejected(Reason.LIMIT, ENDED_SESSIONS.what, (state.rows_max(ENDED_SESSIONS),))

    def change() -> AnyReply:
        for consumer in singles:
            _record_revocation(state, command.username, consumer)
        if not (command.consumer or is_subject):
            state.outside.revoke_user_sessions(command.username, state.now_ms, spared=caller.consumer)
        end_sessions(state, ended, command.reason or EndReason.ADMINISTRATOR)
        return Moved(len(ended))

    return change


def decide_renew_session(state: State, meta: Meta, command: RenewSession) -> Decision:
    """Handle the renewal of the caller's token (S-12)."""
    rejected = authenticate(state, command.caller)
    if rejected is not None:
        return rejected
    session = state.sessions.get(command.caller.consumer)
    if session is None or session.tokens.get(command.token_hash, 0) <= state.now_ms:
        return Rejected(Reason.UNAUTHENTICATED)

    def change() -> AnyReply:
        until_ms = min(state.now_ms + command.token_ms, session.deadline_ms)
        state.sessions.extend_token(session, command.token_hash, until_ms)
        return SessionOpened(session.consumer, session.tokens[command.token_hash], resumed=True)

    return change


def end_user_sessions(state: State, user: str, reason: str, *, spared: bytes = b"") -> None:
    """End all of a user's sessions except `spared`, including those in the external session store (Redis)."""
    if state.version >= versions.EXTERNAL_SESSIONS:
        state.outside.revoke_user_sessions(user, state.now_ms, spared=spared)
    end_sessions(state, (session for session in state.sessions.of_user(user) if session.consumer != spared), reason)


def end_sessions(state: State, ended: Iterable[Session], reason: str = "", *, counted: bool = False) -> None:
    """End sessions and their child sessions, and requeue their unacked messages (S-5).

    Later Tick commands requeue the messages over the per-command limit. With `counted`, the messages that are requeued
    now count as failed deliveries. The client of a connection gets the `reason`.
    """
    left = limits.MOVES_PER_COMMAND_MAX
    for number, session in enumerate(ended):
        state.sessions.note_end_reason(session, reason)
        # Ticks remove the others, which nobody can use.
        if number >= _ENDED_AT_ONCE_MAX and state.version >= versions.DEFERRED_SESSION_CLEANUP:
            _revoke(state, session)
            continue
        for each in (*state.sessions.children_of(session.consumer), session):
            if state.sessions.get(each.consumer) is not None:  # It may have gone with its connection already.
                state.sessions.revoke(each)
                left -= _clean_up_session(state, each, left, counted=counted)


def _revoke(state: State, session: Session) -> None:
    """Revoke the tokens of a session and its child sessions. A later Tick command cleans the sessions up."""
    for each in (*state.sessions.children_of(session.consumer), session):
        if each.tokens and state.sessions.get(each.consumer) is not None:
            state.sessions.revoke(each)


def end_expired_connections(state: State) -> None:
    """Close a batch of the client connections whose broker process has stopped renewing its lease (S-13).

    The batch size is limited by the number of consumers and exclusive queues that end with the connections.
    """
    lapsed = (state.sessions.connections_of(process) for process in subscriptions.expired_processes(state))
    ended, left = [], subscriptions.ENDED_PER_TICK_MAX
    for session in chain.from_iterable(lapsed):
        if left <= 0:
            break
        ended.append(session)
        owned = len(state.connection_queues.get(session.consumer, ()))
        left -= max(1, owned + len(state.sessions.children_of(session.consumer)))
    # They count like the leases of their consumers, which expire at the same time (T-5).
    end_sessions(state, ended, EndReason.NOT_RENEWED, counted=True)


def expire_sessions(state: State, now_ms: int, budget: int) -> int:
    """Delete expired sessions that can no longer be resumed (S-4, S-9), and return how much of `budget` was used."""
    sessions = state.sessions
    used = 0
    while used < budget:
        session = sessions.first_due()
        if session is None or session.due_ms > now_ms:
            break
        used += 1
        if session.ends_ms <= now_ms:
            if session.login is not None:  # Its consumers end with it, and the expiry is no failed attempt (J-3).
                _revoke(state, session)
            used += _clean_up_session(state, session, budget - used, counted=bool(session.tokens))
        else:
            sessions.schedule_expiry_check(session, session.next_expiry_ms(now_ms))
    sessions.compact_deadlines()
    return used


def _clean_up_session(state: State, session: Session, budget: int, *, counted: bool) -> int:
    """Delete an ended session's exclusive queues and requeue its unacked messages, then remove the session.

    If work is left, the session stays and a later Tick command continues. Return how much of the work limit `budget`
    was used. With `counted`, each requeue counts as a failed delivery.
    """
    owned = state.connection_queues.get(session.consumer, {})
    most = (
        deletion.RETIRED_PER_ENTRY_MAX - state.retired_queues
        if state.version >= versions.DEFERRED_SESSION_CLEANUP
        else None
    )
    for number in sorted(owned)[:most]:
        deletion.try_delete_temporary(state, owned[number])
    used = lease_expiry.release_leases(state, session.consumer, counted=counted, budget=budget)
    if session.consumer in state.connection_queues:  # The next tick goes on, after the other sessions that are due.
        state.sessions.schedule_expiry_check(session, state.now_ms + 1)
    elif session.consumer not in state.holders:
        state.sessions.remove(session)
        if session.login is not None:
            state.accounts.remove_token_user(session.user)
        state.retries.forget(session.consumer)
        if not is_external(session.consumer):  # An external session may continue.
            state.accounts.operations.forget(session.consumer)
    return used
