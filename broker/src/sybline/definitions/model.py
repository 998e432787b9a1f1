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
policies:
  caches: {pattern: "^cache", definition: {max-length: 1000}}
vhosts:
  billing: {limits: {max_queues: 100}, queues: {invoices: {}}, users: {shop: {roles: [PRODUCER]}}}

The top level describes the default virtual host and global objects. In memory, a limit has its short key
(`Limit.key`). An export omits default values.
"""

import json
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Final, Protocol

from google.protobuf.message import Message

from sybline import limits
from sybline.conventions.claims import ClaimKind, split_claim
from sybline.conventions.exchange_kinds import kind_from_proto
from sybline.conventions.role_names import per_user_role_name
from sybline.definitions.spellings import SETTINGS_PREFIX, rename_limits_for_export
from sybline.queue_options import LIMITS, QueueOptions, count_messages
from sybline.state_machine.declared.queue_requests import QueueRequest
from sybline.v1 import accounts_pb2, admin_pb2, exchanges_pb2, queues_pb2, vhosts_pb2

Definition = dict[str, Any]

POLICY_SECTIONS: Final = ("policies", "operator_policies")
CONTENT_SECTIONS: Final = ("queues", "exchanges", *POLICY_SECTIONS)  # each virtual host has its own
VHOST_SECTIONS: Final = (*CONTENT_SECTIONS, "users")  # of an entry of `vhosts`, where a user has only permissions
SECTIONS: Final = (*CONTENT_SECTIONS, "vhosts", "roles", "users", "settings")
HASH_KEYS: Final = ("hash_header", "hash_property")  # of a consistent-hash exchange
# What an exchange was declared with, and the defaults. It cannot change.
EXCHANGE_RECORD: Final[Definition] = {"durable": True, "auto_delete": False, "delayed": False, "arguments": {}}
EXPRESSIONS: Final = ("configure", "write", "read")  # RabbitMQ's permissions, in the order of `Role.expressions`
CONSUMERS: Final = "its consumers"  # They manage an exclusive or auto-delete queue.
DECLARER: Final = "the program that declared it"  # It manages an auto-delete exchange.
TEMPORARY: Final = "sybline-transition"  # It marks the objects that exist only during a change; see `steps/`.
_CLAIMED_SECTIONS: Final[dict[str, str]] = {
    ClaimKind.VHOST: "vhosts",
    ClaimKind.EXCHANGE: "exchanges",
    ClaimKind.BINDING: "bindings",
    ClaimKind.POLICY: "policies",
    ClaimKind.OPERATOR_POLICY: "operator_policies",
}
SIDES: Final = ("producers", "consumers")  # of an access list
GROUPS: Final = "groups"  # In the entry of a queue: the options of single groups, by their names.
DEAD_LETTER_LIMITS: Final = tuple(each.key for each in LIMITS if each.applies_to_dead_letters)
LIMIT_KEYS: Final = tuple(each.key for each in LIMITS)
LIMIT_NAMES: Final = {each.key: each.name for each in LIMITS}
OWNER_LIMITS: Final = tuple(each.key for each in LIMITS if not each.applies_to_dead_letters)


class InvalidDefinitions(Exception):
    """Definitions cannot be used. The text is one line with the place and the reason."""


class VhostApiCall(Protocol):
    """A function that calls an API method in a virtual host. An empty `vhost` means the default one."""

    async def __call__(self, method: str, request: Any, *, vhost: str = "") -> Any: ...


def describe_object(section: str, name: str) -> str:
    """Return an object's kind and name for messages, such as `operator policy cap`."""
    return f"{section.replace('_', ' ').replace('policies', 'policy').removesuffix('s')} {name}"


def format_names(names: Iterable[str]) -> str:
    """Format names as a sorted list without duplicates, such as `[a, b]`."""
    return f"[{', '.join(sorted({*names}))}]"


def format_differences(old: Mapping[str, str], new: Mapping[str, str]) -> str:
    """Return the values that differ, such as `max_messages: 500 -> 600`, or "" if all are equal."""
    pairs = ((key, old.get(key, "none"), new.get(key, "none")) for key in {**old, **new})
    return "; ".join(f"{key}: {before} -> {after}" for key, before, after in pairs if before != after)


