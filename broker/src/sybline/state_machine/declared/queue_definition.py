"""What a queue was declared with, and the one function that derives its options from that (V-6, ADR-0025).

Options have the names of `queue_options`. Arguments and policy keys have RabbitMQ's.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property, lru_cache
from typing import Any, Final, NamedTuple

from msgspec import Struct, structs

from sybline.exchange_kinds import BY_QUEUE_NAME
from sybline.state_machine.declared import arguments, policy_keys
from sybline.state_machine.declared.binding_arguments import read_arguments
from sybline.state_machine.declared.stored_options import DEFAULT_FEATURES, NO_LIMITS, Options, StoredOptions


class QueueType(NamedTuple):
    """The defaults that come with the type of a queue."""

    kind: str  # What policies and the management API take it for.
    overflows: Mapping[str, str] = {"": "drop_oldest", **arguments.OVERFLOWS}  # By RabbitMQ's name; "" is the default.
    limits_exclude_unacked: bool = True
    drops_unroutable_dead_letters: bool = True
    dead_letters_by_name: bool = True  # A dead-letter routing key always reaches the queue of that name (D-8).
    prefers_rejecting_policy: bool = False  # A policy's `reject-publish` overrides the argument `x-overflow`.
    skips_are_rejections: bool = True  # `skip` stands for `reject-publish`, so a full queue is a problem.
    has_cluster_limits: bool = False  # The cluster's settings give the limits that a declaration leaves out.


TYPES: Final[Mapping[str, QueueType]] = {
    "classic": QueueType("classic"),
    "quorum": QueueType("quorum", prefers_rejecting_policy=True),
    arguments.STREAM: QueueType(arguments.STREAM),
    "": QueueType(
        "quorum",
        overflows={"drop-head": "drop_oldest", "reject-publish": "reject"},
        limits_exclude_unacked=False,
        drops_unroutable_dead_letters=False,
        dead_letters_by_name=False,
        skips_are_rejections=False,
        has_cluster_limits=True,
    ),
}
BUILT_IN: Final[Options] = {**NO_LIMITS, **structs.asdict(DEFAULT_FEATURES)}
_LENGTHS: Final = ("max_messages", "max_bytes")
_LENGTH_KEYS: Final = frozenset({"max-length", "max-length-bytes", "overflow"})
_LIMITS: Final = (*NO_LIMITS, "message_ttl_ms", "expires_ms")
_TARGET: Final = ("dead_letter_exchange", "dead_letter_routing_key", "empty_dead_letter_routing_key")
# A policy may replace their built-in defaults, so naming the default is a choice too.
_CHOICES: Final = ("overflow", "limits_exclude_unacked", "drop_unroutable_dead_letters")
# On a queue with a type, release 0.4.0 lets this policy override this option, and an upgrade must not begin to drop.
_REJECTING_POLICY: Final = ("drop_oldest", "reject-publish", "skip")


class QueueDefinition(Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """It is stored as a map without defaults, so it can grow. Set `options` and `defaults` with their methods."""

    type: str = ""  # A key of TYPES.
    durable: bool = True  # It is only compared and read back, because every queue is durable.
    arguments: bytes = b""  # All of them, as canonical JSON.
    dead_letters: bool = False  # It has a dead-letter queue of its own.
    options: tuple[tuple[str, bool | int | str], ...] = ()  # The explicit ones, sorted. They override the arguments.
    defaults: tuple[tuple[str, int], ...] = ()  # The limits that apply unless something else sets them, sorted.

    @property
    def table(self) -> dict[str, Any]:
        """Return the arguments."""
        return read_arguments(self.arguments)

    def with_defaults(self, defaults: Options) -> "QueueDefinition":
        """Return the definition with these defaults for the limits that it leaves open."""
        given = translate(self.arguments, self.type).keys() | dict(self.options)
        kept = ((name, value) for name, value in defaults.items() if name not in given and value != BUILT_IN[name])
        return structs.replace(self, defaults=tuple(sorted(kept)))

    def with_options(self, changes: Options) -> "QueueDefinition":
        """Return the definition with further explicit options.

        One that only repeats what the rest implies is left out, so an export with all options reads back unchanged.
        """
        options, implied = {**dict(self.options), **changes}, {**BUILT_IN, **translate(self.arguments, self.type)}
        kept = [(name, value) for name, value in options.items() if name not in _CHOICES and value != implied[name]]
        defaults = tuple(each for each in self.defaults if each[0] not in options)
        implied = _combine(structs.replace(self, options=tuple(kept), defaults=defaults), {})
        choices = ((name, options[name]) for name in _CHOICES if name in options)
        kept += ((name, value) for name, value in choices if value != implied[name] or value == BUILT_IN[name])
        return structs.replace(self, options=tuple(sorted(kept)), defaults=defaults)

    def matching(self, own: Options) -> "QueueDefinition":
        """Return the definition with the fewest further explicit options that give it these own ones."""
        definition = self
        for is_choice in (False, True):  # The defaults of the choices depend on the other options.
            has = derive_options(definition, {})
            names = (name for name in own if (name in _CHOICES) == is_choice and own[name] != has[name])
            definition = definition.with_options({name: own[name] for name in names})
        return definition


@dataclass(frozen=True)
class Declared:
    """The definition of a queue, and the one that it was created with, which redeclarations still match (Q-9)."""

    definition: QueueDefinition
    original: QueueDefinition

    @property
    def type(self) -> QueueType:
        return TYPES[self.definition.type]

    @property
    def is_stream(self) -> bool:
        return self.definition.type == arguments.STREAM

    @cached_property
    def own(self) -> StoredOptions:
        """Return the options that the queue has without policies."""
        return derive_own(self.definition)

    @property
    def first(self) -> StoredOptions:
        """Like `own`, at its creation."""
        return derive_own(self.original)

    def with_own(self, own: StoredOptions) -> "Declared":
        """Return the result of a change that gives only values. Those that differ become explicit."""
        return Declared(self.definition.matching(own.by_name()), self.original)


@lru_cache(maxsize=256)  # Most queues are alike.
def derive_own(definition: QueueDefinition) -> StoredOptions:
    """Return the options of a queue that no policy matches."""
    return StoredOptions.of(derive_options(definition, {}), dead_letters=definition.dead_letters)


@lru_cache(maxsize=256)
def translate(stored: bytes, queue_type: str) -> Options:
    """Return the options that stored arguments stand for.

    Raises:
        ValueError: one is invalid.
    """
    return arguments.queue_options(arguments.with_type(read_arguments(stored), queue_type)).specified()


def derive_options(definition: QueueDefinition, policy: policy_keys.Definition) -> dict[str, Any]:
    """Return all effective options of a queue, given the combined definition of its policies.

    Of an explicit limit and the policy's, the lower one applies. Any other explicit value overrides the policy, and the
    policy overrides a default.
    """
    options = _combine(definition, policy)
    if options["overflow"] == "reject" and (options["exclusive"] or options["auto_delete"]):
        options["overflow"] = "skip"  # F-11
    return options


def _combine(definition: QueueDefinition, policy: policy_keys.Definition) -> dict[str, Any]:
    explicit = dict(definition.options)
    given = {**translate(definition.arguments, definition.type), **explicit}
    if definition.type == arguments.STREAM:
        return {**BUILT_IN, **dict(definition.defaults), **given, **_read_retention(policy)}
    of_policy = arguments.queue_options({f"x-{key}": policy.get(key) for key in policy_keys.LIMIT_KEYS})
    for name in _LIMITS:
        if (value := getattr(of_policy, name)) is not None:
            given[name] = min({value, given.get(name, value)} - {BUILT_IN[name]}, default=value)
    if is_limited := _has_length_limit(given):
        given |= _choose_overflow(definition, policy)
    if not definition.dead_letters:
        given |= _choose_dead_letter_target(definition, given, policy)
    if (explicit.get("overflow"), policy.get("overflow"), given.get("overflow")) == _REJECTING_POLICY:
        del explicit["overflow"]
    given |= {name: explicit[name] for name in _CHOICES if name in explicit}
    defaults = dict(definition.defaults)
    if is_limited and given.get("overflow", "reject") != "reject" and not _LENGTH_KEYS.isdisjoint(policy):
        # A default limit may reject publishes, but must not drop what the stated limits have room for.
        defaults |= {name: NO_LIMITS[name] for name in _LENGTHS}
    return {**BUILT_IN, **defaults, **given}


def _read_retention(policy: policy_keys.Definition) -> Options:
    """As in RabbitMQ, this overrides a stream's own retention. Release 0.4.0 may have stored an invalid age."""
    age_ms, body_bytes = arguments.parse_age_ms(policy.get(policy_keys.MAX_AGE)), policy.get("max-length-bytes")
    found = {"retention_ms": age_ms, "retention_bytes": None if body_bytes is None else max(1, body_bytes)}
    return {name: value for name, value in found.items() if value}


