"""Converts the users of an export. Each gets one role, and an existing user keeps its password and its other roles.

A new user gets the password in its password file or in the export, or else RabbitMQ's hash. If it has none of them, it
gets a random password that nobody learns.
"""

import secrets
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from sybline.auth.password_hash_text import write_password_hash
from sybline.auth.rabbitmq_hashes import read_exported_hash
from sybline.auth.rabbitmq_permissions import RoleConverter
from sybline.definitions.file import decode_password, read_password_file
from sybline.definitions.model import Definition, Definitions, InvalidDefinitions
from sybline.definitions.rabbitmq.export import RabbitExport, RabbitTopicPermission, RabbitUser
from sybline.definitions.rabbitmq.omissions import Omission
from sybline.definitions.rabbitmq.topology import RabbitTopology
from sybline.definitions.rules import check_rules
from sybline.exchange_kinds import PREDECLARED
from sybline.state_machine.accounts.roles import ROOT
from sybline.state_machine.versions import IMPORTED_HASHES_SINCE

_ROLE_PREFIX: Final = "rabbitmq."
_CANNOT_LOG_IN: Final = "so it cannot log in yet; set a password with `sybline users set-password NAME`"


@dataclass(frozen=True, slots=True)
class Logins:
    """What the caller of an import has chosen about users."""

    passwords: Mapping[str, str] = field(default_factory=dict, repr=False)  # By user; they replace those of the export.
    with_guest: bool = False


def read_passwords(directory: Path, export: RabbitExport) -> dict[str, str]:
    """Return the passwords in the files of a directory that are named like users of the export.

    Raises:
        InvalidDefinitions: there is no such file, or one cannot be read.
    """
    users = {each.name for each in export.users} | {each.user for each in export.permissions}
    try:
        files = [path for path in directory.iterdir() if path.name in users]
    except OSError as error:
        raise InvalidDefinitions(f"--passwords {directory}: {error.strerror}") from error
    if not files:
        raise InvalidDefinitions(f"--passwords {directory}: no file there is named exactly like a user of the export")
    return {path.name: decode_password(str(path), read_password_file(path)) for path in files}


class RabbitAccounts:
    """The users and roles that a cluster is to have."""

    def __init__(self, export: RabbitExport, topology: RabbitTopology, current: Definitions, logins: Logins) -> None:
        self.users: dict[str, Definition] = {}
        self.roles: dict[str, Definition] = {}
        self.omissions: list[Omission] = []
        self._current = current
        self._passwords = logins.passwords
        self._with_guest = logins.with_guest or "guest" in logins.passwords
        self._queues = topology.queue_names
        self._exchanges = {**PREDECLARED, **{name: each["kind"] for name, each in topology.exchanges.items()}}
        self._internal = [each.name for each in export.exchanges if each.internal]
        self._permissions = {each.user: each for each in export.permissions}
        self._topic_permissions: dict[str, list[RabbitTopicPermission]] = {}
        for each in export.topic_permissions:
            self._topic_permissions.setdefault(each.user, []).append(each)
        named = (*self._permissions, *self._topic_permissions)
        users = {name: RabbitUser(name=name) for name in named} | {each.name: each for each in export.users}
        for name, user in sorted(users.items()):
            try:
                self._add(user)
            except InvalidDefinitions as error:
                self.omissions.append(Omission(f"user {name}", str(error)))

    def _add(self, user: RabbitUser) -> None:
        name, has = user.name, self._current.users.get(user.name)
        role = _ROLE_PREFIX + name
        if name not in self._permissions:
            advice = "if it needs any, use `sybline users add`"
            if has is not None and role in has["roles"]:
                advice = f"it keeps the role {role} of an earlier import until `sybline users unassign`"
            raise InvalidDefinitions(f"it has no permissions in this virtual host; {advice}")
        if name == "guest" and has is None and not self._with_guest:
            raise InvalidDefinitions(
                "RabbitMQ admits it only from localhost by default, and Sybline has no such rule; "
                "to import it anyway, add --guest, or give it a file in --passwords"
            )
        if manager := self._current.managers.get(("users", name)):
            raise InvalidDefinitions(f"the cluster has a user of this name, which belongs to {manager}")
        if has is not None and ROOT in has["roles"]:
            raise InvalidDefinitions(f"the cluster has a user of this name with the role {ROOT}, which stays as it is")
        check_rules("it needs another name", Definitions({}, {}, {name: {}}, {}))
        notes = self._add_role(name, role)
        roles = [each for each in (has["roles"] if has else ()) if each != role]
        self.users[name] = {"roles": [*roles, role] if role in self.roles else roles}
        password = self._passwords.get(name)
        if has is None:
            notes += self._add_password(user, password or user.password)
        elif password or role not in has["roles"]:
            notes.append("it exists and keeps its password; change that with `sybline users set-password NAME`")
        tags = user.tags.split(",") if isinstance(user.tags, str) else user.tags
        if shown := ", ".join(filter(None, map(str.strip, tags))):
            notes.append(
                f"its tags ({shown}) give it no permissions; if it administers Sybline, assign it the role ADMIN"
            )
        if user.limits:
            notes.append("Sybline has no limits per user; the setting amqp.max_connections limits all users together")
        self.omissions += (Omission(f"user {name}", reason, is_partial=True) for reason in notes)

    def _add_password(self, user: RabbitUser, password: str) -> list[str]:
        """Give a new user its password or hash, and return why it cannot log in."""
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
            raise ValueError("the export has no password for it")
        if self._current.state_version < IMPORTED_HASHES_SINCE:
            raise ValueError("a member of an earlier release cannot verify RabbitMQ's password hashes")
        return write_password_hash(read_exported_hash(user.password_hash, user.hashing_algorithm))

    def _add_role(self, user: str, role: str) -> list[str]:
        """Add the role of a user, unless it would be empty or too large, and return where it allows less."""
        converted = RoleConverter(
            self._permissions[user],
            self._topic_permissions.get(user, ()),
            queues=self._queues,
            exchanges=self._exchanges,
            internal=self._internal,
        )
        if converted.rights:
            try:
                check_rules("it gets no role", Definitions({}, {role: converted.rights}, {}, {}))
            except InvalidDefinitions as error:
                return [f"{error}; write one with prefixes, with `sybline roles put`"]
            self.roles[role] = converted.rights
        return [*converted.notes]
