"""Converts a RabbitMQ user's permission regexes to a Sybline role that grants no additional access.

Only a cluster with members of release 0.4.0 or earlier needs this. Later releases evaluate the regexes directly
(ADR-0026).

RabbitMQ has one regex each for `configure`, `write` and `read`, and calls the default exchange `amq.default`. A role's
allow list has `QUEUE` entries for the default exchange, and `EXCHANGE/ROUTING_KEY` entries for other exchanges. A
wildcard such as `orders*` therefore matches both queues and exchanges. Where that would grant more than RabbitMQ does,
the role lists the queues and exchanges from the RabbitMQ definitions export by name.
"""

import hashlib
import json
from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import lru_cache
from typing import Any, Final, NamedTuple, Protocol

from msgspec import structs

from sybline import limits
from sybline.auth.rabbitmq_expressions import NameSet, compile_expression, regex_to_name_set
from sybline.auth.role_documents import BadRoleDocument, parse_role_document, write_role_document
from sybline.conventions.exchange_kinds import BY_QUEUE_NAME, PREDECLARED
from sybline.state_machine.accounts.expressions import matches
from sybline.state_machine.accounts.grants import Grants
from sybline.state_machine.accounts.roles import Role
from sybline.state_machine.commands import Expressions, Permission
from sybline.state_machine.permissions.actions import ANY, KEY_ACTIONS, Action
from sybline.state_machine.permissions.subject import destination_resource_name

_EVERYTHING: Final = NameSet(prefixes=frozenset({""}))
_ALL_NAMES: Final = (".+", "^.+", "^.+$")
# A role must have an action, and a deny would override other roles. AMQP cannot declare a queue of this name.
_NO_RIGHTS: Final = {Action.PURGE_QUEUE.value: {"allow": [BY_QUEUE_NAME]}}
_SHARED_CHARACTERS_MAX: Final = 1_000
SHARED_ROLE_PREFIX: Final = "rabbitmq-"


class ExportedTopicPermission(Protocol):
    """The topic permissions of a user on an exchange."""

    exchange: str
    write: str
    read: str


class SharedRole(NamedTuple):
    """A role translated from RabbitMQ permission patterns, shared by all users with those patterns."""

    name: str
    permissions: tuple[Permission, ...]
    notes: tuple[str, ...]  # Where it allows less than the expressions.


def build_shared_role(expressions: Expressions) -> SharedRole:
    """Translate permission regexes to a role, independently of which queues and exchanges exist.

    The role is more permissive than RabbitMQ in one way: a prefix in `write` also allows publishing to queues with that
    prefix through the default exchange. Covering exchanges that are declared later takes a wildcard, and a role's
    wildcards match queue names too.

    Raises:
        ValueError: an expression is not a list of names and prefixes, or no role can express it.
    """
    for what, expression in structs.asdict(expressions).items():
        if len(expression) > _SHARED_CHARACTERS_MAX:
            raise ValueError(f"{what} exceeds the limit of {_SHARED_CHARACTERS_MAX} characters")
        if expression not in _ALL_NAMES and not regex_to_name_set(expression)[1]:
            raise ValueError(
                f"{what} must be a list of names and prefixes, such as ^(orders|mail\\..*)$: begin it with ^, and "
                "escape its dots"
            )
    converted = RoleConverter(expressions, (), queues=(), exchanges=PREDECLARED, internal=(), is_shared=True)
    if BY_QUEUE_NAME in regex_to_name_set(expressions.write)[0] and Action.SUBMIT_MESSAGE.value not in converted.rights:
        raise ValueError(f"the write pattern must match the destination queues as well as {BY_QUEUE_NAME}")
    permissions = (
        Permission(action, tuple(right["allow"]), tuple(right.get("deny", ())))
        for action, right in (converted.rights or _NO_RIGHTS).items()
    )
    digest = hashlib.sha256(json.dumps(structs.astuple(expressions)).encode()).hexdigest()
    return SharedRole(SHARED_ROLE_PREFIX + digest[:32], tuple(permissions), tuple(converted.notes))


def might_contain_topic_permissions(
    permissions: tuple[Permission, ...], expressions: Expressions, exchanges: Iterable[str], known: Collection[str]
) -> bool:
    """Guess whether a role imported from RabbitMQ encodes topic permissions for an exchange outside `known`.

    The import does not keep the original topic permissions. The signs are: a grant for specific routing keys, explicit
    names where the regex matches everything, or no grant for a topic exchange that the regex matches.
    """
    grants = Grants(Role("", "", permissions).rules)
    (write, is_exact), (read, _) = regex_to_name_set(expressions.write), regex_to_name_set(expressions.read)
    sides = [(Action.SUBMIT_MESSAGE, expressions.write, write)]
    if not (is_exact and write <= NameSet(frozenset({"", BY_QUEUE_NAME}))):  # Otherwise it can bind nothing.
        sides.append((Action.ADD_ROUTING_KEY, expressions.read, write & read))
    unknown = [name for name in exchanges if name not in known]
    for action, expression, names in sides:
        allowed = [entity for each in permissions if each.action == action for entity in each.allow]
        keys = (entity.partition("/") for entity in allowed)
        matched = (name for name in unknown if _may_match(expression, name))
        if (
            any(slash and key != ANY and exchange not in known for exchange, slash, key in keys)
            or (names.covers_prefix("") and ANY not in allowed and not known)
            or any(action not in grants or not grants[action].allows_any_with_prefix(f"{name}/") for name in matched)
        ):
            return True
    return False