def _has_length_limit(options: Options) -> bool:
    return any(options[name] != NO_LIMITS[name] for name in _LENGTHS if name in options)


def _choose_overflow(definition: QueueDefinition, policy: policy_keys.Definition) -> Options:
    queue_type, of_policy = TYPES[definition.type], policy.get("overflow", "")
    named = definition.table.get("x-overflow") or of_policy
    if queue_type.prefers_rejecting_policy and of_policy == "reject-publish":
        named = of_policy
    # RabbitMQ's default goes only with RabbitMQ's names. Whoever sets `max_messages` expects `reject`.
    if named not in queue_type.overflows or (
        not named and _has_length_limit(dict(definition.defaults + definition.options))
    ):
        return {}
    return {"overflow": queue_type.overflows[named], "limits_exclude_unacked": queue_type.limits_exclude_unacked}


def _choose_dead_letter_target(definition: QueueDefinition, given: Options, policy: policy_keys.Definition) -> Options:
    table, key = definition.table, policy.get("dead-letter-routing-key")
    exchange, own_key, has_empty_key = map(given.get, _TARGET)
    changes: dict[str, Any] = {}
    if not (exchange or own_key):
        if "dead-letter-exchange" not in policy:
            return {}
        chosen = arguments.queue_options(policy_keys.to_arguments(policy))
        changes = {name: value for name in _TARGET if (value := getattr(chosen, name))}
    else:
        if key is not None and not (own_key or has_empty_key):
            is_empty = not key and exchange != BY_QUEUE_NAME
            changes = {"dead_letter_routing_key": key, "empty_dead_letter_routing_key": is_empty}
        if table.get("x-dead-letter-exchange") is None:  # A target that an option names has the built-in default.
            return changes
    strategy = table.get("x-dead-letter-strategy") or policy.get("dead-letter-strategy")
    drops = TYPES[definition.type].drops_unroutable_dead_letters and strategy != "at-least-once"
    return changes | {"drop_unroutable_dead_letters": drops}