@dataclass(frozen=True, slots=True)
class Change:
    """One planned API call for making a cluster match a definitions file."""

    action: str  # such as "limits of queue orders"
    method: str
    request: Message = field(repr=False)  # may have a password
    details: str = ""  # old and new values, or what a deletion destroys
    vhost: str = ""  # where to make the call; empty for the default one
    parts: int = 1  # the planned changes that it makes
    is_cleanup: bool = False  # It removes what an interrupted change has left, which needs no confirmation.
    is_independent: bool = False  # It may be made together with its independent neighbours of the same method.

    def in_vhost(self, name: str) -> "Change":
        """Return a copy of this change for a non-default virtual host."""
        return replace(self, action=f"vhost {name}: {self.action}", vhost=name)

    @property
    def text(self) -> str:
        """Return the line that describes this change in a diff."""
        return f"{self.action} ({self.details})" if self.details else self.action

    @property
    def is_deletion(self) -> bool:
        """Return whether it deletes a virtual host, a queue, an exchange, a policy, a user or a role."""
        return self.method.rpartition(".")[2].startswith("Delete") and not self.is_cleanup


@dataclass(frozen=True, slots=True)
class Definitions:
    """The objects of a cluster or a file, by name. An entry of `vhosts` has only the VHOST_SECTIONS and `options`."""

    queues: dict[str, Definition]
    roles: dict[str, Definition]
    users: dict[str, Definition] = field(repr=False)  # with passwords or their hashes
    settings: dict[str, str]
    exchanges: dict[str, Definition] = field(default_factory=dict)
    policies: dict[str, Definition] = field(default_factory=dict)
    operator_policies: dict[str, Definition] = field(default_factory=dict)
    expressions: dict[str, Definition] = field(default_factory=dict)  # by role
    vhosts: dict[str, "Definitions"] = field(default_factory=dict)  # The entry of the default one has only `options`.
    options: Definition = field(default_factory=dict)  # description, tags, default queue type and limits, if set
    # The sections that a file has; the others are left alone. In an entry of a cluster, those that the caller may read.
    sections: frozenset[str] = frozenset()
    # Only of a cluster:
    default_vhost: str = ""  # its name
    chosen: frozenset[str] = frozenset()  # the settings that an administrator set
    stored: Mapping[str, int] = field(default_factory=dict)  # the number of messages in each queue
    temporary_queues: Mapping[str, Definition] = field(default_factory=dict)  # exclusive and auto-delete ones
    # The dead-letter queues that only the job defaults ask for. A file may change them, but need not name them.
    job_dead_letters: Mapping[str, Definition] = field(default_factory=dict)
    pepper_ids: frozenset[str] = frozenset()  # its peppers, as password hashes name them; empty if unknown
    inactive_tags: Mapping[str, frozenset[str]] = field(default_factory=dict)  # by user; see `User.inactive_tags`
    state_version: int = 0  # The dry run has it too, so it rejects what an unfinished upgrade does not allow yet.
    # The controllers that manage objects, by section and name. No file changes or deletes these objects.
    managers: Mapping[tuple[str, str], str] = field(default_factory=dict)

    def without(self, managers: Mapping[tuple[str, str], str]) -> "Definitions":
        """Return these definitions without the objects that controllers manage."""
        kept: dict[str, Any] = {
            section: {name: each for name, each in getattr(self, section).items() if (section, name) not in managers}
            for section in (*VHOST_SECTIONS, "roles")
        }
        return replace(self, **kept)

    def with_auto_delete_objects_adopted(self, wanted: "Definitions") -> "Definitions":
        """Return a copy whose `managers` omit the auto-delete queues and exchanges that `wanted` defines.

        Applying a file skips the objects in `managers`. Auto-delete objects are normally listed there, because they
        belong to the clients that declared them.
        """
        known = {
            ((section, name), manager)
            for section, manager in (("queues", CONSUMERS), ("exchanges", DECLARER))
            for name, each in getattr(wanted, section).items()
            if each.get("auto_delete") and name in getattr(self, section)
        }
        return replace(self, managers=dict(each for each in self.managers.items() if each not in known))

    def find_temporary_exchanges(self) -> set[str]:
        """Return the auto-delete exchanges that have no binding in these definitions.

        Exports omit them: auto-deletion is triggered by removing the last binding, so an imported copy would stay
        forever.
        """
        bound = {
            end
            for name, exchange in self.exchanges.items()
            for binding in exchange["bindings"]
            for end in (name, binding.get("exchange"))
        }
        return {name for (_, name), manager in self.managers.items() if manager == DECLARER} - bound

    def with_policies(self, policies: Iterable[vhosts_pb2.Policy]) -> "Definitions":
        """Return a copy whose policies and operator policies are replaced by `policies`."""
        found: dict[bool, dict[str, Definition]] = {False: {}, True: {}}
        for each in policies:
            definition = json.loads(each.definition)
            found[each.operator][each.name] = build_policy_entry(each.pattern, definition, each.apply_to, each.priority)
        return replace(self, policies=found[False], operator_policies=found[True])

    def with_claims(self, claims: Iterable[vhosts_pb2.Claim]) -> "Definitions":
        """Return a copy whose `managers` also record the controller that owns each claimed object."""
        managers = dict(self.managers)
        for claim in claims:
            kind, name = split_claim(claim.name)
            if kind in _CLAIMED_SECTIONS:
                managers[_CLAIMED_SECTIONS[kind], name] = claim.owner.name
        return replace(self, managers=managers)

    def with_exchanges(
        self, exchanges: Iterable[exchanges_pb2.Exchange], bindings: Iterable[exchanges_pb2.Binding]
    ) -> "Definitions":
        """Return a copy with these exchanges and bindings.

        A binding is omitted if its source or destination is not in the definitions.
        """
        defined: dict[str, Definition] = {}
        managers = dict(self.managers)
        for each in exchanges:
            if each.auto_delete:
                managers["exchanges", each.name] = DECLARER
            defined[each.name] = build_exchange_entry(each)
        for binding in bindings:
            fields = {
                "routing_key": binding.routing_key,
                "queue": binding.queue,
                "exchange": binding.destination_exchange,
                "arguments": json.loads(binding.arguments or "{}"),
            }
            if binding.exchange in defined and (binding.queue in self.queues or fields["exchange"] in defined):
                defined[binding.exchange]["bindings"].append({key: value for key, value in fields.items() if value})
        return replace(self, exchanges=defined, managers=managers)

    def find_queue(self, name: str) -> Definition | None:
        """Return the entry of a queue, even of one that exports leave out."""
        return self.queues.get(name) or self.job_dead_letters.get(name)

    def find_dead_letter_source(self, queue: str) -> str | None:
        """Return the name of the source queue if `queue` is its dead-letter queue, otherwise None."""
        owner = queue.removesuffix(limits.DEAD_LETTER_SUFFIX)
        return owner if owner != queue and self.queues.get(owner, {}).get("dead_letters") else None

    def as_content(self) -> dict[str, Any]:
        """Return this cluster's definitions file as a dict. Empty exchanges, policies and vhosts are omitted."""
        roles = {
            name: rights | ({"expressions": self.expressions[name]} if name in self.expressions else {})
            for name, rights in self.roles.items()
        }
        values = {name: _export_setting(value) for name, value in self.settings.items()}
        settings = rename_limits_for_export(values, SETTINGS_PREFIX)
        inactive = self.inactive_tags
        users = {
            name: user | ({"inactive_tags": sorted(inactive[name])} if name in inactive else {})
            for name, user in self.users.items()
        }
        content = {**self._export_contents(), "roles": roles, "users": users, "settings": settings}
        vhosts = {
            name: each.options
            | ({} if name == self.default_vhost else {**each._export_contents(), "users": each.users})
            for name, each in self.vhosts.items()
            if each.options or name != self.default_vhost
        }
        return content | ({"vhosts": vhosts} if vhosts else {})

    def _export_contents(self) -> dict[str, Any]:
        """Return the queue, exchange and policy sections for an export of this virtual host."""
        queues = {}
        for name, queue in self.queues.items():
            owner = self.find_dead_letter_source(name)
            if owner is None:
                # A limit of 0 must be written only where the settings or an argument would give the queue one.
                unset = (key for key in LIMIT_KEYS if not _export_setting(self.settings.get(f"queues.{key}", "")))
                overrides = queue_request_from_entry(queue).read_arguments().to_keys().get
                implied = [key for key in unset if queue[key] == 0 and not overrides(key)]
                queues[name] = {key: value for key, value in queue.items() if key not in implied}
            elif not _is_implicit_dead_letter_queue(queue, self.queues[owner]):
                queues[name] = {key: value for key, value in queue.items() if key not in OWNER_LIMITS and value != []}
        lasting = self.without({("exchanges", name): DECLARER for name in self.find_temporary_exchanges()})
        later = {section: found for section in CONTENT_SECTIONS[1:] if (found := getattr(lasting, section))}
        return {"queues": {name: rename_limits_for_export(queue) for name, queue in queues.items()}, **later}


