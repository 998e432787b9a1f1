"""Converts the users of a RabbitMQ export, with their permission regexes and tags. Existing users keep their roles.

A new user gets the password in its password file or in the export, or else RabbitMQ's hash. If it has none of them, it
gets a random password that nobody learns.
"""

import re
import secrets
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import quote

from sybline.auth.password_hash_text import write_password_hash
from sybline.auth.rabbitmq_hashes import read_exported_hash
from sybline.auth.rabbitmq_permissions import SHARED_ROLE_PREFIX, might_contain_topic_permissions
from sybline.conventions.identities import CERTIFICATES
from sybline.definitions.file import decode_password, read_password_file
from sybline.definitions.model import EXPRESSIONS, Definition, Definitions, InvalidDefinitions
from sybline.definitions.rabbitmq.export import (
    RabbitExport,
    RabbitPermission,
    RabbitTopicPermission,
    RabbitUser,
    RabbitVhost,
    split_tags,
)
from sybline.definitions.rabbitmq.omissions import Omission
from sybline.definitions.rabbitmq.topology import RabbitTopology
from sybline.definitions.rules import check_rules
from sybline.state_machine.accounts.expressions import escape_name
from sybline.state_machine.accounts.roles import ROOT
from sybline.state_machine.commands import Expressions, Permission
from sybline.state_machine.permissions.actions import ADMINISTRATOR, MONITORING

_ACCESS_KEYS: Final = ("roles", "permissions", "topic_permissions")
_SUBJECT: Final = re.compile(r"[A-Za-z]+=.*[, /]")  # Such as CN=shop,O=Acme.
_NOT_IN_NAMES: Final = re.compile(r"[^\w.=@+-]", re.ASCII)
_NEVER_MATCHES: Final = "(?!)"
_CANNOT_LOG_IN: Final = "so it cannot log in yet; set a password with `sybline users set-password NAME`"


@dataclass(frozen=True, slots=True)
class UserImportOptions:
    """The options of an import that concern users and passwords."""

    passwords: Mapping[str, str] = field(default_factory=dict, repr=False)  # By user; they replace those of the export.
    with_guest: bool = False
    with_all: bool = False  # Also the users without permissions, because the whole broker is imported.


def read_passwords(directory: Path, export: RabbitExport) -> dict[str, str]:
    """Return the passwords by user, read from the files in `directory` that are named after users of the export.

    Raises:
        InvalidDefinitions: there is no such file, or one cannot be read.
    """
    users = {each.name for each in export.users} | {each.user for vhost in export.vhosts for each in vhost.permissions}
    try:
        files = [path for path in directory.iterdir() if path.name in users]
    except OSError as error:
        raise InvalidDefinitions(f"--passwords {directory}: {error.strerror}") from error
    if not files:
        raise InvalidDefinitions(f"--passwords {directory}: no file there is named exactly like a user of the export")
    return {path.name: decode_password(str(path), read_password_file(path)) for path in files}


class ConvertedVhost(NamedTuple):
    """A virtual host of an export, with its current and its desired definitions."""

    export: RabbitVhost
    current: Definitions
    topology: RabbitTopology


