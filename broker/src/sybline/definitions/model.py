"""The definitions of a cluster as plain data: built from the cluster's responses, and exported.

queues:
  orders: {routing_keys: [orders], max_messages: 100000, max_attempts: 5, dead_letters: true, producers: [shop]}
  prices: {message_ttl_ms: 30000, overflow: drop_oldest}
  orders-dlq: {max_messages: 500000, consumers: [support]}
exchanges:
  events: {kind: topic, bindings: [{routing_key: "orders.#", queue: orders}]}
roles:
  clerk: {GetMessages: {allow: ["orders*"]}}
users:
  shop: {roles: [clerk], password_file: shop.txt}
settings:
  queues.lease_s: 60

In memory and in exports, a limit has its released key (`Limit.key`), and other options are left out while they have
their defaults. So release 0.2.0 can read the export of a cluster that uses only what it knows.
"""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Final

from google.protobuf.message import Message

from sybline import limits
from sybline.exchange_kinds import kind_from_proto
from sybline.queue_options import LIMITS, QueueOptions, count_messages
from sybline.role_names import own_role
from sybline.v1 import accounts_pb2, admin_pb2, exchanges_pb2, queues_pb2

Definition = dict[str, Any]

SECTIONS: Final = ("queues", "exchanges", "roles", "users", "settings")
SIDES: Final = ("producers", "consumers")  # of an access list
DEAD_LETTER_LIMITS: Final = tuple(each.key for each in LIMITS if each.applies_to_dead_letters)
LIMIT_KEYS: Final = tuple(each.key for each in LIMITS)
OWNER_LIMITS: Final = tuple(each.key for each in LIMITS if not each.applies_to_dead_letters)


class InvalidDefinitions(Exception):
    """Definitions cannot be used. The text is one line with the place and the reason."""


@dataclass(frozen=True, slots=True)
class Change:
    """One call that brings a cluster closer to a file."""

    action: str  # such as "limits of queue orders"
    method: str
    request: Message = field(repr=False)  # may have a password
    details: str = ""  # old and new values, or what a deletion destroys

    @property
    def text(self) -> str:
        """Return the line of a diff."""
        return f"{self.action} ({self.details})" if self.details else self.action

    @property
    def is_deletion(self) -> bool:
        """Return whether it deletes a queue, an exchange, a user or a role."""
        return self.method.rpartition(".")[2].startswith("Delete")


@dataclass(frozen=True, slots=True)
class Definitions:
    """The queues, exchanges, roles, users and settings of a cluster or a file, by name."""

    queues: dict[str, Definition]
    roles: dict[str, Definition]
    users: dict[str, Definition] = field(repr=False)  # with passwords or their hashes
    settings: dict[str, str]
    exchanges: dict[str, Definition] = field(default_factory=dict)
    # Only of a file:
    sections: frozenset[str] = frozenset()  # the sections that it has; the others are left alone
    # Only of a cluster:
    chosen: frozenset[str] = frozenset()  # the settings that an administrator set
    stored: Mapping[str, int] = field(default_factory=dict)  # the number of messages in each queue
    pepper_ids: frozenset[str] = frozenset()  # its peppers, as password hashes name them; empty if unknown
    state_version: int = 0  # determines which commands all its members support
    # The controllers that manage objects, by section and name. No file changes or deletes these objects.
    managers: Mapping[tuple[str, str], str] = field(default_factory=dict)

    def without(self, managers: Mapping[tuple[str, str], str]) -> "Definitions":
        """Return these definitions without the objects that controllers manage."""
        queues, exchanges, roles, users = (
            {name: each for name, each in getattr(self, section).items() if (section, name) not in managers}
            for section in ("queues", "exchanges", "roles", "users")
        )
        return replace(self, queues=queues, exchanges=exchanges, roles=roles, users=users)

    def with_exchanges(
        self, exchanges: Iterable[exchanges_pb2.Exchange], bindings: Iterable[exchanges_pb2.Binding]
    ) -> "Definitions":
        """Return these definitions with the exchanges that are not auto-delete.

        A binding is left out if one of its ends is not among them.
        """
        defined: dict[str, Definition] = {}
        managers = dict(self.managers)
        for each in exchanges:
            if each.auto_delete:
                managers["exchanges", each.name] = "the program that declared it"
                continue
            # Over AMQP, an exchange can be its own alternate. That has no effect, and CreateExchange rejects it.
            alternate = {"alternate": each.alternate} if each.alternate not in ("", each.name) else {}
            internal = {"internal": True} if each.internal else {}
            defined[each.name] = {"kind": kind_from_proto(each.kind), **alternate, **internal, "bindings": []}
        for binding in bindings:
            fields = {
                "routing_key": binding.routing_key,
                "queue": binding.queue,
                "exchange": binding.destination_exchange,
            }
            if binding.exchange in defined and (binding.queue in self.queues or fields["exchange"] in defined):
                defined[binding.exchange]["bindings"].append({key: value for key, value in fields.items() if value})
        return replace(self, exchanges=defined, managers=managers)

    def find_owner(self, queue: str) -> str | None:
        """Return the queue whose dead-letter queue has this name, if there is one."""
        owner = queue.removesuffix(limits.DEAD_LETTER_SUFFIX)
        return owner if owner != queue and self.queues.get(owner, {}).get("dead_letters") else None

    def as_content(self) -> dict[str, Any]:
        """Return the content of a file that describes this cluster."""
        settings = {name: _export_setting(value) for name, value in self.settings.items()}
        queues = {}
        for name, queue in self.queues.items():
            owner = self.find_owner(name)
            if owner is None:
                # "No limit" must be written only where the settings would give the queue one.
                implied = [key for key in LIMIT_KEYS if queue[key] == 0 and not settings.get(f"queues.{key}")]
                queues[name] = {key: value for key, value in queue.items() if key not in implied}
            elif not _is_implied(queue, self.queues[owner]):
                queues[name] = {key: value for key, value in queue.items() if key not in OWNER_LIMITS and value != []}
        exchanges = {"exchanges": self.exchanges} if self.exchanges else {}  # release 0.2.0 rejects the section
        return {"queues": queues, **exchanges, "roles": self.roles, "users": self.users, "settings": settings}