def build_exchange_entry(exchange: exchanges_pb2.Exchange) -> Definition:
    """Return an exchange's definitions entry, without bindings and unset fields."""
    fields: Definition = {key: getattr(exchange, key) for key in ("alternate", "internal", "auto_delete", *HASH_KEYS)}
    if exchange.alternate == exchange.name:  # AMQP allows that. It has no effect, and CreateExchange rejects it.
        del fields["alternate"]
    fields |= {"delayed": exchange.delayed, "arguments": json.loads(exchange.arguments or "{}")}
    defined = {"kind": kind_from_proto(exchange.kind), **{key: value for key, value in fields.items() if value}}
    if exchange.HasField("durable"):
        defined["durable"] = exchange.durable
    return defined | {"bindings": []}


def build_policy_entry(pattern: str, definition: Definition, apply_to: str = "all", priority: int = 0) -> Definition:
    """Return a policy without the fields that have their defaults."""
    optional = {"apply_to": "" if apply_to == "all" else apply_to, "priority": priority}
    return {"pattern": pattern, **{key: value for key, value in optional.items() if value}, "definition": definition}


def policy_definition_json(policy: Definition) -> str:
    """Return the definition of a policy as compact JSON, for the API."""
    return json.dumps(policy["definition"], ensure_ascii=False, separators=(",", ":"))


