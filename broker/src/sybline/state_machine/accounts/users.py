"""User records: stored users, and temporary users that carry the permissions of a JWT."""

from collections.abc import Callable, Mapping
from typing import Final

from msgspec import msgpack

from sybline.state_machine.accounts import roles
from sybline.state_machine.accounts.expressions import EVERYTHING, NO_PERMISSIONS, VhostPermissions
from sybline.state_machine.accounts.grants import Grants
from sybline.state_machine.accounts.roles import Role
from sybline.state_machine.accounts.scopes import TokenTopicPermissions, merge_scope_patterns, select_scopes
from sybline.state_machine.commands import ClientIdentity, PasswordHash, Scope, TokenPermissions
from sybline.state_machine.permissions.actions import CLUSTER_ACTIONS, IMPERSONATOR, MANAGEMENT_TAGS, MONITORING

_LATER_TAGS: Final = MANAGEMENT_TAGS - {MONITORING} | {IMPERSONATOR}
_UNUSABLE: Final = PasswordHash("", b"", 0, 0, 0, b"")


class User:
    """One user, which can log in."""

    __slots__ = (
        "created",
        "epoch",
        "grants",
        "has_active_tags",
        "identities",
        "is_provisioned",
        "name",
        "other_roles",
        "password",
        "permissions",
        "revision",
        "roles",
        "tags",
    )

    def __init__(self, name: str, password: PasswordHash, epoch: int) -> None:
        self.name = name
        self.password = password
        # The log index that set the password. It differs for any two passwords of one user name.
        self.epoch = epoch
        self.revision = 0  # The log index that last replaced the hash within this epoch (U-7).
        self.created = 0  # The log index that created it, if that was in state version 4 or later.
        self.identities: tuple[ClientIdentity, ...] = ()  # They log in as this user (J-1).
        self.tags: tuple[str, ...] = ()
        self.has_active_tags = False  # They were set since all tags take effect.
        self.is_provisioned = False  # It has only the access that it is given, unlike a new user.
        self.permissions: dict[int, VhostPermissions] = {}  # By virtual host. None of these is empty.
        self.roles: dict[str, Role] = {}  # Those in the default virtual host.
        self.other_roles: dict[int, dict[str, Role]] = {}  # By virtual host. None of these is empty.
        self.grants: dict[int, Grants] = {}  # By virtual host, computed lazily.

    def roles_in(self, vhost: int) -> Mapping[str, Role]:
        """Return the roles that are assigned in a virtual host."""
        return self.other_roles.get(vhost, {}) if vhost else self.roles

    def effective_roles(self, vhost: int) -> list[Role]:
        """Return the roles assigned in a virtual host, plus ROOT and DENY, which apply in all of them (V-3)."""
        everywhere = (self.roles[name] for name in (roles.ROOT, roles.DENY) if vhost and name in self.roles)
        return [*self.roles_in(vhost).values(), *everywhere]

    def permissions_in(self, vhost: int) -> VhostPermissions:
        """Return the user's permission patterns and topic permissions in a virtual host."""
        return self.permissions.get(vhost, NO_PERMISSIONS)

    @property
    def permission_regex_bytes(self) -> int:
        return sum([each.size_bytes for each in self.permissions.values()])

    @property
    def inactive_tags(self) -> tuple[str, ...]:
        """Return the tags that release 0.4.0 stored without enforcing. Setting the user's tags again activates them."""
        return () if self.has_active_tags else tuple(each for each in self.tags if each in _LATER_TAGS)

    def build_grants(self, vhost: int) -> Grants:
        """Return the user's effective permissions. Cluster-wide ones come only from the default virtual host."""
        effective = self.effective_roles(vhost)
        rules = [rule for role in effective for rule in role.rules if rule[0] not in CLUSTER_ACTIONS]
        rules += [rule for role in self.roles.values() for rule in role.rules if rule[0] in CLUSTER_ACTIONS]
        tags = () if roles.DENY in self.roles else {*self.tags}.difference(self.inactive_tags)
        return Grants(rules, self.permissions_in(vhost), tags, self.name)

    @property
    def assignments(self) -> tuple[dict[str, Role], ...]:
        """Return the user's roles in each virtual host."""
        return self.roles, *self.other_roles.values()


class TokenUser(User):
    """A per-session user built from the claims of a token whose subject maps to no stored user (J-2).

    It is not shared between sessions, because tokens of one subject may have different scopes.
    """

    __slots__ = ("_claimed", "_vhost_name", "size_bytes")

    def __init__(self, name: str, claimed: TokenPermissions, vhost_name: Callable[[int], str | None]) -> None:
        """`vhost_name` returns None for a virtual host that does not exist."""
        super().__init__(name, _UNUSABLE, 0)
        self._claimed, self._vhost_name = claimed, vhost_name
        self.size_bytes = len(msgpack.encode(claimed))
        self.tags = claimed.tags
        self.has_active_tags = self.is_provisioned = True

    @property
    def has_scopes(self) -> bool:
        return bool(self._claimed.scopes or self.tags)

    def resolve_roles(self, existing: Mapping[str, Role]) -> None:
        """Look up the token's role names in `existing`. Call this again after any role has changed."""
        if self._claimed.roles:
            self.roles, self.other_roles, self.grants = {}, {}, {}
        for vhost, name in self._claimed.roles:
            if name in existing:
                (self.other_roles.setdefault(vhost, {}) if vhost else self.roles)[name] = existing[name]

    def _scopes_in(self, vhost: int) -> list[Scope]:
        name = self._vhost_name(vhost) if vhost else self._claimed.default_vhost
        return [] if name is None else select_scopes(self._claimed.scopes, name)

    def permissions_in(self, vhost: int) -> VhostPermissions:
        if vhost not in self.permissions and (scopes := self._scopes_in(vhost)):
            self.permissions[vhost] = VhostPermissions(merge_scope_patterns(scopes))
        return super().permissions_in(vhost)

    def build_grants(self, vhost: int) -> Grants:
        grants, scopes = super().build_grants(vhost), self._scopes_in(vhost)
        if any(each.key != EVERYTHING for each in scopes):
            grants.topics = TokenTopicPermissions(scopes)
        return grants
