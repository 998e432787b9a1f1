"""The tables of users, roles and role assignments (U-1 to U-3, wire contract §9).

The rules are in `admin`. The methods here are simple mutations that cannot fail.
"""

from collections.abc import Iterable, Iterator
from typing import Final

from msgspec import msgpack

from sybline import limits
from sybline.state_machine.accounts import roles
from sybline.state_machine.accounts.roles import Grants, Role
from sybline.state_machine.actions import Action
from sybline.state_machine.commands import PasswordHash, Permission
from sybline.state_machine.dedup.operations import Operations
from sybline.state_machine.pages import Capture, PageReader, Table
from sybline.state_machine.versions import Stored

_USERS_PER_PAGE: Final = 64
_ROLES_PER_PAGE: Final = 8  # Role documents may be long.


class UserRow(Stored, frozen=True):
    """A stored user, with its roles in assignment order."""

    name: str
    password: PasswordHash
    epoch: int
    roles: list[str]


class RoleRow(Stored, frozen=True):
    """One role that is not built in."""

    name: str
    raw: str
    permissions: tuple[Permission, ...]


class AccountsPages(Stored, frozen=True):
    """The pages of all accounts."""

    is_bootstrapped: bool
    users: bytes
    roles: bytes
    operations: bytes


class User:
    """One user, which can log in."""

    __slots__ = ("epoch", "grants", "name", "password", "roles")

    def __init__(self, name: str, password: PasswordHash, epoch: int) -> None:
        self.name = name
        self.password = password
        # The log index that set the password. It differs for any two passwords of one user name.
        self.epoch = epoch
        self.roles: dict[str, Role] = {}
        self.grants: Grants | None = None  # Computed lazily from the roles.


_user_decoder = msgpack.Decoder(list[UserRow])
_role_decoder = msgpack.Decoder(list[RoleRow])


def _encode_users(rows: dict[str, User]) -> bytes:
    users = rows.values()
    return msgpack.encode([UserRow(user.name, user.password, user.epoch, list(user.roles)) for user in users])


def _encode_roles(rows: dict[str, Role]) -> bytes:
    return msgpack.encode([RoleRow(role.name, role.raw, role.permissions) for role in rows.values()])


def _decode_roles(page: bytes) -> Iterator[tuple[str, Role]]:
    for stored in _role_decoder.decode(page):
        yield stored.name, Role(stored.name, stored.raw, stored.permissions)