def build_vhost_options(vhost: vhosts_pb2.Vhost) -> Definition:
    """Return the options of a virtual host that are set."""
    options = {
        "description": vhost.description,
        "tags": [*vhost.tags],
        "default_queue_type": vhost.default_queue_type,
        "limits": {described.name: value for described, value in vhost.limits.ListFields()},
    }
    return {key: value for key, value in options.items() if value}


def _export_setting(value: str) -> str | int | float | None:
    if re.fullmatch(r"\d+(\.\d+)?", value):
        return float(value) if "." in value else int(value)
    return value or None


def _is_implicit_dead_letter_queue(dead_letters: Definition, owner: Definition) -> bool:
    """Return whether the source queue's `dead_letters: true` fully describes a dead-letter queue.

    An export then omits the queue's own entry.
    """
    has_own_limits = any(dead_letters[key] != owner[key] for key in DEAD_LETTER_LIMITS)
    is_restricted = "consumers" in owner or any(side in dead_letters for side in SIDES)
    has_features = bool(QueueOptions.from_keys(dead_letters).non_limit_options())
    return not (has_own_limits or has_features or is_restricted or dead_letters["routing_keys"])


def definitions_from_responses(
    queues: Iterable[queues_pb2.Queue],
    roles: Iterable[accounts_pb2.Role],
    users: accounts_pb2.ListUsersResponse,
    settings: admin_pb2.ListSettingsResponse,
) -> Definitions:
    """Return the definitions of a cluster, without its built-in roles, and without temporary queues."""
    queues, roles = [each for each in queues if not each.delayed_exchange], [*roles]
    of_jobs = {each.dead_letter_queue for each in queues if _has_undeclared_dead_letter_queue(each)}
    letters = {each.name: build_queue_entry(each) for each in queues if each.name in of_jobs}
    queues = [each for each in queues if each.name not in of_jobs]  # Workers and failures create them again.
    transient = _find_temporary_queues(queues)
    temporary = {each.name: build_queue_entry(each) for each in queues if each.name in transient}
    queues = [queue for queue in queues if queue.name not in transient or _is_declared_durable(queue)]
    empty_roles = {role.name for role in roles if not role.rights}
    return Definitions(
        queues={queue.name: build_queue_entry(queue) for queue in queues},
        roles={
            role.name: {right.action: _build_permission_entry(right) for right in role.rights}
            for role in roles
            if not role.built_in and role.rights  # Only a managed user's own role can be empty.
        },
        expressions={
            role.name: dict(zip(EXPRESSIONS, role.expressions, strict=True)) for role in roles if role.expressions
        },
        users={user.name: _build_user_entry(user, empty_roles) for user in users.users},
        settings={setting.name: setting.value for setting in settings.settings},
        chosen=frozenset(
            setting.name for setting in settings.settings if setting.source == admin_pb2.SETTING_SOURCE_ADMINISTRATOR
        ),
        stored={queue.name: count_messages(queue.counts) for queue in queues},
        temporary_queues=temporary,
        job_dead_letters=letters,
        inactive_tags={user.name: frozenset(user.inactive_tags) for user in users.users if user.inactive_tags},
        pepper_ids=frozenset(users.pepper_ids),
        state_version=settings.state_version,
        managers={
            **{("queues", name): CONSUMERS for name in sorted(transient)},
            **{("queues", queue.name): queue.owner.name for queue in queues if queue.owner.name},
            **{("users", user.name): user.owner.name for user in users.users if user.owner.name},
            **{("roles", per_user_role_name(user.name)): user.owner.name for user in users.users if user.owner.name},
        },
    )


