"""Permission checks. The API runs them before it proposes a command, and apply runs them again (A-1 to A-11).

`authorise` reveals nothing about what exists. Either a role or RabbitMQ's expressions must allow an operation, and no
role may deny it. Topic permissions and a queue's access list restrict users further. A list that an administrator
emptied restricts nobody, but a list whose last user or role was deleted admits nobody.
"""

from collections.abc import Sequence
from typing import Final

from sybline import limits
from sybline.exchange_kinds import BY_QUEUE_NAME
from sybline.role_names import ROLE_PREFIX
from sybline.state_machine import versions
from sybline.state_machine.accounts.expressions import NOTHING, Need, matches, needs_of, needs_to_publish
from sybline.state_machine.accounts.grants import Grant, Grants
from sybline.state_machine.accounts.outside import EXTERNAL_BYTES
from sybline.state_machine.accounts.roles import DENY, ROOT
from sybline.state_machine.accounts.scopes import ScopedTopics
from sybline.state_machine.accounts.users import User
from sybline.state_machine.actions import (
    ADMINISTRATOR,
    ANY,
    KEY_ACTIONS,
    MANAGEMENT_TAGS,
    MONITORING,
    NAMED_ACTIONS,
    Action,
)
from sybline.state_machine.commands import Caller
from sybline.state_machine.names import DEFAULT_VHOST, split_principal
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.replies import Reason, Rejected
from sybline.state_machine.state import State

# Represents an empty list wherever empty would mean "no restriction". Members of every version understand it: it admits
# only disabled users, and the role cannot be deleted.
NOBODY: Final = ROLE_PREFIX + DENY
_MESSAGE_ACTIONS: Final = (*KEY_ACTIONS, Action.GET_MESSAGES, Action.ACK, Action.BATCH_ACK)
_REPLY_PREFIXES: Final = (limits.REPLY_QUEUE_PREFIX, limits.SERVER_NAMED_PREFIX, limits.DIRECT_REPLY_TO + ".")
# RabbitMQ wants permissions for server-named queues, but none for direct reply-to.
_OPEN_TO_EXPRESSIONS: Final = (limits.REPLY_QUEUE_PREFIX, limits.DIRECT_REPLY_TO + ".")
_UNAUTHENTICATED: Final = Rejected(Reason.UNAUTHENTICATED)
_VHOST_NOT_FOUND: Final = Rejected(Reason.VHOST_NOT_FOUND)


def authenticate(state: State, caller: Caller) -> Rejected | None:
    """Return a rejection unless the caller's session has a valid token, and its virtual host exists."""
    user, number = split_principal(caller.principal)
    if number and (number not in state.vhosts or state.vhosts[number].is_deleted):
        return _VHOST_NOT_FOUND
    return None if has_session(state, caller, user) else _UNAUTHENTICATED


def has_session(state: State, caller: Caller, user: str) -> bool:
    """Return whether the session of a caller, whose user this is, has a valid token.

    For an external session, the member checked the token before proposing, so only a revocation since then matters. A
    valid token implies that its user exists (U-3). Its consumer id is never empty, so it cannot match a message without
    a holder (N-7).
    """
    # `is_external`, without a call per message.
    if len(caller.consumer) == EXTERNAL_BYTES and state.version >= versions.EXTERNAL_SESSIONS:
        return state.accounts.user(user) is not None and not state.outside.has_ended(caller)
    session = state.sessions.get(caller.consumer)
    return session is not None and session.user == user and session.live_until_ms > state.now_ms


def may_connect(state: State, name: str, vhost: int) -> bool:
    """Return whether an existing user may open a connection to a virtual host (V-3).

    A user that has been given nothing may connect to the default one, as in the releases before there were others.
    """
    user = state.accounts.acting_user(name)
    assert user is not None
    return admits(state, user, vhost)


def admits(state: State, user: User, vhost: int) -> bool:
    """Like `may_connect`, for a user that need not be in the state yet."""
    found = state.vhosts.get(vhost)
    if found is None or found.is_deleted:
        return False
    has_permissions = bool(user.roles_in(vhost)) or user.permissions_in(vhost).expressions is not None
    return has_permissions or ROOT in user.roles or not (vhost or user.other_roles or user.is_provisioned)


