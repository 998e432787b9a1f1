"""A queue's declaration, and `derive_options`, which computes its effective options (V-6, ADR-0025).

Options use the names in `queue_options`, while arguments and policy keys use RabbitMQ's names.
`_option_sources_by_precedence` defines which source wins.
"""

from collections.abc import Callable, Mapping
from functools import lru_cache
from typing import Any, ClassVar, Final, NamedTuple, TypeAlias

from msgspec import structs

from sybline.conventions.exchange_kinds import BY_QUEUE_NAME
from sybline.queue_options.flow_keys import (
    FLOW_KEYS,
    merge_stricter_limits,
    read_flow_keys,
)
from sybline.state_machine.declared import arguments, policy_keys
from sybline.state_machine.declared.binding_arguments import read_arguments
from sybline.state_machine.declared.policy_keys import Definition as PolicyKeys
from sybline.state_machine.declared.stored_options import (
    DEFAULT_FEATURES,
    NO_LIMITS,
    Options,
    StoredOptions,
)
from sybline.state_machine.versions import FLOW_CONTROL, QUEUE_DEFINITIONS, UNIQUE_JOBS, StoredMap

_EARLIER_FLOW_KEYS: Final = {key: each for key, each in FLOW_KEYS.items() if each.since == FLOW_CONTROL}  # Of 0.6.0.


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
# The implied values of these options depend on the limits, the dead-letter target and the policy.
_DEPENDENT: Final = ("overflow", "limits_exclude_unacked", "drop_unroutable_dead_letters")


class QueueDefinition(StoredMap, frozen=True, kw_only=True):
    """A queue's declaration, stored as an extensible map. Change it with `with_options` and `with_defaults`."""

    type: str = ""  # A key of TYPES.
    durable: bool = True  # It is only compared and read back, because every queue is durable.
    arguments: bytes = b""  # All of them, as canonical JSON.
    dead_letters: bool = False  # It has a dead-letter queue of its own.
    options: tuple[tuple[str, bool | int | str], ...] = ()  # The explicit ones, sorted. They override the arguments.
    defaults: tuple[tuple[str, int], ...] = ()  # The limits that apply unless something else sets them, sorted.
    # Earlier releases stored arguments such as `x-rate-limit` as unknown ones, and those must stay without effect.
    has_flow_arguments: bool = False
    has_later_flow_arguments: bool = False  # Likewise for those that release 0.6.0 did not know.
    since = QUEUE_DEFINITIONS
    fields_since: ClassVar = {
        **dict.fromkeys(("type", "durable", "arguments", "dead_letters", "options", "defaults"), QUEUE_DEFINITIONS),
        "has_flow_arguments": FLOW_CONTROL,
        "has_later_flow_arguments": UNIQUE_JOBS,
    }

    @property
    def decoded_arguments(self) -> dict[str, Any]:
        """Return the queue's arguments, decoded."""
        return read_arguments(self.arguments)

    @property
    def options_from_arguments(self) -> Options:
        """Translate the arguments to options."""
        options = arguments_to_options(self.arguments, self.type)
        if not self.has_flow_arguments:
            return options
        keys = FLOW_KEYS if self.has_later_flow_arguments else _EARLIER_FLOW_KEYS
        return {**options, **read_flow_keys(self.decoded_arguments, "x-", keys=keys)}

    @property
    def declared_options(self) -> dict[str, Any]:
        """Return the options that the declaration states, explicitly or as arguments."""
        return {**self.options_from_arguments, **dict(self.options)}

    def with_defaults(self, defaults: Options) -> "QueueDefinition":
        """Return a copy that uses `defaults` for the limits that were not declared."""
        stated = self.declared_options
        kept = ((name, value) for name, value in defaults.items() if name not in stated and value != BUILT_IN[name])
        return structs.replace(self, defaults=tuple(sorted(kept)))

    def with_options(self, changes: Options) -> "QueueDefinition":
        """Return a copy in which `changes` are explicit options, replacing any defaults for them.

        Redundant options are not stored, so importing an export that lists all options gives the same definition.
        """
        options = {**dict(self.options), **changes}
        defaults = tuple((name, value) for name, value in self.defaults if name not in options)
        dependent = {name: options.pop(name) for name in _DEPENDENT if name in options}

        implied = {**BUILT_IN, **self.options_from_arguments}
        kept = [(name, value) for name, value in options.items() if value != implied[name]]

        # A dependent option is also stored if it has the built-in value, because a policy could replace that.
        implied = _merge_option_sources(structs.replace(self, options=tuple(kept), defaults=defaults), {})
        kept += [
            (name, value) for name, value in dependent.items() if value != implied[name] or value == BUILT_IN[name]
        ]
        return structs.replace(self, options=tuple(sorted(kept)), defaults=defaults)

    def with_effective_options(self, own: Options) -> "QueueDefinition":
        """Return a copy whose options without any policy equal `own`, adding as few explicit options as possible."""
        independent = {name: value for name, value in own.items() if name not in _DEPENDENT}
        dependent = {name: value for name, value in own.items() if name in _DEPENDENT}
        return self._with_differing_options(independent)._with_differing_options(dependent)

    def _with_differing_options(self, wanted: Options) -> "QueueDefinition":
        current = derive_options(self, {})
        return self.with_options({name: value for name, value in wanted.items() if value != current[name]})


