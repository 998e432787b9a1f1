"""Commands that manage users and roles. Their msgpack tags are 32 to 47."""

from typing import ClassVar, TypeAlias

from sybline.state_machine import versions
from sybline.state_machine.commands.base import Caller, ClientIdentity, Command, Owner, PasswordHash
from sybline.state_machine.versions import Stored


class BootstrapAdmin(Command, frozen=True, tag=32):
    """Create the initial administrator, unless the cluster has ever had one (U-1)."""

    username: str
    password: PasswordHash
    since = 1


class NewRole(Stored, frozen=True):
    """A role that is created by the command that assigns it. The fields are those of CreateRole."""

    name: str
    raw: str
    permissions: tuple["Permission", ...]


class CreateUser(Command, frozen=True, tag=33):
    caller: Caller
    username: str
    password: PasswordHash
    # The epoch at which the API found this to be the user's password (G-4), or 0 if it did not check.
    same_as_epoch: int = 0
    roles: tuple[str, ...] = ()  # It gets these in the caller's virtual host, or is not created.
    new_role: NewRole | None = None  # It is one of `roles`.
    since = 1
    fields_since: ClassVar = {
        "same_as_epoch": 1,
        "roles": versions.CHANGES_OF_ROLES,
        "new_role": versions.PERSONAL_ROLES,
    }


class DeleteUser(Command, frozen=True, tag=34):
    caller: Caller
    username: str
    with_personal_roles: bool = False
    since = 1
    fields_since: ClassVar = {"with_personal_roles": versions.PERSONAL_ROLES}


class ChangePassword(Command, frozen=True, tag=35):
    """Change the caller's own password. The API has verified the old one at the password version `checked_epoch`.

    `already_current` means that the API found the *new* password to be set already, as when a client retries (G-4).
    """

    caller: Caller
    password: PasswordHash
    checked_epoch: int
    already_current: bool = False
    since = 1
    fields_since: ClassVar = {"already_current": 1}


class RenewPasswordHash(Command, frozen=True, tag=40):
    """Store a new hash of the same password, if its version is still `epoch`. Sessions stay open."""

    username: str
    epoch: int
    password: PasswordHash
    revision: int = 0  # See `User.revision`.
    since = 2
    fields_since: ClassVar = {"revision": versions.REPLACED_HASHES}


class SetPassword(Command, frozen=True, tag=41):
    """Set another user's password without the old one. That user's sessions end, unless `keeps_sessions` is set."""

    caller: Caller
    username: str
    password: PasswordHash
    keeps_sessions: bool = False  # The password may be the same, with another salt, so they stay instead (U-7).
    since = 2
    fields_since: ClassVar = {"keeps_sessions": versions.REPLACED_HASHES}


class CreateRole(Command, frozen=True, tag=36):
    """Store a role document. `raw` is its text; the API has parsed `permissions` from it."""

    caller: Caller
    name: str
    raw: str
    permissions: tuple["Permission", ...]
    # An entity is a pattern, which release 0.1.0 would read as a name. The field only requires state version 2.
    has_patterns: bool = False
    has_names: bool = False  # See `roles.has_named_topology_permissions`. The field only requires state version 3.
    has_mailboxes: bool = False  # Likewise for `roles.has_mailbox_patterns`.
    since = 1
    fields_since: ClassVar = {"has_patterns": 2, "has_names": 3, "has_mailboxes": versions.MAILBOX_PATTERNS}


class ReplaceRole(Command, frozen=True, tag=42):
    """Replace the role of this name (A-6). The fields are those of CreateRole."""

    caller: Caller
    name: str
    raw: str
    permissions: tuple["Permission", ...]
    has_names: bool = False
    expressions: tuple[str, ...] = ()  # RabbitMQ's, if `permissions` are their translation. No rule reads them.
    has_mailboxes: bool = False
    expected: tuple["Permission", ...] | None = None  # If set, only a role with these permissions is replaced.
    since = 2
    fields_since: ClassVar = {
        "has_names": 3,
        "expressions": 4,
        "has_mailboxes": versions.MAILBOX_PATTERNS,
        "expected": versions.PERSONAL_ROLES,
    }


