"""Combines roles, RabbitMQ's permission patterns and tags into the effective permissions (A-1, A-8).

The inputs are plain values, so the same code serves stored users and token claims.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from sybline.state_machine import versions
from sybline.state_machine.accounts.expressions import (
    EVERYTHING,
    NO_PERMISSIONS,
    VhostPermissions,
    expand_topic_variables,
)
from sybline.state_machine.accounts.roles import Entities, Rule
from sybline.state_machine.accounts.scopes import TokenTopicPermissions
from sybline.state_machine.commands import TopicExpressions
from sybline.state_machine.patterns.matcher import SearchCost, compile_pattern
from sybline.state_machine.permissions.actions import ADMINISTRATOR, ANY, CLUSTER_ACTIONS, Action, mailbox_pattern

_ALL: Final = Entities((ANY,))
_CONSUMING: Final = (Action.GET_MESSAGES, Action.ACK, Action.BATCH_ACK)
# RabbitMQ lets an administrator import definitions into any virtual host, which declares and binds.
ADMINISTRATOR_ACTIONS: Final = (*sorted(CLUSTER_ACTIONS), Action.CREATE_QUEUE, Action.ADD_ROUTING_KEY)


class Grant:
    """The resource names that a user's roles, taken together, allow and deny for one action."""

    __slots__ = ("_allowed", "_allowed_patterns", "_allows_any", "_denied", "_denied_patterns", "is_unlimited")

    def __init__(self, allowed: Sequence[Entities], denied: Sequence[Entities]) -> None:
        self._allows_any = any(ANY in each.names for each in allowed)
        self._allowed = () if self._allows_any else tuple(each.names for each in allowed)
        self._denied = tuple(each.names for each in denied)
        self._allowed_patterns = tuple(each for each in allowed if each.has_patterns)
        self._denied_patterns = tuple(each for each in denied if each.has_patterns)
        self.is_unlimited = self._allows_any and not denied

    def permits(self, entity: str, *, with_patterns: bool) -> bool:
        """Return whether the action is allowed on the resource name `entity`. A deny rule overrides every allow."""
        for names in self._denied:
            if entity in names:
                return False
        if self._denied_patterns and with_patterns and any(each.match(entity) for each in self._denied_patterns):
            return False
        if self._allows_any:
            return True
        for names in self._allowed:
            if entity in names:
                return True
        return with_patterns and any(each.match(entity) for each in self._allowed_patterns)

    def permits_mailbox(self, queue: str, version: int) -> bool:
        """Return whether a mailbox pattern allows the action on a queue at this state version (A-14)."""
        pattern = version >= versions.MAILBOX_PATTERNS and mailbox_pattern(queue)
        return bool(pattern) and any(pattern in names for names in self._allowed) and not self.denies(queue)

    def denies(self, entity: str) -> bool:
        """Return whether a deny rule matches the resource name `entity`, exactly or by prefix pattern."""
        return any(entity in names for names in self._denied) or any(e.match(entity) for e in self._denied_patterns)

    def allows_all_with_prefix(self, prefix: str) -> bool:
        """Return whether the action is allowed on every name that begins with the prefix (A-7)."""
        is_allowed = self._allows_any or any(each.match(prefix) for each in self._allowed_patterns)
        return is_allowed and not _has_name_with_prefix(self._denied, self._denied_patterns, prefix)

    def allows_any_with_prefix(self, prefix: str) -> bool:
        """Return whether an allow rule covers some name with the prefix, and no deny rule covers the whole prefix."""
        is_allowed = self._allows_any or _has_name_with_prefix(self._allowed, self._allowed_patterns, prefix)
        return is_allowed and not any(each.match(prefix) for each in self._denied_patterns)


def _has_name_with_prefix(names: Iterable[frozenset[str]], patterns: Iterable[Entities], prefix: str) -> bool:
    """Return whether the entities include any name that begins with the prefix."""
    is_longer = any(name.startswith(prefix) for each in names for name in each)
    return is_longer or any(each.match(prefix) for each in patterns)


_UNLIMITED: Final = Grant([_ALL], [])


class Grants(dict[str, Grant]):
    """A user's effective permissions: the grants of roles and tags by action, plus permission patterns."""

    __slots__ = ("_ceilings", "_costs", "consuming", "expressions", "tags", "topics")

    def __init__(
        self,
        rules: Iterable[Rule],
        permissions: VhostPermissions = NO_PERMISSIONS,
        tags: Iterable[str] = (),
        user: str = "",
    ) -> None:
        """Combine the rules, sharing their entity sets to save memory. `user` replaces `{username}`."""
        self.tags = frozenset(tags)
        self.expressions = permissions.expressions
        self.topics: dict[str, TopicExpressions] | TokenTopicPermissions = {
            exchange: expand_topic_variables(each, user) for exchange, each in permissions.topics.items()
        }
        self._costs: dict[str, SearchCost] = {}
        allows = {action.value: [_ALL] for action in ADMINISTRATOR_ACTIONS if ADMINISTRATOR in self.tags}
        denies: dict[str, list[Entities]] = {}
        for action, allowed, denied in rules:
            if allowed.names:
                allows.setdefault(action, []).append(allowed)
            if denied.names:
                denies.setdefault(action, []).append(denied)
        self._ceilings = {
            action: None if any(ANY in each.names for each in denied) else Grant([_ALL], denied)
            for action, denied in denies.items()
        }
        # The expression that suffices for each action of a consumer. Every lease and every ack looks it up.
        own = self.expressions
        self.consuming = {action: own.read for action in _CONSUMING if action not in denies} if own else {}
        super().__init__(
            (action, Grant(allowed, denies.get(action, [])))
            for action, allowed in allows.items()
            if self.grant_unless_denied(action)
        )

    def grant_unless_denied(self, action: str) -> Grant | None:
        """Return a Grant of all names that no role denies for the action, or None if a role denies all names."""
        return self._ceilings.get(action, _UNLIMITED)

    def publish_match_cost(self, exchange: str, routing_key: str) -> int:
        """Estimate the worst-case CPU cost of matching a publish against the permission regexes (R-7)."""
        own, topic = self.expressions, self.topics.get(exchange)
        steps = 0 if own is None else self._match_cost(own.write, exchange)
        return steps if topic is None else steps + self._match_cost(topic.write, routing_key)

    def _match_cost(self, expression: str, name: str) -> int:
        if expression == EVERYTHING:
            return 0
        if (cost := self._costs.get(expression)) is None:
            cost = self._costs[expression] = SearchCost().plus(compile_pattern(expression))
        return cost.steps(name)