# A source returns values for some options. Its last parameter has the values from the sources above it.
_Source: TypeAlias = Callable[[QueueDefinition, PolicyKeys, Options], Options]


def _option_sources_by_precedence(queue_type: str) -> tuple[_Source, ...]:
    """Return the option sources, highest precedence first. Options that none of them sets come from BUILT_IN."""
    if queue_type == arguments.STREAM:
        return _policy_retention, _explicit_options, _argument_options, _default_limits
    return (
        # Source                     Options                       It has a value if
        _stricter_limits,            # lengths, attempts, TTLs     the policy has that limit; the lower one applies
        _stricter_flow_limits,       # pause, rate, unacked limits the queue or policy has that limit; both are kept
        _policy_dead_letter_target,  # dead-letter exchange, key   the policy has a part that the queue omits
        _reject_publish_override,    # overflow                    a policy's `reject-publish` meets `drop_oldest`
        _explicit_options,           # any                         the user has set the option
        _rabbitmq_overflow,          # overflow, excluded unacked  the queue or the policy states a length limit
        _dead_letter_strategy,       # unroutable dead letters     an argument or the policy gives the exchange
        _argument_options,           # any                         the queue has the `x-` argument
        _disable_default_limits,     # lengths                     a default limit would drop under the policy
        _default_limits,             # lengths, attempts           the queue got a default when it was created
    )  # fmt: skip


def derive_options(definition: QueueDefinition, policy: PolicyKeys) -> dict[str, Any]:
    """Return all effective options of a queue, given the combined keys of its policies."""
    options = _merge_option_sources(definition, policy)
    if options["overflow"] == "reject" and (options["exclusive"] or options["auto_delete"]):
        options["overflow"] = "skip"  # One subscriber's full queue must not block publishes to the others (F-11).
    return options


def _merge_option_sources(definition: QueueDefinition, policy: PolicyKeys) -> dict[str, Any]:
    found: Options = {}
    for source in _option_sources_by_precedence(definition.type):
        found = {**source(definition, policy, found), **found}
    return {**BUILT_IN, **found}


@lru_cache(maxsize=256)  # Most queues are alike.
def derive_options_without_policy(definition: QueueDefinition) -> StoredOptions:
    """Return the options of a queue that no policy matches."""
    return StoredOptions.of(derive_options(definition, {}), dead_letters=definition.dead_letters)


@lru_cache(maxsize=256)
def arguments_to_options(stored: bytes, queue_type: str) -> Options:
    """Translate stored arguments to options.

    Raises:
        ValueError: an argument is invalid.
    """
    return arguments.queue_options(arguments.with_queue_type(read_arguments(stored), queue_type)).specified()


# --- the sources, in the order of the table ---
def _policy_retention(definition: QueueDefinition, policy: PolicyKeys, above: Options) -> Options:
    """Read a policy's retention, which overrides the stream's as in RabbitMQ.

    An invalid `max-age`, which release 0.4.0 may have stored, is ignored.
    """
    age_ms, body_bytes = arguments.parse_age_ms(policy.get(policy_keys.MAX_AGE)), policy.get("max-length-bytes")
    found = {"retention_ms": age_ms, "retention_bytes": None if body_bytes is None else max(1, body_bytes)}
    return {name: value for name, value in found.items() if value}


def _stricter_limits(definition: QueueDefinition, policy: PolicyKeys, above: Options) -> Options:
    """For each limit in the policy, return the lower of the policy's value and the queue's declared value.

    A value equal to its default in BUILT_IN counts as unlimited.
    """
    of_policy = arguments.queue_options({f"x-{key}": policy.get(key) for key in policy_keys.LIMIT_KEYS})
    stated = definition.declared_options
    return {
        name: min({value, stated.get(name, value)} - {BUILT_IN[name]}, default=value)
        for name in _LIMITS
        if (value := getattr(of_policy, name)) is not None
    }


