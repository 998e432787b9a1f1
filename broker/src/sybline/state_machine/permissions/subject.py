"""A user in a virtual host, with checks against each source of its permissions (A-1, A-5, A-8, A-9)."""

from collections.abc import Iterator, Sequence
from typing import Final, Protocol, TypeAlias

from msgspec import UNSET, Struct, UnsetType

from sybline.conventions.exchange_kinds import BY_QUEUE_NAME
from sybline.conventions.role_names import ROLE_PREFIX
from sybline.conventions.user_grants import RPC_QUEUE_NAME, RPC_QUEUES
from sybline.state_machine import versions
from sybline.state_machine.accounts.expressions import NOTHING, Need, matches, required_permissions
from sybline.state_machine.accounts.grants import Grant, Grants
from sybline.state_machine.accounts.roles import DENY, ROOT, Rule
from sybline.state_machine.accounts.users import TokenUser, User
from sybline.state_machine.permissions.actions import KEY_ACTIONS, NAMED_ACTIONS, QUEUE_ACTIONS, Action
from sybline.state_machine.permissions.sources import find_dramatiq_source, list_restricting_sources, list_sources
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.replies import Reason, Rejected
from sybline.state_machine.state import State
from sybline.state_machine.vhosts.vhost import Vhost

Verdict: TypeAlias = Rejected | None  # None allows an operation. A rejection has the reason.
ACCESS_LIST: Final = "access list"
SOURCE: Final = "source"  # In a denial, the name that a role denies follows this.
_TEMPORARY: Final = "temporary/"
_INHERITED: Final = frozenset((*QUEUE_ACTIONS, Action.CREATE_QUEUE, Action.DELETE_QUEUE))


class GuardedOperation(Protocol):
    def check(self, who: "Subject") -> Verdict:
        """Return None if `who` may perform the operation, else a rejection. Call it through `access.decide`."""


def forbidden(action: Action, subject: str, *cause: str) -> Rejected:
    """Return the permission-denied reply for an action."""
    return Rejected(Reason.FORBIDDEN, subject, (action.value, *cause))


def destination_resource_name(exchange: str, routing_key: str) -> str:
    """Return the name by which roles refer to a routing key of an exchange (A-7)."""
    return f"{exchange}/{routing_key}" if exchange and exchange != BY_QUEUE_NAME else routing_key


