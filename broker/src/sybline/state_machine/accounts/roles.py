"""Roles, including the built-in ones. `grants` combines the roles of a user.

A role can be replaced as a whole, and deleted once no user has it. Built-in roles cannot be changed.
"""

from collections.abc import Iterable, Sequence
from typing import Final, TypeAlias

from sybline.state_machine import versions
from sybline.state_machine.commands import Permission
from sybline.state_machine.permissions.actions import (
    ADMIN_ACTIONS,
    ANY,
    ENTITY_ACTIONS,
    NAMED_ACTIONS,
    Action,
    is_pattern,
    mailbox_pattern,
)


class Entities:
    """The resource names and prefix patterns of an allow or deny rule. Their iteration order is not deterministic."""

    __slots__ = ("_lengths", "names")

    def __init__(self, names: Iterable[str]) -> None:
        self.names = frozenset(names)  # patterns included
        self._lengths = tuple(sorted({len(name) - len(ANY) for name in self.names if is_pattern(name)}))

    @property
    def has_patterns(self) -> bool:
        """Return whether any entity is a prefix pattern."""
        return bool(self._lengths)

    def match(self, name: str) -> bool:
        """Return whether a name matches a pattern. This costs one lookup per pattern length."""
        return any(name[:length] + ANY in self.names for length in self._lengths)


# Most rules have these, so roles share them.
_COMMON: Final[dict[tuple[str, ...], Entities]] = {names: Entities(names) for names in ((), (ANY,))}


def _entities(names: tuple[str, ...]) -> Entities:
    return _COMMON.get(names) or Entities(names)


Rule: TypeAlias = tuple[str, Entities, Entities]  # An action, what is allowed, and what is denied.


class Role:
    """A named set of permissions and how many users have it."""

    __slots__ = ("expressions", "is_built_in", "name", "permissions", "raw", "rules", "user_count")

    def __init__(self, name: str, raw: str, permissions: tuple[Permission, ...], *, is_built_in: bool = False) -> None:
        self.name = name
        self.raw = raw  # the document as it was given
        self.permissions = permissions
        self.is_built_in = is_built_in
        self.expressions: tuple[str, ...] = ()  # See `ReplaceRole`.
        self.user_count = 0  # Its assignments in all virtual hosts.
        self.rules: tuple[Rule, ...] = tuple(
            (each.action, _entities(each.allow), _entities(each.deny)) for each in permissions
        )

    @property
    def has_allows(self) -> bool:
        return any(each.allow for each in self.permissions)

    def denies(self, action: Action) -> bool:
        """Return whether the role has any deny rule for the action."""
        return any(name == action and denied.names for name, _, denied in self.rules)


def has_named_topology_permissions(permissions: Iterable[Permission]) -> bool:
    """Return whether a create, delete, bind or unbind permission lists resource names instead of only `*`.

    Such a permission requires the state version TOPOLOGY_PERMISSIONS.
    """
    return any(each.action in NAMED_ACTIONS and (*each.allow, *each.deny) != (ANY,) for each in permissions)


def has_mailbox_patterns(permissions: Iterable[Permission]) -> bool:
    """Return whether an entry requires the state version MAILBOX_PATTERNS."""
    return any(name == mailbox_pattern(name) for each in permissions for name in each.allow)


def check_permissions(permissions: tuple[Permission, ...], version: int) -> None:
    """Raise ValueError if an action is unknown, appears twice, or has entities that it does not accept."""
    actions = [Action(permission.action) for permission in permissions]
    if len(set(actions)) < len(actions):
        raise ValueError("a role may have only one permission per action")
    for action, permission in zip(actions, permissions, strict=True):
        entities = (*permission.allow, *permission.deny)
        if not entities or not all(entities):
            raise ValueError(f"permission {action} needs at least one resource name, and none may be empty")
        takes_names = action in NAMED_ACTIONS and version >= versions.TOPOLOGY_PERMISSIONS
        if action in ADMIN_ACTIONS and not takes_names and entities != (ANY,):
            raise ValueError(f"permission {action} accepts only *, not resource names")


# --- the built-in ones ---
ROOT: Final = "ROOT"
DENY: Final = "DENY"  # Overrides every allow, so a user with this role is disabled.


def _built_in(name: str, *, allowed: Sequence[Action] = (), denied: Sequence[Action] = ()) -> Role:
    permissions = (
        *(Permission(action.value, (ANY,), ()) for action in allowed),
        *(Permission(action.value, (), (ANY,)) for action in denied),
    )
    return Role(name, "", permissions, is_built_in=True)


def built_in_roles() -> dict[str, Role]:
    """Return the roles that every cluster has, by name (wire contract §9)."""
    every = (*ENTITY_ACTIONS, *ADMIN_ACTIONS)
    roles = (
        _built_in(ROOT, allowed=every),
        _built_in("ADMIN", allowed=(Action.PURGE_QUEUE, Action.REDRIVE_QUEUE, *ADMIN_ACTIONS)),
        _built_in("PRODUCER", allowed=(Action.SUBMIT_MESSAGE, Action.SUBMIT_BATCHED_MESSAGES)),
        _built_in("CONSUMER", allowed=(Action.GET_MESSAGES, Action.ACK, Action.BATCH_ACK)),
        _built_in(DENY, denied=every),
    )
    return {role.name: role for role in roles}