def _has_undeclared_dead_letter_queue(queue: queues_pb2.Queue) -> bool:
    return queue.job_defaults.dead_letter_queue or queue.keeps_only_failures


def _is_declared_durable(queue: queues_pb2.Queue) -> bool:
    """Return whether an auto-delete queue was declared durable, as provisioning tools do."""
    is_temporary = queue.options.exclusive or queue.dead_letter_queue or queue.name.startswith("amq.")
    is_durable = bool(queue.definition.type) and queue.definition.durable
    return is_durable and not is_temporary


def _find_temporary_queues(queues: Iterable[queues_pb2.Queue]) -> set[str]:
    """Return the queues that are deleted with their consumers, and their dead-letter queues."""
    found = (queue for queue in queues if queue.options.exclusive or queue.options.auto_delete)
    return {name for queue in found for name in (queue.name, queue.dead_letter_queue) if name}


def build_queue_entry(queue: queues_pb2.Queue) -> Definition:
    """Convert a Queue message from the API to its entry in a definitions file."""
    defined: Definition = {
        "routing_keys": [*queue.routing_keys],
        **QueueOptions.from_queue(queue).to_keys(),
    }
    if queue.routing_keys and not queue.dead_letters_of:
        if queue.options.auto_delete and defined.get("overflow") == "skip":
            del defined["overflow"]  # It is the default, which the entry would otherwise make explicit.
        defined |= _build_option_sources(queue.definition)
    if queue.dead_letter_queue and not _has_undeclared_dead_letter_queue(queue):
        defined["dead_letters"] = True
    for side in SIDES:
        if entries := getattr(queue.access, side):
            defined[side] = [*entries]
    return defined


def _build_option_sources(definition: queues_pb2.QueueDefinition) -> Definition:
    """Return the entry fields that a queue's options derive from: type, arguments, defaults and explicit options.

    The entry also has the resulting option values, so that a reader need not derive them.
    """
    origins = {
        "type": definition.type,
        "arguments": json.loads(definition.arguments or "{}"),
        "defaults": QueueOptions.from_proto(definition.defaults).limits(),
    }
    return {
        **QueueOptions.from_proto(definition.options).non_limit_options(),
        **{key: value for key, value in origins.items() if value},
        **({} if definition.durable or not definition.type else {"durable": False}),
    }


def queue_request_from_entry(queue: Definition) -> QueueRequest:
    """Convert a queue's entry in a definitions file to a QueueRequest."""
    return QueueRequest(
        type=queue.get("type", ""),
        durable=queue.get("durable", True),
        arguments=queue.get("arguments", {}),
        dead_letters=bool(queue.get("dead_letters")),
        options=QueueOptions.from_keys(queue),
        defaults=QueueOptions(**queue.get("defaults", {})),
    )


def list_identities(user: Definition) -> list[accounts_pb2.Identity]:
    """Return the identities of a user's entry, sorted."""
    pairs = {(issuer, each) for issuer, subjects in user.get("identities", {}).items() for each in subjects}
    return [accounts_pb2.Identity(issuer=issuer, subject=subject) for issuer, subject in sorted(pairs)]


def _build_user_entry(user: accounts_pb2.User, empty_roles: set[str]) -> Definition:
    password_hash = {"password_hash": user.password_hash} if user.password_hash else {}
    tags = {"tags": [*user.tags]} if user.tags else {}
    subjects = {
        each.issuer: [one.subject for one in user.identities if one.issuer == each.issuer] for each in user.identities
    }
    identities = {"identities": subjects} if subjects else {}
    return {**build_access_entry(user, empty_roles), **tags, **identities, **password_hash}


def build_access_entry(user: accounts_pb2.User, empty_roles: set[str]) -> Definition:
    """Return the roles and permissions of a user in one virtual host."""
    defined: Definition = {"roles": [role for role in user.roles if role not in empty_roles]}
    if user.HasField("permissions"):
        defined["permissions"] = {key: getattr(user.permissions, key) for key in EXPRESSIONS}
    if topics := user.topic_permissions:
        defined["topic_permissions"] = {each.exchange: {"write": each.write, "read": each.read} for each in topics}
    return defined


def _build_permission_entry(right: accounts_pb2.Right) -> Definition:
    return {verdict: [*names] for verdict, names in (("allow", right.allow), ("deny", right.deny)) if names}
