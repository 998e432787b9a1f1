"""The tables of users, roles and role assignments (U-1 to U-3, wire contract §9).

The command handlers in `admin` do the validation. The methods here are simple mutations that cannot fail.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import ClassVar, Final

from msgspec import msgpack

from sybline import limits
from sybline.state_machine import versions
from sybline.state_machine.accounts import roles
from sybline.state_machine.accounts.expressions import NO_PERMISSIONS, VhostPermissions, forget_results
from sybline.state_machine.accounts.grants import Grants
from sybline.state_machine.accounts.roles import Role
from sybline.state_machine.accounts.users import TokenUser, User
from sybline.state_machine.checkpoints.pages import Capture, PageReader, Table
from sybline.state_machine.checkpoints.rows import Expand, expand_rows
from sybline.state_machine.commands import Caller, ClientIdentity, PasswordHash, Permission
from sybline.state_machine.dedup.operations import Operations
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.versions import Stored, without_trailing_defaults
from sybline.state_machine.vhosts.names import DEFAULT_VHOST, principal_of

_USERS_PER_PAGE: Final = 64
_ROLES_PER_PAGE: Final = 8  # Role documents may be long.


class UserRow(Stored, frozen=True):
    """The checkpoint record of a user, with the roles in assignment order."""

    name: str
    password: PasswordHash
    epoch: int
    roles: list[str]
    other_roles: tuple[tuple[int, tuple[str, ...]], ...] = ()  # By virtual host, sorted.
    tags: tuple[str, ...] = ()
    created: int = 0
    has_active_tags: bool = False
    is_provisioned: bool = False
    permissions: tuple[tuple[int, VhostPermissions], ...] = ()  # By virtual host, sorted.
    revision: int = 0
    identities: tuple[ClientIdentity, ...] = ()
    fields_since: ClassVar = {
        **dict.fromkeys(("other_roles", "tags", "created"), versions.VHOSTS),
        **dict.fromkeys(("has_active_tags", "is_provisioned", "permissions"), versions.EVALUATED_PERMISSIONS),
        "revision": versions.REPLACED_HASHES,
        "identities": versions.IDENTITY_LOGINS,
    }


class RoleRow(Stored, frozen=True):
    """The checkpoint record of a custom role. Built-in roles are not stored."""

    name: str
    raw: str
    permissions: tuple[Permission, ...]
    expressions: tuple[str, ...] = ()
    fields_since: ClassVar = {"expressions": 4}


class AccountsPages(Stored, frozen=True):
    """The checkpoint page references of the account tables."""

    is_bootstrapped: bool
    users: bytes
    roles: bytes
    operations: bytes


_user_decoder = msgpack.Decoder(list[UserRow])
_role_decoder = msgpack.Decoder(list[RoleRow])


def _encode_users(rows: dict[str, User]) -> bytes:
    return msgpack.encode([without_trailing_defaults(_to_row(user)) for user in rows.values()])


def _to_row(user: User) -> UserRow:
    others = tuple((vhost, tuple(user.other_roles[vhost])) for vhost in sorted(user.other_roles))
    later = user.has_active_tags, user.is_provisioned, tuple(sorted(user.permissions.items())), user.revision
    return UserRow(
        user.name, user.password, user.epoch, list(user.roles), others, user.tags, user.created, *later, user.identities
    )


def _encode_roles(rows: dict[str, Role]) -> bytes:
    return msgpack.encode(
        [without_trailing_defaults(RoleRow(r.name, r.raw, r.permissions, r.expressions)) for r in rows.values()]
    )


def _decode_roles(page: bytes) -> Iterator[tuple[str, Role]]:
    for stored in _role_decoder.decode(page):
        role = Role(stored.name, stored.raw, stored.permissions)
        role.expressions = stored.expressions
        yield stored.name, role


class Accounts:
    """All users and roles."""

    __slots__ = (
        "_bound",
        "_created",
        "_roles",
        "_scopes",
        "_token_users",
        "_users",
        "expression_bytes",
        "is_bootstrapped",
        "operations",
        "scope_bytes",
    )

    def __init__(self) -> None:
        # The initial administrator was created, even if it was deleted since (U-1).
        self.is_bootstrapped = False
        self._users: Table[str, User] = Table(_USERS_PER_PAGE, _encode_users)
        self._roles = roles.built_in_roles()  # the built-in roles, and those in `_created`
        self._created: Table[str, Role] = Table(_ROLES_PER_PAGE, _encode_roles)
        self.operations = Operations()
        self.expression_bytes = 0  # Of all users.
        self._bound: dict[ClientIdentity, User] = {}
        self._token_users: dict[str, TokenUser] = {}
        self.scope_bytes = 0  # Of all token users.
        self._scopes: dict[str, str] = {}  # The results of `dedup_namespace_of`, by principal.

    # --- queries ---
    def __len__(self) -> int:
        return len(self._users)

    def __iter__(self) -> Iterator[User]:
        return iter(self._users.values())

    def user(self, name: str) -> User | None:
        """Return a user, or None if it is unknown."""
        return self._users.get(name)

    def stored_or_token_user(self, name: str) -> User | None:
        """Like `user`, but also find a `TokenUser`, the temporary user that holds a token's permissions."""
        return self._users.get(name) or self._token_users.get(name)

    def user_of_identity(self, identity: ClientIdentity) -> User | None:
        """Return the user to which a JWT or certificate identity is bound, or None."""
        return self._bound.get(identity)

    def role(self, name: str) -> Role | None:
        """Return a role, built in or not, or None if it is unknown."""
        return self._roles.get(name)

    @property
    def roles_by_name(self) -> Mapping[str, Role]:
        """Return all roles, built in or not."""
        return self._roles

    def token_user_names(self) -> Iterable[str]:
        """Return the names of the temporary users that carry the permissions of JWTs."""
        return self._token_users.keys()

    def role_names(self) -> Iterable[str]:
        """Return the names of all roles, the built-in ones first."""
        return self._roles.keys()

    def custom_role_count(self) -> int:
        """Return how many roles are not built in."""
        return len(self._created)

    def dedup_namespace_of(self, caller: Caller) -> str:
        """Return the name under which the idempotency keys and producers of a caller are stored.

        The name differs between virtual hosts, and between a deleted user and a recreated one. Deleting a user
        therefore need not search the deduplication tables, whose rows expire by themselves (U-3).
        """
        scope = self._scopes.get(caller.principal)
        if scope is None:
            if (user := self.stored_or_token_user(caller.user)) is None:
                return principal_of(caller.account, caller.vhost)
            if len(self._scopes) >= limits.CACHED_PRINCIPALS_MAX:
                self._scopes.clear()
            generation = f":{user.created}" if user.created else ""
            scope = self._scopes[caller.principal] = principal_of(caller.account, caller.vhost) + generation
        return scope

    def has_role(self, user: str, role: str) -> bool:
        """Return whether the user exists and has the role in the default virtual host."""
        found = self.stored_or_token_user(user)
        return found is not None and role in found.roles

    def is_last_root(self, user: User) -> bool:
        """Return whether no other user has both ROOT and the permission to unassign roles (U-2)."""
        if roles.ROOT not in user.roles:
            return False
        return not any(self._is_unrestricted_root(other) for other in self if other is not user)

    def _is_unrestricted_root(self, user: User) -> bool:
        return roles.ROOT in user.roles and Action.UNASSIGN_ROLE in self.grants_of(user.name, DEFAULT_VHOST)

    def would_lock_out_root_users(self, role: Role) -> bool:
        """Return whether this new role document, which denies UnassignRole, would deny it to every ROOT user (U-2)."""
        return not any(self._is_unrestricted_root(user) for user in self if role.name not in user.roles)

    def grants_of(self, user: str, vhost: int) -> Grants:
        """Return the effective permissions of an existing user. They are cached until the user changes."""
        found = self._token_users.get(user) or self._users[user]
        if vhost not in found.grants:
            found.grants[vhost] = found.build_grants(vhost)
        return found.grants[vhost]

    # --- mutations ---
    def add_user(self, name: str, password: PasswordHash, epoch: int, version: int) -> User:
        """Create a user with an unused name. `epoch` is the current log index, and `version` the state version."""
        user = User(name, password, epoch)
        user.created = epoch if version >= versions.USER_GENERATIONS else 0
        self._users.put(name, user)
        return user

    def set_password(self, user: User, password: PasswordHash, epoch: int) -> None:
        """Set a user's password hash and its `epoch`, the log index that serves as the password's version."""
        self._users.get_for_update(user.name)
        user.password = password
        user.epoch, user.revision = epoch, 0

    def replace_hash(self, user: User, password: PasswordHash, revision: int) -> None:
        """Replace the password hash, possibly with that of another password, keeping the user's sessions and leases.

        `revision` identifies this change.
        """
        self.renew_hash(user, password)
        user.revision = revision

    def renew_hash(self, user: User, password: PasswordHash) -> None:
        """Store a rehash of the password without invalidating sessions."""
        self._users.get_for_update(user.name)
        user.password = password

    def set_tags(self, user: User, tags: tuple[str, ...], *, are_active: bool) -> None:
        """Replace the tags of a user."""
        self._users.get_for_update(user.name).tags = tags
        user.has_active_tags = are_active
        user.is_provisioned |= are_active
        user.grants.clear()

    def set_permissions(self, user: User, vhost: int, permissions: VhostPermissions) -> None:
        """Replace a user's permission patterns and topic permissions in a virtual host."""
        self._users.get_for_update(user.name).is_provisioned = True
        self.expression_bytes += permissions.size_bytes - user.permissions.pop(vhost, NO_PERMISSIONS).size_bytes
        if permissions != NO_PERMISSIONS:
            user.permissions[vhost] = permissions
        user.grants.pop(vhost, None)
        forget_results()

    def set_identities(self, user: User, identities: tuple[ClientIdentity, ...]) -> None:
        """Replace a user's JWT and certificate identities. The new ones must not be bound to another user."""
        for each in user.identities:
            del self._bound[each]
        self._users.get_for_update(user.name).identities = tuple(dict.fromkeys(identities))
        self._bound.update(dict.fromkeys(identities, user))

    def put_token_user(self, user: TokenUser) -> None:
        """Add or replace the temporary user that holds a token's permissions."""
        self.remove_token_user(user.name)
        user.resolve_roles(self._roles)
        self._token_users[user.name] = user
        self.scope_bytes += user.size_bytes

    def remove_token_user(self, name: str) -> None:
        """Remove a JWT login's temporary user, if it exists."""
        if (user := self._token_users.pop(name, None)) is not None:
            self.scope_bytes -= user.size_bytes

    def _resolve_token_roles(self) -> None:
        for user in self._token_users.values():
            user.resolve_roles(self._roles)

    def remove_vhost_permissions(self, vhost: int, version: int) -> None:
        """Remove all assignments and permissions in a virtual host that is deleted."""
        for user in self:
            user.grants.pop(vhost, None)
            if vhost in user.permissions:
                self.set_permissions(user, vhost, NO_PERMISSIONS)
            for role in list(user.other_roles.get(vhost, {}).values()):
                self.unassign_role(user, role, vhost, version)

    def remove_user(self, user: User) -> None:
        """Remove a user whose sessions have all ended."""
        for assigned in user.assignments:
            for role in assigned.values():
                role.user_count -= 1
        self.expression_bytes -= user.permission_regex_bytes
        self.set_identities(user, ())
        self._users.remove(user.name)
        self._scopes.clear()

    def add_role(self, role: Role) -> None:
        """Add a role whose name is not in use."""
        self._roles[role.name] = role
        self._created.put(role.name, role)
        self._resolve_token_roles()

    def replace_role(self, role: Role) -> None:
        """Replace the role of the same name, also for the users that have it."""
        role.user_count = self._roles[role.name].user_count
        self._roles[role.name] = role
        self._created.put(role.name, role)
        self._resolve_token_roles()
        for user in self:
            for assigned in user.assignments:
                if role.name in assigned:
                    assigned[role.name] = role
                    user.grants.clear()

    def remove_role(self, role: Role) -> None:
        """Remove a role that no user has."""
        del self._roles[role.name]
        self._created.remove(role.name)
        self._resolve_token_roles()

    def assign_role(self, user: User, role: Role, vhost: int = DEFAULT_VHOST) -> None:
        """Give a user a role that it does not have in a virtual host."""
        self._users.get_for_update(user.name)
        (user.other_roles.setdefault(vhost, {}) if vhost else user.roles)[role.name] = role
        role.user_count += 1
        user.grants.clear()

    def unassign_role(self, user: User, role: Role, vhost: int, version: int) -> None:
        """Take away a role that the user has in a virtual host."""
        self._users.get_for_update(user.name)
        del (user.other_roles[vhost] if vhost else user.roles)[role.name]
        if vhost and not user.other_roles[vhost]:
            del user.other_roles[vhost]
            # Otherwise it would count as a new user, who may connect to the default virtual host.
            user.is_provisioned |= version >= versions.MONOTONIC_PERMISSIONS
        role.user_count -= 1
        user.grants.clear()

    # --- checkpoints ---
    def dump(self, expand: Expand = expand_rows) -> tuple[object, ...]:
        """Return the contents in a canonical form, for comparing states."""
        return (self.is_bootstrapped, expand(self._users), expand(self._created), self.operations.dump(expand))

    def _load_user(self, stored: UserRow) -> User:
        user = User(stored.name, stored.password, stored.epoch)
        user.tags, user.created = stored.tags, stored.created
        user.has_active_tags, user.is_provisioned = stored.has_active_tags, stored.is_provisioned
        user.permissions, user.revision = dict(stored.permissions), stored.revision
        self.expression_bytes += user.permission_regex_bytes
        user.identities = stored.identities
        self._bound.update(dict.fromkeys(user.identities, user))
        user.roles = {name: self._roles[name] for name in stored.roles}
        user.other_roles = {vhost: {name: self._roles[name] for name in names} for vhost, names in stored.other_roles}
        for assigned in user.assignments:
            for role in assigned.values():
                role.user_count += 1
        return user

    def add_to_checkpoint(self, capture: Capture) -> AccountsPages:
        """Add all accounts to a checkpoint, and return their page references."""
        return AccountsPages(
            self.is_bootstrapped,
            self._users.add_to_checkpoint(capture),
            self._created.add_to_checkpoint(capture),
            self.operations.add_to_checkpoint(capture),
        )

    @classmethod
    def load_pages(cls, saved: AccountsPages, reader: PageReader) -> "Accounts":
        """Load the accounts from checkpoint pages."""
        accounts = cls()
        accounts.is_bootstrapped = saved.is_bootstrapped
        accounts._created.load(saved.roles, reader, _decode_roles)
        accounts._roles.update(accounts._created.items())

        def decode(page: bytes) -> Iterator[tuple[str, User]]:
            for stored in _user_decoder.decode(page):
                yield stored.name, accounts._load_user(stored)

        accounts._users.load(saved.users, reader, decode)
        accounts.operations.load(saved.operations, reader)
        return accounts

    def check_invariants(self) -> None:
        """Raise AssertionError when users and roles contradict each other."""
        user_counts = dict.fromkeys(self._roles, 0)
        for name, user in self._users.items():
            assert user.name == name
            assert max(map(len, user.assignments)) <= limits.ROLES_PER_USER_MAX
            for role in (role for assigned in user.assignments for role in assigned.values()):
                assert self._roles[role.name] is role, "no assignment outlives its role"
                user_counts[role.name] += 1
        assert {name: role.user_count for name, role in self._roles.items()} == user_counts
        assert self.expression_bytes == sum(user.permission_regex_bytes for user in self)
        assert self._bound == {each: user for user in self for each in user.identities}
        assert len(self._users) <= limits.USERS_MAX
        assert self.custom_role_count() <= limits.ROLES_MAX * (100 + limits.RESERVE_PERCENT) // 100
        if self.is_bootstrapped:
            assert any(map(self._is_unrestricted_root, self)), "one user keeps the role ROOT (U-2)"
        else:
            assert not self._users
        self.operations.check_invariants()