def may_call(state: State, name: str, vhost: int) -> bool:
    """Return whether an existing user may name a virtual host in a call, and so learn that it exists (V-3)."""
    grants = state.accounts.grants_of(name, DEFAULT_VHOST)
    is_administrator = Action.MANAGE_CLUSTER in grants or Action.ASSIGN_ROLE in grants
    return is_administrator or is_monitor(state, name) or may_connect(state, name, vhost)


def is_monitor(state: State, name: str) -> bool:
    """Return whether a user may list everything because of its tags."""
    return has_tag(state, name, MONITORING) or has_tag(state, name, ADMINISTRATOR)


def has_tag(state: State, name: str, tag: str) -> bool:
    """Return whether a user exists, and has a tag that is in effect (A-10)."""
    return state.accounts.acting_user(name) is not None and tag in state.accounts.grants_of(name, DEFAULT_VHOST).tags


def may_use_management(state: State, name: str) -> bool:
    """Return whether a user may use the management API. One that has only RabbitMQ's permissions needs a tag."""
    if (user := state.accounts.acting_user(name)) is None:
        return False
    return user.has_roles or not user.is_provisioned or not MANAGEMENT_TAGS.isdisjoint(user.tags)


def lacks_tag(state: State, name: str, tag: str) -> bool:
    """Return whether tags alone decide what a user sees in the management API, and they do not include this one."""
    if (user := state.accounts.acting_user(name)) is not None and (user.has_roles or not user.has_active_tags):
        return False
    return not (has_tag(state, name, tag) or has_tag(state, name, ADMINISTRATOR))


def grants_of(state: State, caller: Caller) -> Grants:
    """Return the effective permissions of an existing user in the caller's virtual host."""
    user, vhost = split_principal(caller.principal)
    return state.accounts.grants_of(user, vhost)


def authorise(state: State, caller: Caller, action: Action, entities: Sequence[str]) -> Rejected | None:
    """Return a rejection unless the caller may perform the action on all the entities.

    Most administrative actions have no entity. The rejection names the first entity that is denied.
    """
    rejected = authenticate(state, caller)
    if rejected is not None:
        return rejected
    grants = grants_of(state, caller)
    grant = grants.get(action)
    if grant is not None and grant.is_unlimited:
        return None
    if grants.expressions is None or not entities:
        return check_roles(state, caller, grant, action, entities)
    if (read := grants.consuming.get(action)) and len(entities) == 1 and matches(read, entities[0]):
        return None
    for number, entity in enumerate(entities):
        rejected = check_needs(grants, action, entity, needs_of(action, entity, is_first=not number))
        if rejected is not None and check_roles(state, caller, grant, action, (entity,)) is not None:
            return rejected
    return None


def check_needs(grants: Grants, action: Action, entity: str, needs: Sequence[Need]) -> Rejected | None:
    """Return a rejection unless the expressions match, and no role denies the action on the entity (A-8)."""
    expressions, ceiling = grants.expressions, grants.ceiling(action)
    if expressions is None or ceiling is None or not needs:
        return forbidden(action, entity)
    for access, name in needs:
        if not matches(getattr(expressions, access), name):
            return Rejected(Reason.FORBIDDEN, entity, (action.value, access, name))
    return None if ceiling.is_unlimited or not ceiling.denies(entity) else forbidden(action, entity)


def check_topic(state: State, caller: Caller, action: Action, exchange: str, key: str) -> Rejected | None:
    """Return a rejection if a topic permission excludes the key of a publish or a binding (A-9)."""
    access = "write" if action in KEY_ACTIONS else "read"
    topics = grants_of(state, caller).topics
    topic = topics.get(exchange)
    if topic is None or matches(getattr(topic, access), key):
        return None
    found = state.vhost_of(caller).exchanges.find(exchange)
    if found is None or found.kind != "topic":
        return None
    if isinstance(topics, ScopedTopics) and topics.has_role_for(action, destination_entity(exchange, key)):
        return None
    return Rejected(Reason.FORBIDDEN, destination_entity(exchange, key), (action.value, f"topic {access}", key))