class Permission(Stored, frozen=True):
    """A role's allow and deny lists for one action. Actions without a named resource use `*`."""

    action: str
    allow: tuple[str, ...]  # "*" matches any entity. From version 2 on, "a*" matches a prefix.
    deny: tuple[str, ...]


class DeleteRole(Command, frozen=True, tag=37):
    caller: Caller
    name: str
    since = 1


class AssignRole(Command, frozen=True, tag=38):
    """Give a user a role in the caller's virtual host."""

    caller: Caller
    username: str
    role: str
    new_role: NewRole | None = None  # It has the name `role`.
    since = 1
    fields_since: ClassVar = {"new_role": versions.PERSONAL_ROLES}


class UnassignRole(Command, frozen=True, tag=39):
    caller: Caller
    username: str
    role: str
    since = 1


class ChangeRoles(Command, frozen=True, tag=54):
    """Assign and unassign roles of a user, all or none."""

    caller: Caller
    username: str
    assign: tuple[str, ...]
    unassign: tuple[str, ...]
    since = versions.CHANGES_OF_ROLES


class SetUserTags(Command, frozen=True, tag=45):
    caller: Caller
    username: str
    tags: tuple[str, ...]
    since = 4


class Expressions(Stored, frozen=True):
    """RabbitMQ's permissions in a virtual host: regular expressions for the names of queues and exchanges."""

    configure: str
    write: str
    read: str


class TopicExpressions(Stored, frozen=True):
    """RabbitMQ's topic permissions on an exchange: regular expressions for routing keys."""

    write: str
    read: str
    vhost_name: str  # The value of `{vhost}` in them. The state does not know the name of the default one.


class SetPermissions(Command, frozen=True, tag=46):
    """Replace or remove a user's permission patterns in the caller's virtual host (A-8)."""

    caller: Caller
    username: str
    expressions: Expressions | None
    since = versions.EVALUATED_PERMISSIONS


class SetTopicPermissions(Command, frozen=True, tag=47):
    """Replace or remove the topic permissions of a user on an exchange of the caller's virtual host (A-9)."""

    caller: Caller
    username: str
    exchange: str
    expressions: TopicExpressions | None
    since = versions.EVALUATED_PERMISSIONS


class ApplyUser(Command, frozen=True, tag=43):
    """Create or update a controller-managed user (M-3, M-4). `raw` and `permissions` define its per-user role."""

    caller: Caller
    username: str
    owner: Owner
    expected_owner: str
    roles: tuple[str, ...]
    raw: str
    permissions: tuple[Permission, ...]
    password: PasswordHash | None  # With None or the user's current hash, the password stays.
    password_version: str
    grace_ms: int
    identities: tuple[ClientIdentity, ...] = ()  # They replace the user's whenever `password` is given.
    has_mailboxes: bool = False  # As in CreateRole.
    since = 3
    fields_since: ClassVar = {"identities": versions.IDENTITY_LOGINS, "has_mailboxes": versions.MAILBOX_PATTERNS}


class ReleaseUser(Command, frozen=True, tag=44):
    """Remove a user's owner, or with `delete` the user itself, provided the owner is `expected_owner` (M-5)."""

    caller: Caller
    username: str
    expected_owner: str
    delete: bool
    since = 3


AccountCommand: TypeAlias = (
    BootstrapAdmin
    | CreateUser
    | DeleteUser
    | ChangePassword
    | RenewPasswordHash
    | SetPassword
    | CreateRole
    | ReplaceRole
    | DeleteRole
    | AssignRole
    | UnassignRole
    | ChangeRoles
    | SetUserTags
    | SetPermissions
    | SetTopicPermissions
    | ApplyUser
    | ReleaseUser
)