def _export_setting(value: str) -> str | int | float | None:
    if re.fullmatch(r"\d+(\.\d+)?", value):
        return float(value) if "." in value else int(value)
    return value or None


def _is_implied(dead_letters: Definition, owner: Definition) -> bool:
    """Return whether `dead_letters: true` fully describes a dead-letter queue. Earlier releases reject its entry."""
    has_own_limits = any(dead_letters[key] != owner[key] for key in DEAD_LETTER_LIMITS)
    is_restricted = "consumers" in owner or any(side in dead_letters for side in SIDES)
    has_policy = bool(QueueOptions.from_keys(dead_letters).policy())
    return not (has_own_limits or has_policy or is_restricted or dead_letters["routing_keys"])


def define(
    queues: Iterable[queues_pb2.Queue],
    roles: Iterable[accounts_pb2.Role],
    users: accounts_pb2.ListUsersResponse,
    settings: admin_pb2.ListSettingsResponse,
) -> Definitions:
    """Return the definitions of a cluster, without its built-in roles, and without exclusive and auto-delete queues."""
    queues, roles = [*queues], [*roles]
    transient = _find_transient(queues)
    queues = [queue for queue in queues if queue.name not in transient]
    empty_roles = {role.name for role in roles if not role.rights}
    return Definitions(
        queues={queue.name: _define_queue(queue) for queue in queues},
        roles={
            role.name: {right.action: _define_right(right) for right in role.rights}
            for role in roles
            if not role.built_in and role.rights  # Only a managed user's own role can be empty.
        },
        users={user.name: _define_user(user, empty_roles) for user in users.users},
        settings={setting.name: setting.value for setting in settings.settings},
        chosen=frozenset(
            setting.name for setting in settings.settings if setting.source == admin_pb2.SETTING_SOURCE_ADMINISTRATOR
        ),
        stored={queue.name: count_messages(queue.counts) for queue in queues},
        pepper_ids=frozenset(users.pepper_ids),
        state_version=settings.state_version,
        managers={
            **{("queues", name): "its consumers" for name in sorted(transient)},
            **{("queues", queue.name): queue.owner.name for queue in queues if queue.owner.name},
            **{("users", user.name): user.owner.name for user in users.users if user.owner.name},
            **{("roles", own_role(user.name)): user.owner.name for user in users.users if user.owner.name},
        },
    )


def _find_transient(queues: Iterable[queues_pb2.Queue]) -> set[str]:
    """Return the queues that end with their consumers, and their dead-letter queues."""
    found = (queue for queue in queues if queue.options.exclusive or queue.options.auto_delete)
    return {name for queue in found for name in (queue.name, queue.dead_letter_queue) if name}


def _define_queue(queue: queues_pb2.Queue) -> Definition:
    defined: Definition = {"routing_keys": [*queue.routing_keys], **QueueOptions.from_queue(queue).to_keys()}
    if queue.dead_letter_queue:
        defined["dead_letters"] = True
    for side in SIDES:
        if entries := getattr(queue.access, side):
            defined[side] = [*entries]
    return defined


def _define_user(user: accounts_pb2.User, empty_roles: set[str]) -> Definition:
    password_hash = {"password_hash": user.password_hash} if user.password_hash else {}
    return {"roles": [role for role in user.roles if role not in empty_roles], **password_hash}


def _define_right(right: accounts_pb2.Right) -> Definition:
    return {verdict: [*names] for verdict, names in (("allow", right.allow), ("deny", right.deny)) if names}
