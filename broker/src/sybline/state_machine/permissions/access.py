"""The entry point for all permission checks (A-1 to A-12, ADR-0039).

The API checks before it proposes a command, and the state machine checks again when it applies the command. Listings
and `sybline users may` use the same check.
"""

from collections.abc import Sequence
from typing import Final

from sybline.conventions.role_names import ROLE_PREFIX
from sybline.state_machine import versions
from sybline.state_machine.accounts.outside import EXTERNAL_BYTES
from sybline.state_machine.accounts.roles import DENY
from sybline.state_machine.accounts.users import User
from sybline.state_machine.commands import Caller
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.messages import PerformAction
from sybline.state_machine.permissions.subject import GuardedOperation, Subject, Verdict
from sybline.state_machine.replies import Reason, Rejected
from sybline.state_machine.state import State
from sybline.state_machine.vhosts.names import split_principal
from sybline.state_machine.vhosts.vhost import Vhost

# Represents an empty list wherever empty would mean "no restriction". Members of every version understand it: it admits
# only disabled users, and the role cannot be deleted.
NOBODY: Final = ROLE_PREFIX + DENY
_UNAUTHENTICATED: Final = Rejected(Reason.UNAUTHENTICATED)
_VHOST_NOT_FOUND: Final = Rejected(Reason.VHOST_NOT_FOUND)


def decide(state: State, identity: Caller | tuple[User | None, Vhost], operation: GuardedOperation) -> Verdict:
    """Return None if an identity may perform an operation, or else the reason why not.

    `identity` is either a Caller, whose session must be valid, or a (user, virtual host) pair, which needs no session.
    """
    if isinstance(identity, Caller):
        name, number = split_principal(identity.principal)
        if number not in state.vhosts or (vhost := state.vhosts[number]).is_deleted:
            return _VHOST_NOT_FOUND
        user = state.accounts.stored_or_token_user(name) if has_session(state, identity, name) else None
    else:
        user, vhost = identity
    if user is None:
        return _UNAUTHENTICATED
    if vhost.number not in user.grants:
        user.grants[vhost.number] = user.build_grants(vhost.number)
    return operation.check(Subject(state, user, vhost, user.grants[vhost.number]))


def decide_again(state: State, caller: Caller, operation: GuardedOperation) -> Verdict:
    """Like `decide`, for what the proposer has checked too. A gap in the log may have had the permission (C-12)."""
    is_replayed = state.gaps.replayed_term and caller.vhost in state.vhosts and not state.vhost_of(caller).is_deleted
    return None if is_replayed else decide(state, caller, operation)


def authorise(state: State, caller: Caller, action: Action, names: Sequence[str]) -> Verdict:
    """Return None if the caller may perform `action` on the named resources, else the rejection."""
    return decide(state, caller, PerformAction(action, names))


def authenticate(state: State, caller: Caller) -> Rejected | None:
    """Return a rejection unless the caller's session has a valid token, and its virtual host exists."""
    user, number = split_principal(caller.principal)
    if number and (number not in state.vhosts or state.vhosts[number].is_deleted):
        return _VHOST_NOT_FOUND
    return None if has_session(state, caller, user) else _UNAUTHENTICATED


def has_session(state: State, caller: Caller, user: str) -> bool:
    """Return whether the caller has a valid session as `user`.

    For an external session (stored in Redis), the proposer has verified the token, so only revocation is checked. A
    valid session implies that the user exists (U-3) and that the consumer id is not empty (N-7).
    """
    # `is_external`, without a call per message.
    if len(caller.consumer) == EXTERNAL_BYTES and state.version >= versions.EXTERNAL_SESSIONS:
        return state.accounts.user(user) is not None and not state.outside.is_revoked(caller)
    session = state.sessions.get(caller.consumer)
    return session is not None and session.user == user and session.live_until_ms > state.now_ms


# --- access lists of queues ---
def access_list_entries(entries: frozenset[str] | None) -> tuple[str, ...]:
    """Return an access list's producers or consumers, sorted and in the form that SetQueueAccess accepts."""
    return () if entries is None else tuple(sorted(entries)) or (NOBODY,)


def remove_from_access_lists(state: State, entry: str) -> None:
    """Remove a deleted user or role from all access lists, so that a new one of that name inherits nothing (U-3)."""
    for queue in [q for q in state.queues.values() if entry in (q.producers or ()) or entry in (q.consumers or ())]:
        queue.mark_dirty()
        if queue.producers is not None:
            queue.producers -= {entry}
        if queue.consumers is not None:
            queue.consumers -= {entry}