def _stricter_flow_limits(definition: QueueDefinition, policy: PolicyKeys, above: Options) -> Options:
    of_policy = read_flow_keys(policy)
    return of_policy and merge_stricter_limits(definition.declared_options, of_policy)


def _policy_dead_letter_target(definition: QueueDefinition, policy: PolicyKeys, above: Options) -> Options:
    """Return the dead-letter exchange and routing key that the policy contributes.

    If the queue declares its own exchange but no routing key, only the policy's routing key is used.
    """
    exchange, key, has_empty_key = map(definition.declared_options.get, _TARGET)
    if definition.dead_letters or key:
        return {}
    if not exchange and "dead-letter-exchange" in policy:
        of_policy = arguments.queue_options(policy_keys.to_arguments(policy))
        return {name: value for name in _TARGET if (value := getattr(of_policy, name))}
    if exchange and not has_empty_key and "dead-letter-routing-key" in policy:
        key = policy["dead-letter-routing-key"]
        return {"dead_letter_routing_key": key, "empty_dead_letter_routing_key": not key and exchange != BY_QUEUE_NAME}
    return {}


def _reject_publish_override(definition: QueueDefinition, policy: PolicyKeys, above: Options) -> Options:
    """Let a policy's `reject-publish` override `drop_oldest` on a classic or quorum queue, as release 0.4.0 did."""
    is_conflict = policy.get("overflow") == "reject-publish" and ("overflow", "drop_oldest") in definition.options
    if is_conflict and _rabbitmq_overflow(definition, policy, above).get("overflow") == "skip":
        return {"overflow": "skip"}
    return {}


def _explicit_options(definition: QueueDefinition, policy: PolicyKeys, above: Options) -> Options:
    return dict(definition.options)


def _rabbitmq_overflow(definition: QueueDefinition, policy: PolicyKeys, above: Options) -> Options:
    """Derive the overflow options from `x-overflow`, else the policy, else RabbitMQ's default for the queue type."""
    if not _has_length_limit({**definition.declared_options, **above}):
        return {}
    queue_type, of_policy = TYPES[definition.type], policy.get("overflow", "")
    named = definition.decoded_arguments.get("x-overflow") or of_policy
    if queue_type.prefers_rejecting_policy and of_policy == "reject-publish":
        named = of_policy
    if not named and _has_length_limit(dict(definition.defaults + definition.options)):
        return {}  # A user who sets `max_messages` expects `reject`, and not RabbitMQ's default.
    if named not in queue_type.overflows:
        return {}
    return {"overflow": queue_type.overflows[named], "limits_exclude_unacked": queue_type.limits_exclude_unacked}


def _dead_letter_strategy(definition: QueueDefinition, policy: PolicyKeys, above: Options) -> Options:
    """Derive `drop_unroutable_dead_letters` from `x-dead-letter-strategy`, else the policy, else the queue type."""
    stated = definition.declared_options
    if stated.get("dead_letter_exchange") or stated.get("dead_letter_routing_key"):
        applies = definition.decoded_arguments.get("x-dead-letter-exchange") is not None
    else:
        applies = "dead-letter-exchange" in policy
    if definition.dead_letters or not applies:
        return {}
    strategy = definition.decoded_arguments.get("x-dead-letter-strategy") or policy.get("dead-letter-strategy")
    drops = TYPES[definition.type].drops_unroutable_dead_letters and strategy != "at-least-once"
    return {"drop_unroutable_dead_letters": drops}


def _argument_options(definition: QueueDefinition, policy: PolicyKeys, above: Options) -> Options:
    return definition.options_from_arguments


def _disable_default_limits(definition: QueueDefinition, policy: PolicyKeys, above: Options) -> Options:
    """Disable the default length limits if a policy sets a length limit and overflow drops messages.

    Otherwise a default limit could drop messages before the configured limit is reached.
    """
    drops = _has_length_limit(above) and above.get("overflow", "reject") != "reject"
    return {name: NO_LIMITS[name] for name in _LENGTHS} if drops and not _LENGTH_KEYS.isdisjoint(policy) else {}


def _default_limits(definition: QueueDefinition, policy: PolicyKeys, above: Options) -> Options:
    return dict(definition.defaults)


def _has_length_limit(options: Options) -> bool:
    return any(options[name] != NO_LIMITS[name] for name in _LENGTHS if name in options)