class Accounts:
    """All users and roles."""

    __slots__ = ("_created", "_roles", "_users", "is_bootstrapped", "operations")

    def __init__(self) -> None:
        # The initial administrator was created, even if it was deleted since (U-1).
        self.is_bootstrapped = False
        self._users: Table[str, User] = Table(_USERS_PER_PAGE, _encode_users)
        self._roles = roles.built_in_roles()  # the built-in roles, and those in `_created`
        self._created: Table[str, Role] = Table(_ROLES_PER_PAGE, _encode_roles)
        self.operations = Operations()

    # --- queries ---
    def __len__(self) -> int:
        return len(self._users)

    def __iter__(self) -> Iterator[User]:
        return iter(self._users.values())

    def user(self, name: str) -> User | None:
        """Return a user, or None if it is unknown."""
        return self._users.get(name)

    def role(self, name: str) -> Role | None:
        """Return a role, built in or not, or None if it is unknown."""
        return self._roles.get(name)

    def role_names(self) -> Iterable[str]:
        """Return the names of all roles, the built-in ones first."""
        return self._roles.keys()

    def created_roles(self) -> int:
        """Return how many roles are not built in."""
        return len(self._created)

    def roles_of(self, user: str) -> Iterable[str]:
        """Return the names of a user's roles; an unknown user has none."""
        found = self._users.get(user)
        return () if found is None else found.roles.keys()

    def has_role(self, user: str, role: str) -> bool:
        """Return whether the user exists and has the role."""
        found = self._users.get(user)
        return found is not None and role in found.roles

    def is_last_root(self, user: User) -> bool:
        """Return whether no other user has both ROOT and the permission to unassign roles (U-2)."""
        if roles.ROOT not in user.roles:
            return False
        return not any(self._is_able_root(other) for other in self if other is not user)

    def _is_able_root(self, user: User) -> bool:
        return roles.ROOT in user.roles and Action.UNASSIGN_ROLE in self.grants_of(user.name)

    def would_lock_out(self, role: Role) -> bool:
        """Return whether this new role document, which denies UnassignRole, would deny it to every ROOT user (U-2)."""
        return not any(self._is_able_root(user) for user in self if role.name not in user.roles)

    def grants_of(self, user: str) -> Grants:
        """Return the effective permissions of an existing user. They are cached until the user's roles change."""
        found = self._users[user]
        if found.grants is None:
            found.grants = roles.grants_of(found.roles.values())
        return found.grants

    # --- mutations ---
    def add_user(self, name: str, password: PasswordHash, epoch: int) -> User:
        """Create a user whose name is free."""
        user = User(name, password, epoch)
        self._users.put(name, user)
        return user

    def set_password(self, user: User, password: PasswordHash, epoch: int) -> None:
        """Give a user another password."""
        self._users.changes(user.name)
        user.password = password
        user.epoch = epoch

    def renew_hash(self, user: User, password: PasswordHash) -> None:
        """Replace the user's password hash, and keep its epoch."""
        self._users.changes(user.name)
        user.password = password

    def remove_user(self, user: User) -> None:
        """Remove a user whose sessions have all ended."""
        for role in user.roles.values():
            role.user_count -= 1
        self._users.remove(user.name)

    def add_role(self, role: Role) -> None:
        """Add a role whose name is free."""
        self._roles[role.name] = role
        self._created.put(role.name, role)

    def replace_role(self, role: Role) -> None:
        """Replace the role of the same name, also for the users that have it."""
        role.user_count = self._roles[role.name].user_count
        self._roles[role.name] = role
        self._created.put(role.name, role)
        for user in self:
            if role.name in user.roles:
                user.roles[role.name] = role
                user.grants = None

    def remove_role(self, role: Role) -> None:
        """Remove a role that no user has."""
        del self._roles[role.name]
        self._created.remove(role.name)

    def assign(self, user: User, role: Role) -> None:
        """Give a user a role that it does not have."""
        self._users.changes(user.name)
        user.roles[role.name] = role
        role.user_count += 1
        user.grants = None

    def unassign(self, user: User, role: Role) -> None:
        """Take away a role that the user has."""
        self._users.changes(user.name)
        del user.roles[role.name]
        role.user_count -= 1
        user.grants = None

    # --- checkpoints ---
    def dump(self) -> tuple[bool, bytes, bytes, bytes]:
        """Return everything, in order."""
        return (self.is_bootstrapped, self._users.dump(), self._created.dump(), self.operations.dump())

    def _load_user(self, stored: UserRow) -> User:
        user = User(stored.name, stored.password, stored.epoch)
        for name in stored.roles:
            role = user.roles[name] = self._roles[name]
            role.user_count += 1
        return user

    def capture(self, capture: Capture) -> AccountsPages:
        """Include all accounts and return their page references."""
        return AccountsPages(
            self.is_bootstrapped,
            self._users.capture(capture),
            self._created.capture(capture),
            self.operations.capture(capture),
        )

    @classmethod
    def load_pages(cls, saved: AccountsPages, reader: PageReader) -> "Accounts":
        """Return the accounts in pages."""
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
            assert len(user.roles) <= limits.ROLES_PER_USER_MAX
            for role in user.roles.values():
                assert self._roles[role.name] is role, "no assignment outlives its role"
                user_counts[role.name] += 1
        assert {name: role.user_count for name, role in self._roles.items()} == user_counts
        assert len(self._users) <= limits.USERS_MAX
        assert self.created_roles() <= limits.ROLES_MAX
        if self.is_bootstrapped:
            assert any(map(self._is_able_root, self)), "one user keeps the role ROOT (U-2)"
        else:
            assert not self._users
        self.operations.check_invariants()