def check_roles(
    state: State, caller: Caller, grant: Grant | None, action: Action, entities: Sequence[str]
) -> Rejected | None:
    """Like `authorise`, for an authenticated caller and only the grant of its roles."""
    if grant is not None and grant.is_unlimited:
        return None
    # Members of earlier releases name no entity for NAMED_ACTIONS, and all members must reply alike.
    if grant is None and (not entities or action in NAMED_ACTIONS):
        return forbidden(action, "")
    for entity in entities:
        is_granted = grant is not None and grant.permits(entity, with_patterns=state.version >= versions.ROLE_PATTERNS)
        if not is_granted and not _may_use_reply_queue(state, caller, action, entity):
            return forbidden(action, entity)
    return None


def permits(state: State, caller: Caller, action: Action, entity: str) -> bool:
    """Return whether an existing user's roles allow the action on `entity`, or on any entity if that is ""."""
    grant = grants_of(state, caller).get(action)
    if grant is None or grant.is_unlimited or not entity:
        return grant is not None
    return grant.permits(entity, with_patterns=state.version >= versions.ROLE_PATTERNS)


def allows(state: State, caller: Caller, action: Action, entity: str) -> bool:
    """Like `permits`, but the user's expressions count too."""
    if permits(state, caller, action, entity):
        return True
    grants = grants_of(state, caller)
    if grants.expressions is None or grants.ceiling(action) is None or not (needs := needs_of(action, entity)):
        return False
    if entity:
        return check_needs(grants, action, entity, needs) is None
    return all(getattr(grants.expressions, access) not in ("", NOTHING) for access, _ in needs)


def destination_entity(exchange: str, routing_key: str) -> str:
    """Return the name by which roles refer to a routing key of an exchange (A-7)."""
    return f"{exchange}/{routing_key}" if exchange and exchange != BY_QUEUE_NAME else routing_key


def authorise_publish(state: State, caller: Caller, action: Action, exchange: str, key: str) -> Rejected | None:
    """Return a rejection unless the caller may publish with this routing key to this exchange."""
    if (rejected := authenticate(state, caller)) is not None:
        return rejected
    vhost, grants = state.vhost_of(caller), grants_of(state, caller)
    if exchange == BY_QUEUE_NAME and (queue := vhost.queues.get(key)) is not None:
        return _check_by_name(state, caller, grants, action, queue)
    rejected = _check_destination(state, caller, grants, action, (exchange, key))
    if rejected is None and grants.topics:
        rejected = check_topic(state, caller, action, exchange, key)
    if rejected is None and (found := vhost.exchanges.named.get(exchange)) is not None and found.traits.is_internal:
        return Rejected(Reason.EXCHANGE_INTERNAL, exchange)
    return rejected


def _check_destination(
    state: State, caller: Caller, grants: Grants, action: Action, destination: tuple[str, str]
) -> Rejected | None:
    entity = destination_entity(*destination)
    if grants.expressions is None:
        return check_roles(state, caller, grants.get(action), action, (entity,))
    rejected = check_needs(grants, action, entity, needs_to_publish(destination[0]))
    return rejected if rejected and check_roles(state, caller, grants.get(action), action, (entity,)) else None


def _check_by_name(state: State, caller: Caller, grants: Grants, action: Action, queue: Queue) -> Rejected | None:
    """Publishing to a queue by name needs the permission on one of its routing keys, so it gets around no deny (R-9).

    A dead-letter queue without keys is guarded like its owner, to which a redrive would move the message.
    """
    guard = queue if queue.keys or queue.source is None else queue.source
    if queue.name in guard.keys or not guard.keys:
        rejected = _check_destination(state, caller, grants, action, ("", queue.name))
    else:
        is_permitted = any(allows(state, caller, action, each) for each in guard.keys)
        rejected = None if is_permitted else forbidden(action, queue.name)
    return rejected or (None if may_produce(state, guard, caller.user) else forbidden(action, queue.name))


