"""The check of rights: the API asks before it proposes a command, and apply asks again (A-1 to A-5).

`authorise` checks roles and says nothing about what exists. The access list of a queue restricts its users further. A
list that an administrator emptied does not restrict them. A list whose last user or role was deleted permits no user.
"""

from collections.abc import Sequence
from typing import Final

from sybline.state_machine.accounts.outside import is_outside
from sybline.state_machine.accounts.roles import DENY, PATTERNS_SINCE
from sybline.state_machine.actions import Action
from sybline.state_machine.commands import Caller
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.replies import Reason, Refused
from sybline.state_machine.state import State

ROLE_PREFIX: Final = "role:"  # of an entry of an access list that names a role
# Stands for a list without entries wherever empty means "no restriction". Members of every version understand it: it
# admits only disabled users, and the role cannot be deleted.
NOBODY: Final = ROLE_PREFIX + DENY
_UNAUTHENTICATED: Final = Refused(Reason.UNAUTHENTICATED)


def authenticate(state: State, caller: Caller) -> Refused | None:
    """Return why the caller has no session; None: its session has a live token.

    If the session is kept outside the log, the member has found a live token before it proposed the command. Here
    counts whether the session was ended since.

    A live token implies that its user exists (U-3). Its consumer id is never empty, so it cannot match a message
    without a holder (N-7).
    """
    if state.version >= 2 and is_outside(caller.consumer):
        is_known = state.accounts.user(caller.user) is not None
        return None if is_known and not state.outside.has_ended(caller) else _UNAUTHENTICATED
    session = state.sessions.get(caller.consumer)
    if session is None or session.user != caller.user or session.live_until_ms <= state.now_ms:
        return _UNAUTHENTICATED
    return None


def authorise(state: State, caller: Caller, action: Action, entities: Sequence[str]) -> Refused | None:
    """Return why the caller may not do this to every one of the entities; None: it may.

    Administrative actions have no entity. The answer names the first entity that is refused.
    """
    refused = authenticate(state, caller)
    if refused is not None:
        return refused
    grant = state.accounts.rights_of(caller.user).get(action)
    if grant is None:
        return forbidden(action, entities[0] if entities else "")
    if not grant.is_unlimited:
        for entity in entities:
            if not grant.permits(entity, with_patterns=state.version >= PATTERNS_SINCE):
                return forbidden(action, entity)
    return None


def permits(state: State, user: str, action: Action, entity: str) -> bool:
    """Return whether the roles of an existing user allow this. `entity` "": on anything at all."""
    grant = state.accounts.rights_of(user).get(action)
    if grant is None or grant.is_unlimited or not entity:
        return grant is not None
    return grant.permits(entity, with_patterns=state.version >= PATTERNS_SINCE)


def forbidden(action: Action, subject: str) -> Refused:
    """Return the refusal of an action on something."""
    return Refused(Reason.FORBIDDEN, subject, (action.value,))


# --- access lists of queues ---
def may_produce(state: State, queue: Queue, user: str) -> bool:
    """Return whether the queue's access list lets the user publish."""
    return queue.producers is None or _is_listed(state, queue.producers, user)


def may_consume(state: State, queue: Queue, user: str) -> bool:
    """Return whether the queue's access list lets the user fetch."""
    return queue.consumers is None or _is_listed(state, queue.consumers, user)


def list_entries(entries: frozenset[str] | None) -> tuple[str, ...]:
    """Return one side of an access list, sorted, so that SetQueueAccess with it gives the same decisions."""
    return () if entries is None else tuple(sorted(entries)) or (NOBODY,)


def _is_listed(state: State, entries: frozenset[str], user: str) -> bool:
    return user in entries or any(ROLE_PREFIX + role in entries for role in state.accounts.roles_of(user))


def unlist(state: State, entry: str) -> None:
    """Remove a deleted user or role from all access lists: a new one of that name starts with nothing (U-3)."""
    for queue in state.queues.values():
        if entry in (queue.producers or ()) or entry in (queue.consumers or ()):
            queue.changes()
        if queue.producers is not None:
            queue.producers -= {entry}
        if queue.consumers is not None:
            queue.consumers -= {entry}
