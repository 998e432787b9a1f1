"""Read-only listings of users, roles and sessions for administrators. The results are copies."""

from collections.abc import Iterable, Iterator

from msgspec import Struct

from sybline.state_machine.accounts.expressions import NO_PERMISSIONS, VhostPermissions
from sybline.state_machine.accounts.grants import ADMINISTRATOR_ACTIONS
from sybline.state_machine.accounts.sessions import Session
from sybline.state_machine.accounts.users import User
from sybline.state_machine.commands import ClientIdentity, ConnectionInfo, Permission
from sybline.state_machine.permissions.actions import ADMINISTRATOR, ANY, CLUSTER_ACTIONS
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.state import State
from sybline.state_machine.vhosts.names import DEFAULT_VHOST, account_of


class ListedUser(Struct, frozen=True):
    name: str
    roles: tuple[str, ...]  # sorted
    sessions: int
    tags: tuple[str, ...] = ()
    vhosts: tuple[int, ...] = ()  # Those in which it has roles, expressions or topic permissions.
    permissions: VhostPermissions = NO_PERMISSIONS
    inactive_tags: tuple[str, ...] = ()
    has_active_tags: bool = False
    identities: tuple[ClientIdentity, ...] = ()


class ListedRole(Struct, frozen=True):
    name: str
    is_built_in: bool
    permissions: tuple[Permission, ...]
    users: int  # The number of users that have the role, in each virtual host.
    expressions: tuple[str, ...] = ()


class QueueLeases(Struct, frozen=True):
    """A summary of one session's unacked messages in one queue."""

    queue: str
    messages: int
    since_ms: int  # The log time at which the first of them, in queue order, was leased.
    vhost: int = 0


class ListedConnection(Struct, frozen=True):
    """A client connection in a listing, with the id of its session."""

    session: bytes
    info: ConnectionInfo
    user: str
    vhost: int = 0


class ListedSession(Struct, frozen=True):
    """A client's session as listings show it."""

    user: str
    consumer: bytes
    live_until_ms: int  # The log time at which the last token expires.
    used_ms: int  # The log time of its last command, to the second, or 0 if unknown.
    held: tuple[QueueLeases, ...]  # sorted by queue
    connection: ListedConnection | None = None  # The connection that it is, or of which it is a consumer.


def describe_user(state: State, user: User, vhost: int) -> ListedUser:
    """Return a user with its roles in a virtual host."""
    vhosts = tuple(sorted({*((DEFAULT_VHOST,) if user.roles else ()), *user.other_roles, *user.permissions}))
    roles = tuple(sorted(user.roles_in(vhost)))
    return ListedUser(
        user.name,
        roles,
        state.sessions.count_of(user.name),
        user.tags,
        vhosts,
        user.permissions_in(vhost),
        user.inactive_tags,
        user.has_active_tags,
        user.identities,
    )


def list_roles(state: State) -> Iterator[ListedRole]:
    """Yield all roles, the built-in ones first."""
    for name in state.accounts.role_names():
        role = state.accounts.role(name)
        assert role is not None
        yield ListedRole(role.name, role.is_built_in, role.permissions, role.user_count, role.expressions)


def list_sessions(state: State, user: str) -> Iterator[ListedSession]:
    """Yield the sessions that have not ended, of one user or of all (user "")."""
    found: Iterable[Session] = state.sessions.of_user(user) if user else state.sessions
    for session in found:
        if session.tokens:
            queues = state.holders.get(session.consumer, {}).values()
            held = (_leases_in_queue(queue, session.consumer) for queue in sorted(queues, key=lambda queue: queue.name))
            yield ListedSession(
                account_of(session.user),
                session.consumer,
                session.live_until_ms,
                session.used_ms,
                tuple(each for each in held if each is not None),
                connection_of(state, session.consumer),
            )


def connection_of(state: State, consumer: bytes) -> ListedConnection | None:
    """Return the open connection of the session with id `consumer`, or that of its parent session (S-13)."""
    session = state.sessions.get(consumer)
    if session is not None and session.parent:
        session = state.sessions.get(session.parent)
    if session is None or session.connection is None:
        return None
    return ListedConnection(session.consumer, session.connection, account_of(session.user), session.vhost)


def _leases_in_queue(queue: Queue, consumer: bytes) -> QueueLeases | None:
    """Return a consumer's leases in a queue, or None if it has none."""
    holding = queue.holdings[consumer]
    if not holding.messages:
        return None
    first = queue.leased.at(min(holding.deadlines))
    assert first is not None
    return QueueLeases(queue.name, holding.messages, first.since_ms, queue.vhost)


def merged_permissions(state: State, user: str, vhost: int) -> tuple[Permission, ...]:
    """Return the merged permissions of an existing user's roles and tags, one per action."""
    found = state.accounts.stored_or_token_user(user)
    assert found is not None
    allowed: dict[str, dict[str, None]] = {}
    denied: dict[str, dict[str, None]] = {}
    own = [(role, each) for role in found.effective_roles(vhost) for each in role.permissions]
    if vhost:
        own = [(role, each) for role, each in own if each.action not in CLUSTER_ACTIONS]
        own += [
            (role, each) for role in found.roles.values() for each in role.permissions if each.action in CLUSTER_ACTIONS
        ]
    for _, each in sorted(own, key=lambda pair: pair[0].name):
        allowed.setdefault(each.action, {}).update(dict.fromkeys(each.allow))
        denied.setdefault(each.action, {}).update(dict.fromkeys(each.deny))
    for action in ADMINISTRATOR_ACTIONS if ADMINISTRATOR in state.accounts.grants_of(user, vhost).tags else ():
        allowed.setdefault(action.value, {})[ANY] = None
    return tuple(Permission(action, tuple(allow), tuple(denied.get(action, ()))) for action, allow in allowed.items())