def forbidden(action: Action, subject: str) -> Rejected:
    """Return the permission-denied reply for an action."""
    return Rejected(Reason.FORBIDDEN, subject, (action.value,))


# --- reply queues (F-12) ---
def may_declare_reply_queue(state: State, caller: Caller, name: str) -> bool:
    """Return whether this is the name of a reply queue, and the user may send requests and so needs one."""
    return _is_open_reply_name(state, caller, Action.CREATE_QUEUE, name) and _may_request(state, caller, name)


def _may_use_reply_queue(state: State, caller: Caller, action: Action, name: str) -> bool:
    """Return whether the user may reply to this queue or read its replies. If it is gone, the user may learn that."""
    if action not in _MESSAGE_ACTIONS or not _is_open_reply_name(state, caller, action, name):
        return False
    vhost = state.vhost_of(caller)
    queue, bound = vhost.queues.get(name), vhost.routing.keys.get(name)
    if queue is None or queue.subscribers is None or not queue.options.exclusive:
        is_requester = action not in KEY_ACTIONS and _may_request(state, caller, name)
        return queue is None and bound is None and (is_requester or _has_any(state, caller, _MESSAGE_ACTIONS))
    if action in KEY_ACTIONS:
        return bound == (queue,) and _has_any(state, caller, _MESSAGE_ACTIONS)
    return queue.subscribers.declared_by == caller.account and _may_request(state, caller, name)


def _is_open_reply_name(state: State, caller: Caller, action: Action, name: str) -> bool:
    # With a slash, the name could stand for a routing key of an exchange.
    if state.version < versions.OPEN_REPLY_QUEUES or not name.startswith(_REPLY_PREFIXES) or "/" in name:
        return False
    return not is_denied(state, caller, action, name) and not is_denied(state, caller, action, ANY)


def _may_request(state: State, caller: Caller, reply_queue: str) -> bool:
    has_expressions = grants_of(state, caller).expressions is not None
    return (has_expressions and reply_queue.startswith(_OPEN_TO_EXPRESSIONS)) or _has_any(state, caller, KEY_ACTIONS)


def _has_any(state: State, caller: Caller, actions: Sequence[Action]) -> bool:
    grants = grants_of(state, caller)
    return any(action in grants for action in actions)


def is_denied(state: State, caller: Caller, action: Action, name: str) -> bool:
    """Return whether a role of an existing user denies the action on this name or on a pattern that matches it."""
    found = state.accounts.acting_user(caller.user)
    assert found is not None
    rules = (rule for role in found.effective_roles(caller.vhost) for rule in role.rules)
    return any(each == action and (name in denied.names or denied.match(name)) for each, _, denied in rules)


# --- access lists of queues ---
def may_produce(state: State, queue: Queue, user: str) -> bool:
    """Return whether the queue's access list lets the user publish."""
    return queue.producers is None or _is_listed(state, queue, queue.producers, user)


def may_consume(state: State, queue: Queue, user: str) -> bool:
    """Return whether the queue's access list lets the user fetch."""
    return queue.consumers is None or _is_listed(state, queue, queue.consumers, user)


def list_entries(entries: frozenset[str] | None) -> tuple[str, ...]:
    """Return one side of an access list, sorted and in the form that SetQueueAccess accepts."""
    return () if entries is None else tuple(sorted(entries)) or (NOBODY,)


def _is_listed(state: State, queue: Queue, entries: frozenset[str], user: str) -> bool:
    return user in entries or any(ROLE_PREFIX + role in entries for role in state.accounts.roles_of(user, queue.vhost))


def unlist(state: State, entry: str) -> None:
    """Remove a deleted user or role from all access lists, so that a new one of that name inherits nothing (U-3)."""
    for queue in [q for q in state.queues.values() if entry in (q.producers or ()) or entry in (q.consumers or ())]:
        queue.changes()
        if queue.producers is not None:
            queue.producers -= {entry}
        if queue.consumers is not None:
            queue.consumers -= {entry}