class RabbitAccounts:
    """Converts an export's users to the users to import. The key "" means the default virtual host."""

    def __init__(
        self,
        users: Sequence[RabbitUser],
        vhosts: Mapping[str, ConvertedVhost],
        current: Definitions,
        logins: UserImportOptions,
    ) -> None:
        self.users: dict[str, Definition] = {}  # with their roles in the default virtual host
        self.assignments: dict[str, dict[str, Definition]] = {name: {} for name in vhosts}  # in the others
        self.omissions: list[Omission] = []
        self._vhosts = vhosts
        self._current = current
        self._with_all = logins.with_all
        self._passwords = logins.passwords
        self._with_guest = logins.with_guest or "guest" in logins.passwords
        self._permissions: dict[str, dict[str, RabbitPermission]] = {}  # by user and virtual host
        self._topics: dict[str, dict[str, list[RabbitTopicPermission]]] = {}  # the same
        for name, vhost in vhosts.items():
            for topic in vhost.export.topic_permissions:
                self._topics.setdefault(topic.user, {}).setdefault(name, []).append(topic)
            for each in vhost.export.permissions:
                self._permissions.setdefault(each.user, {})[name] = each
        named = (*self._permissions, *self._topics)
        self._exported = {name: RabbitUser(name=name) for name in named} | {each.name: each for each in users}
        for name, user in sorted(self._exported.items()):
            try:
                if _SUBJECT.match(name) and not (user.password or user.password_hash):
                    self._add_certificate_user(user)
                else:
                    self._add_user(user)
            except InvalidDefinitions as error:
                self.omissions.append(Omission(f"user {name}", str(error)))

    def _add_certificate_user(self, user: RabbitUser) -> None:
        """Add a user named by a certificate subject.

        A subject is not a valid user name, so it is bound as an identity to a user with a sanitized name.
        """
        subject, users = user.name, self._current.users
        bound = [name for name, each in users.items() if subject in each.get("identities", {}).get(CERTIFICATES, ())]
        name = bound[0] if bound else _NOT_IN_NAMES.sub("_", subject)
        if name in self._exported or name in self.users or (name in users and not bound):
            advice = "add another user, and bind the certificate with `sybline users set-identities --certificate-name`"
            raise InvalidDefinitions(f"the user name for this certificate, {name}, is already taken; {advice}")
        identities = {"identities": {CERTIFICATES: [subject]}}
        check_rules("it needs another name", Definitions({}, {}, {name: identities}, {}))
        self._permissions[name], self._topics[name] = self._permissions.get(subject, {}), self._topics.get(subject, {})
        self._add_user(RabbitUser(name=name, tags=user.tags, limits=user.limits), needs_password=False)
        if not bound:
            self.users[name] |= identities
            self._note_partial_import(
                subject, "", f"its certificate is bound to the user {name}; set tls.client_login to use it"
            )

    def _add_user(self, user: RabbitUser, *, needs_password: bool = True) -> None:
        name, has, tags = user.name, self._current.users.get(user.name), split_tags(user.tags)
        permissions, earlier = self._permissions.get(name, {}), self._find_existing_permissions(name)
        topics = self._topics.get(name, {})
        notes = [note for key, note in earlier.items() if key not in permissions]
        is_global = MONITORING in tags or ADMINISTRATOR in tags
        if not (permissions or topics or is_global or self._with_all):
            advice = notes[0] if notes else "if it needs any, use `sybline users create`"
            raise InvalidDefinitions(f"the user has no permissions in any imported virtual host; {advice}")
        self._check_user(name, has, tags)
        self.users[name] = _find_access(self._current, name)
        for key in {**permissions, **topics}:
            access = self._convert_access(name, key)
            (self.assignments[key] if key else self.users)[name] = access
        password = self._passwords.get(name)
        if has is None and needs_password:
            notes += self._add_password(user, password or user.password or "")
        elif has is not None and (password or not (earlier or has.get("tags"))):
            notes.append("it exists and keeps its password; change that with `sybline users set-password NAME`")
        self._add_tags(name, (has or {}).get("tags", []), tags)
        if has is None and not (permissions or topics or tags):
            # A user whose tags were never set may connect to the default virtual host.
            self.users[name] |= {"tags": [], "activates_tags": True}
        if user.limits:
            notes.append("Sybline has no limits per user; limit its virtual host, or set amqp.max_connections")
        self._note_partial_import(name, "", *notes)

    def _note_partial_import(self, user: str, key: str, *reasons: str) -> None:
        self.omissions += (Omission(f"user {user}", each, is_partial=True).in_vhost(key) for each in reasons)

    def _find_existing_permissions(self, name: str) -> dict[str, str]:
        """Return the virtual hosts where a user already has RabbitMQ-style permissions, each with a removal hint."""
        found = {}
        for key, vhost in self._vhosts.items():
            has = _find_access(vhost.current, name)
            for role in (role for role in has["roles"] if _is_imported_role(role, name, key)):
                found[key] = f"it keeps the role {role} of an earlier import until `sybline users unassign`"
            if "permissions" in has:
                where = key or self._current.default_vhost
                found[key] = f"it keeps its permissions in virtual host {where} until `sybline users clear-permissions`"
        return found

    def _add_tags(self, name: str, old: list[str], tags: list[str]) -> None:
        """Add the exported tags to a user. Existing tags are kept, except those that are stored as inactive."""
        inactive = self._current.inactive_tags.get(name, frozenset())
        if tags:
            self.users[name]["tags"] = [*dict.fromkeys((*(each for each in old if each not in inactive), *tags))]
        if inactive:
            self.users[name]["activates_tags"] = True

    def _convert_access(self, name: str, key: str) -> Definition:
        """Return a user's desired permissions in virtual host `key`. Topic permissions not in the export stay."""
        vhost = self._vhosts[key]
        access = _find_access(vhost.current, name)
        is_renamed = vhost.export.name not in ("", key or self._current.default_vhost)
        for each in self._topics.get(name, {}).get(key, ()):
            topic = {"write": each.write, "read": each.read}
            if each.user != name:
                topic = {side: value.replace("{username}", escape_name(each.user)) for side, value in topic.items()}
            if is_renamed:  # Clients keep their routing keys.
                topic = {
                    side: value.replace("{vhost}", escape_name(vhost.export.name)) for side, value in topic.items()
                }
            usable = {each.exchange: self._replace_invalid_patterns(name, key, topic, each.exchange)}
            access["topic_permissions"] = access.get("topic_permissions", {}) | usable
        if (permission := self._permissions.get(name, {}).get(key)) is None:
            return access
        translated = [
            role for role in access["roles"] if role in self._current.expressions or _is_imported_role(role, name, key)
        ]
        for role in (role for role in translated if self._may_embed_topic_permissions(role, access)):
            remedy = "import RabbitMQ's own export, or run `sybline users clear-permissions` first"
            self._note_partial_import(
                name, key, f"it keeps the role {role}, which has topic permissions that the file lacks; {remedy}"
            )
            return access
        expressions = self._replace_invalid_patterns(
            name, key, {side: getattr(permission, side) for side in EXPRESSIONS}
        )
        return access | {
            "roles": [role for role in access["roles"] if role not in translated],
            "permissions": expressions,
        }

    def _may_embed_topic_permissions(self, role: str, access: Definition) -> bool:
        if role.startswith(SHARED_ROLE_PREFIX) or (expressions := self._current.expressions.get(role)) is None:
            return False
        permissions = _to_permissions(self._current.roles[role])
        return might_contain_topic_permissions(
            permissions, Expressions(**expressions), (), access.get("topic_permissions", ())
        )

    def _replace_invalid_patterns(
        self, name: str, key: str, expressions: Definition, exchange: str | None = None
    ) -> Definition:
        """Replace each permission regex that members would reject by one that allows nothing, and report it."""
        usable = dict(expressions)
        for side, expression in expressions.items():
            alone = dict.fromkeys(expressions, "") | {side: expression}
            user = {"permissions": alone} if exchange is None else {"topic_permissions": {exchange: alone}}
            try:
                check_rules(f"its {side} expression {expression} allows nothing", Definitions({}, {}, {name: user}, {}))
            except InvalidDefinitions as error:
                self._note_partial_import(name, key, str(error))
                usable[side] = _NEVER_MATCHES
        return usable

    def _check_user(self, name: str, has: Definition | None, tags: list[str]) -> None:
        if name == "guest" and has is None and not self._with_guest:
            raise InvalidDefinitions(
                "RabbitMQ allows guest only from localhost by default, and Sybline has no such rule; "
                "to import it anyway, add --guest, or give it a file in --passwords"
            )
        if manager := self._current.managers.get(("users", name)):
            raise InvalidDefinitions(f"the user already exists and is managed by {manager}")
        if has is not None and ROOT in has["roles"]:
            raise InvalidDefinitions(f"the user already exists with the role {ROOT}, and was not changed")
        check_rules("it needs another name or fewer tags", Definitions({}, {}, {name: {"tags": tags}}, {}))

    def _add_password(self, user: RabbitUser, password: str) -> list[str]:
        """Give a new user its password or hash. If the user will be unable to log in, return the reason."""
        defined = self.users[user.name]
        if password:
            defined["password"] = password
            return []
        try:
            defined["password_hash"] = self._read_hash(user)
        except ValueError as error:
            defined["password"] = secrets.token_urlsafe()
            return [f"{error}, {_CANNOT_LOG_IN}"]
        return []

    def _read_hash(self, user: RabbitUser) -> str:
        if not user.password_hash:
            raise ValueError("the export has no password for this user")
        return write_password_hash(read_exported_hash(user.password_hash, user.hashing_algorithm))


def _find_access(current: Definitions, user: str) -> Definition:
    return {"roles": []} | {key: value for key, value in current.users.get(user, {}).items() if key in _ACCESS_KEYS}


def _to_permissions(rights: Definition) -> tuple[Permission, ...]:
    return tuple(
        Permission(action, tuple(each.get("allow", ())), tuple(each.get("deny", ()))) for action, each in rights.items()
    )


def _is_imported_role(role: str, user: str, vhost: str) -> bool:
    """Return whether a stored role is one into which an import once translated the user's regexes."""
    if not vhost:
        return role == f"rabbitmq.{user}"
    return role == f"rabbitmq/{quote(vhost, safe='')}/{user}" or role.startswith(SHARED_ROLE_PREFIX)