class Subject(Struct, gc=False):
    """The user, virtual host and grants on which a permission decision is based."""

    state: State
    user: User
    vhost: Vhost
    grants: Grants
    names_lists: bool = False  # A denial by an access list says so. Replies to commands must stay as they were.

    def check(
        self, action: Action, name: str, needs: Sequence[Need] | None = None, by_roles: Verdict | UnsetType = UNSET
    ) -> Verdict:
        """Return a rejection unless a role or a permission pattern allows the action, and no role denies it.

        `needs` lists the configure, write or read permissions that RabbitMQ's regexes must grant. `by_roles` is a
        precomputed result of the role check. By default both are derived from `action` and `name`.
        """
        return self.check_name(action, name, needs, by_roles) or self.check_sources(action, name)

    def check_sources(self, action: Action, name: str) -> Verdict:
        """Deny an action on a queue that has the messages of a denied one, unless a role names it exactly (A-13)."""
        ceiling = self.grants.grant_unless_denied(action)
        if ceiling is None or ceiling.is_unlimited or action not in _INHERITED:
            return None
        denied = next(filter(ceiling.denies, list_sources(self.vhost, name)), None)
        if denied is None or self.state.version < versions.INHERITED_DENIES:
            return None
        is_named = any(each == action and name in allowed.names for each, allowed, _ in self._rules())
        return None if is_named else forbidden(action, name, SOURCE, denied)

    def check_name(
        self, action: Action, name: str, needs: Sequence[Need] | None = None, by_roles: Verdict | UnsetType = UNSET
    ) -> Verdict:
        """Like `check`, without the denies that a queue inherits."""
        grant, expressions = self.grants.get(action), self.grants.expressions
        if by_roles is UNSET and grant is not None:
            if grant.is_unlimited or self.permits(grant, name):
                return None
        elif by_roles is None:
            return None
        if expressions is None:
            # Members of earlier releases name no entity for NAMED_ACTIONS, and all members must reply alike.
            return by_roles or forbidden(action, "" if grant is None and action in NAMED_ACTIONS else name)
        if (ceiling := self.grants.grant_unless_denied(action)) is None or not (
            needs := needs or required_permissions(action, name)
        ):
            return forbidden(action, name)
        for access, needed in needs:
            if not matches(getattr(expressions, access), needed):
                return forbidden(action, name, access, needed)
        return None if ceiling.is_unlimited or not ceiling.denies(name) else forbidden(action, name)

    def may(self, *actions: Action, on: str = "") -> bool:
        """Return whether any of the actions is allowed on the resource `on` or, without `on`, on some resource."""
        return any(self.check(each, on) is None if on else self._is_allowed_on_any_name(each) for each in actions)

    def _is_allowed_on_any_name(self, action: Action) -> bool:
        sides = [
            getattr(self.grants.expressions, access, "") or NOTHING for access, _ in required_permissions(action, "")
        ]
        return action in self.grants or bool(sides and NOTHING not in sides and self.grants.grant_unless_denied(action))

    def permits(self, grant: Grant, name: str) -> bool:
        """Return whether a grant covers a name, with the patterns of this state version."""
        version = self.state.version
        has_prefixes = version >= versions.ROLE_PATTERNS
        return (
            grant.permits(name, with_patterns=has_prefixes)
            or grant.permits_mailbox(name, version)
            or self._permits_rpc_queue(grant, name)
        )

    def _permits_rpc_queue(self, grant: Grant, name: str) -> bool:
        """A lasting queue is no result queue, whatever its name. `sybline://` marks the others by a prefix (A-15)."""
        if self.state.version < versions.RPC_PATTERN or not RPC_QUEUE_NAME.fullmatch(name.removeprefix(_TEMPORARY)):
            return False
        named = self.vhost.queues.get(name), *(self.vhost.routing.keys.get(name) or ())
        is_temporary = all(
            each is None or each.options.auto_delete or each.name.startswith(_TEMPORARY) for each in named
        )
        return is_temporary and grant.permits(RPC_QUEUES, with_patterns=False) and not grant.denies(name)

    @property
    def has_monotonic_denies(self) -> bool:
        """Return whether this state version guarantees that adding a deny rule never widens access (A-12)."""
        return self.state.version >= versions.MONOTONIC_PERMISSIONS

    def role_allows(self, action: Action, name: str = "") -> bool:
        """Like `may`, but consider only roles and ignore permission patterns."""
        grant = self.grants.get(action)
        return grant is not None and (not name or self.permits(grant, name))

    def role_allows_prefix(self, action: Action, prefix: str) -> bool:
        return action in self.grants and self.grants[action].allows_all_with_prefix(prefix)

    def role_denies(self, action: Action, name: str) -> bool:
        """Return whether a deny rule matches `name` exactly or by prefix pattern. A lone `*` is not a wildcard here."""
        return any(each == action and (name in deny.names or deny.match(name)) for each, _, deny in self._rules())

    def _rules(self) -> Iterator[Rule]:
        return (rule for role in self.user.effective_roles(self.vhost.number) for rule in role.rules)

    def has_role_in(self, vhost: int) -> bool:
        """Return whether the user has a role with at least one allow rule in this virtual host (A-12)."""
        roles = self.user.roles_in(vhost).values()
        return ROOT in self.user.roles or any(each.has_allows or not self.has_monotonic_denies for each in roles)

    @property
    def has_role(self) -> bool:
        """Like `has_role_in`, for any virtual host."""
        roles = (role for assigned in self.user.assignments for role in assigned.values())
        return any(each.has_allows if self.has_monotonic_denies else each.name != DENY for each in roles)

    def check_topic(self, action: Action, exchange: str, key: str, *, with_tags: bool = True) -> Verdict:
        """Deny the key of a publish or a binding if a topic permission excludes it (A-9)."""
        access, topic = "write" if action in KEY_ACTIONS else "read", self.grants.topics.get(exchange)
        if topic is None or matches(getattr(topic, access), key):
            return None
        found, entity = self.vhost.exchanges.find(exchange), destination_resource_name(exchange, key)
        if found is None or found.kind != "topic":
            return None
        if isinstance(self.user, TokenUser):  # Scopes add to roles and tags, and do not restrict them.
            counts_all = action in KEY_ACTIONS or (with_tags and self.has_monotonic_denies)  # No tag allows a publish.
            grant = (self.grants if counts_all else Grants(self._rules())).get(action)
            if grant is not None and grant.permits(entity, with_patterns=True):
                return None
        return forbidden(action, entity, f"topic {access}", key)

    def check_consumers(self, action: Action, queue: Queue) -> Verdict:
        """Check a queue's list of consumers or, if it has none, those of its sources (A-5)."""
        if queue.consumers is not None:
            return self.check_access_list(action, queue.name, queue.consumers)
        for source in list_restricting_sources(self.vhost, queue) if self.inherits_lists else ():
            if rejected := self.check_access_list(action, source.name, source.consumers):
                return rejected if self.names_lists else forbidden(action, queue.name)
        return None

    def check_producers(self, action: Action, queue: Queue) -> Verdict:
        """Check a queue's list of producers. dramatiq moves delayed jobs to their queue, so its list covers them."""
        if queue.producers is None and (source := find_dramatiq_source(self.vhost, queue)) and self.inherits_lists:
            queue = source
        return self.check_access_list(action, queue.name, queue.producers)

    @property
    def inherits_lists(self) -> bool:
        return self.state.version >= versions.INHERITED_LISTS

    def check_access_list(self, action: Action, queue: str, entries: frozenset[str] | None) -> Verdict:
        """Deny an action if the queue's producer or consumer list has neither the user nor one of its roles (A-5)."""
        if entries is None or self.user.name in entries:
            return None
        if any(ROLE_PREFIX + role.name in entries for role in self.user.effective_roles(self.vhost.number)):
            return None
        return forbidden(action, queue, ACCESS_LIST) if self.names_lists else forbidden(action, queue)