def _may_match(expression: str, name: str) -> bool:
    try:
        return matches(expression, name)
    except ValueError:  # An import stored any expression.
        return True


class RoleConverter:
    """Converts one user's permissions to a role (`rights`). `notes` list where it is stricter than RabbitMQ."""

    def __init__(
        self,
        permission: Expressions,
        topic_permissions: Sequence[ExportedTopicPermission],
        *,
        queues: Iterable[str],
        exchanges: Mapping[str, str],
        internal: Sequence[str],
        is_shared: bool = False,
    ) -> None:
        """Convert the permissions.

        `queues` and `exchanges` (name to type) are the objects from the RabbitMQ export that exist in this cluster.
        `is_shared` keeps `write` prefixes as wildcards, as described in `build_shared_role`.
        """
        self.rights: dict[str, Any] = {}
        self._is_shared = is_shared
        self.notes: dict[str, None] = {}
        self._queues = frozenset(queues)
        self._exchanges = exchanges
        configure = self._matching_names("configure", permission.configure)
        write, read = self._matching_names("write", permission.write), self._matching_names("read", permission.read)
        # RabbitMQ checks topic permissions only on topic exchanges.
        topics = [each for each in topic_permissions if exchanges.get(each.exchange, "topic") == "topic"]
        self._allow((Action.GET_MESSAGES, Action.ACK, Action.BATCH_ACK, Action.PURGE_QUEUE), read)
        self._allow((Action.DELETE_QUEUE,), configure)
        # CreateQueue also lets a user dead-letter from and to that name.
        self._allow((Action.CREATE_QUEUE,), configure & write & read)
        if not configure <= write & read:
            self._note_restriction("it may create only the queues and exchanges that it may also write and read")
        keys = {each.exchange: each.write for each in topics if each.exchange not in internal}
        self._allow_publishing(write, self._allowed_keys_by_exchange("write", keys), internal)
        self._allow_binding(
            write, read, self._allowed_keys_by_exchange("read", {each.exchange: each.read for each in topics})
        )

    def _note_restriction(self, restriction: str) -> None:
        self.notes[f"{restriction}; add what it needs with a role of your own"] = None

    def _matching_names(self, what: str, expression: str) -> NameSet:
        """Return the queue and exchange names that a regex matches. A complex regex may yield only a subset."""
        found, is_exact = (_EVERYTHING, True) if expression in _ALL_NAMES else regex_to_name_set(expression)
        if not is_exact:
            pattern = compile_expression(expression)
            known = (*self._queues, *self._exchanges, BY_QUEUE_NAME)
            found = found.with_names(name for name in known if pattern and pattern.search(name.encode()))
            effect = "may miss later queues and exchanges" if pattern else "cannot be read, so it allows nothing"
            self._note_restriction(
                f"its {what} expression {expression} is not a list of names and prefixes, and {effect}"
            )
        return NameSet(found.names - {""}, found.prefixes)

    def _allowed_keys_by_exchange(self, what: str, expressions: Mapping[str, str]) -> dict[str, NameSet]:
        """Return the allowed routing keys for each exchange that topic permissions restrict."""
        restricted = {}
        for exchange, expression in expressions.items():
            keys, is_exact = regex_to_name_set(expression)
            if not keys.covers_prefix(""):
                restricted[exchange] = keys
            if not is_exact:
                self._note_restriction(
                    f"its topic permission to {what} {expression} on {exchange} is not a list of keys and prefixes, so "
                    f"it allows fewer keys, or none"
                )
        return restricted

    def _allow_publishing(self, write: NameSet, restricted: Mapping[str, NameSet], internal: Iterable[str]) -> None:
        reaches_queues = BY_QUEUE_NAME in write
        safe = _EVERYTHING if reaches_queues or self._is_shared else NameSet()
        allowed = self._routing_key_grants("publish to", write, safe, restricted)
        denied = NameSet(prefixes=frozenset(key for name in internal if allowed.covers_prefix(key := f"{name}/")))
        if not reaches_queues:
            denied = denied.with_names(name for name in self._queues if name in allowed)  # such as `events/failed`
        elif self._is_shared and not allowed.covers_prefix(""):
            allowed = allowed.with_names(name for name in write.names - {BY_QUEUE_NAME} if "/" not in name)
            self._note_restriction(
                "through the default exchange, it may publish only to the queues that `write` matches"
            )
        elif not allowed.covers_prefix(""):
            allowed = allowed.with_names(name for name in self._queues if "/" not in name)
            self._note_restriction(
                "through the default exchange, it may publish only to the imported queues without / in their names"
            )
        self._allow(KEY_ACTIONS, allowed, denied)

    def _allow_binding(self, write: NameSet, read: NameSet, restricted: Mapping[str, NameSet]) -> None:
        """Grant bind and unbind.

        One allow list covers binding destinations, source exchanges and routing keys. So a name is added only if none
        of these uses exceeds the RabbitMQ permissions.
        """
        both = write & read
        destinations = self._exclude_exchanges(both, restricted)
        if destinations != both:
            destinations = destinations.with_names(name for name in (*self._queues, *self._exchanges) if name in both)
        if read and not write <= destinations.with_names([BY_QUEUE_NAME]):
            self._note_restriction("it may bind only the queues and exchanges that it may both write and read")
        if destinations and (sources := self._routing_key_grants("bind to", read, both, restricted)):
            names = (name for name in destinations.names if "/" not in name or name in sources)
            allowed = NameSet(sources.names.union(names), sources.prefixes | destinations.prefixes)
            denied = NameSet(frozenset(name for name in self._queues if name in allowed and name not in both))
            self._allow((Action.ADD_ROUTING_KEY, Action.DELETE_ROUTING_KEY), allowed, denied)

    def _routing_key_grants(
        self, verb: str, exchanges: NameSet, safe: NameSet, restricted: Mapping[str, NameSet]
    ) -> NameSet:
        """Return the `EXCHANGE/ROUTING_KEY` allow list entries that grant access to `exchanges`.

        `safe` holds the prefixes that can be granted as wildcards although they also match queue names. Any other
        prefix is expanded to the known exchanges that it matches. `restricted` maps exchanges with topic permissions to
        their allowed routing keys.
        """
        kept = frozenset(filter(safe.covers_prefix, self._exclude_exchanges(exchanges, restricted).prefixes))
        if kept != exchanges.prefixes:
            self._note_restriction(f"it may {verb} the imported exchanges that it matches, but not later ones")
        names, prefixes = set(), set(kept)
        listed = (name for name in exchanges.names if name not in self._queues and name != BY_QUEUE_NAME)
        for exchange in (name for name in (*self._exchanges, *listed) if name in exchanges and "/" not in name):
            keys = restricted.get(exchange, _EVERYTHING)
            names |= {destination_resource_name(exchange, key) for key in keys.names}
            prefixes |= {destination_resource_name(exchange, key) for key in keys.prefixes}
        return NameSet(frozenset(names), frozenset(prefixes))

    @staticmethod
    def _exclude_exchanges(names: NameSet, restricted: Iterable[str]) -> NameSet:
        """Return `names` without the prefixes that contain a slash or match an exchange in `restricted`.

        As wildcards, such prefixes would also match `EXCHANGE/ROUTING_KEY` entries that the user must not get.
        """
        prefixes = (
            prefix
            for prefix in names.prefixes
            if "/" not in prefix and not any(exchange.startswith(prefix) for exchange in restricted)
        )
        return NameSet(names.names, frozenset(prefixes))

    def _allow(self, actions: Iterable[Action], allowed: NameSet, denied: NameSet | None = None) -> None:
        right = {"allow": self._format_entities(allowed)}
        if denied:
            right["deny"] = self._format_entities(denied)
            if len(right["deny"]) < len(_drop_covered_names(denied)):
                return  # Without that deny, the allow would be too wide.
        if right["allow"]:
            self.rights |= dict.fromkeys((action.value for action in actions), right)

    def _format_entities(self, names: NameSet) -> list[str]:
        """Format names and prefixes (`prefix*`) for a role's allow or deny list, omitting those it cannot express."""
        entities = []
        for text, suffix in _drop_covered_names(names):
            if not text.endswith(ANY) and _is_valid_role_entity(text + suffix):
                entities.append(text + suffix)
            else:
                self._note_restriction(f"a role cannot name {text}{suffix}, so the permissions on it are left out")
        return entities


def _drop_covered_names(names: NameSet) -> list[tuple[str, str]]:
    """Return (name, "") and (prefix, "*") pairs, without those that a shorter prefix already covers."""
    prefixes = (each for each in names.prefixes if not (each and names.covers_prefix(each[:-1])))
    whole = (name for name in names.names if not names.covers_prefix(name))
    return sorted([*((name, "") for name in whole), *((prefix, ANY) for prefix in prefixes)])


@lru_cache(maxsize=limits.QUEUES_MAX)  # Many users list the same queues.
def _is_valid_role_entity(entity: str) -> bool:
    permission = Permission(Action.GET_MESSAGES.value, (), (entity,))  # An allow would accept a mailbox pattern.
    try:
        return parse_role_document(write_role_document("role", [permission])).permissions == (permission,)
    except BadRoleDocument:
        return False
