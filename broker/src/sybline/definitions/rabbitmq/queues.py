"""Converts one queue of an export. It gets the type and the arguments that a declaration over AMQP would give it."""

from collections.abc import Iterator, Mapping
from typing import Any, Final

from sybline import limits
from sybline.definitions.file import read_queue_entry
from sybline.definitions.model import SIDES, Definition, InvalidDefinitions, queue_request_from_entry
from sybline.definitions.rabbitmq.export import RabbitQueue, RabbitVhost
from sybline.definitions.rabbitmq.policies import RabbitPolicies
from sybline.queue_options import FIELDS, LIMITS, QueueOptions
from sybline.queue_options.flow_keys import (
    FLOW_ARGUMENTS,
    normalize_deduplication,
)
from sybline.state_machine.declared.arguments import EFFECTIVE_ARGUMENTS, MAX_AGE, QUEUE_TYPE, STREAM, queue_options
from sybline.state_machine.declared.policy_keys import INERT_KEYS
from sybline.state_machine.declared.queue_definition import BUILT_IN, TYPES, derive_options

_QUORUM_DEFAULTS: Final = {"max_attempts": 21}  # RabbitMQ 4 redelivers a message 20 times, unless a limit is set.
_DELIVERY_LIMIT: Final = "x-delivery-limit"
# Without a type, a queue has other defaults for these.
_TYPE_OPTIONS: Final = ("overflow", "limits_exclude_unacked", "drop_unroutable_dead_letters")
# If one of these is not what the export implies, the queue was created for another purpose, and is not repaired.
_IDENTIFYING: Final = ("max_messages", "overflow", *(each.name for each in FIELDS if each.is_fixed))


def _effective_options(queue: Definition, policy: Mapping[str, Any] | None = None) -> dict[str, Any]:
    return derive_options(queue_request_from_entry(queue).to_definition(QueueOptions()), policy or {})


def _to_entry(options: Mapping[str, Any]) -> Definition:
    keys = {each.name: each.key for each in LIMITS}
    return {keys.get(name, name): value for name, value in options.items()}


def _find_type(queue: RabbitQueue, vhost: RabbitVhost) -> str:
    named = (queue.arguments.get(QUEUE_TYPE), queue.type, vhost.default_queue_type, "classic")
    kind = str(next(each for each in named if each and each != "undefined"))
    return kind.removeprefix("rabbit_").removesuffix("_queue")  # Some versions export the name of the module.


class ConvertedQueue:
    """A converted RabbitMQ queue: its definitions entry, its options before policies, and notes for the report."""

    def __init__(self, queue: RabbitQueue, vhost: RabbitVhost, policies: RabbitPolicies) -> None:
        """Convert a queue. Raise ValueError if an argument or its policy is invalid or not supported."""
        self._queue = queue
        self._policies = policies
        self.kind = _find_type(queue, vhost)
        self.notes = [*_explain_ignored_arguments(queue.arguments, self.kind)]
        self.entry = self._build_entry(vhost)
        if queue.sybline is not None:
            self._add_sybline_options(dict(queue.sybline))
        if queue.auto_delete:
            self.entry["auto_delete"] = True
            self.notes.append("it is auto-delete, but collects messages until its first consumer has come and gone")
        self.options = _effective_options(self.entry)
        self._exported_policy = policies.effective_keys_in_rabbitmq(queue.name, self.kind)

    def _build_entry(self, vhost: RabbitVhost) -> Definition:
        arguments = dict(normalize_deduplication(self._queue.arguments))
        if QUEUE_TYPE in arguments:
            arguments[QUEUE_TYPE] = self.kind
        if type(limit := arguments.get(_DELIVERY_LIMIT)) is int:
            arguments[_DELIVERY_LIMIT] = max(limit, -1)  # Every negative number means no limit.
        queue_options({QUEUE_TYPE: self.kind})  # It rejects an unknown type.
        entry: Definition = {"type": self.kind, "durable": self._queue.durable, "arguments": arguments}
        if self.kind == "quorum" and vhost.has_delivery_limit and limit is None:
            entry["defaults"] = _QUORUM_DEFAULTS
        return entry

    def _add_sybline_options(self, own: Definition) -> None:
        """Add the Sybline-specific queue options, which only Sybline's own exports contain."""
        stand_ins = own.pop("exported_arguments", None)  # Those that stand in for options.
        if stand_ins not in (None, self._queue.arguments):
            self.notes.append("its arguments were edited after the export, so its key `sybline` is not used")
            return
        if self.kind == STREAM:  # Its retention is valid only together with its type.
            own["type"] = STREAM
        try:
            self.entry = (self.entry if stand_ins is None else {}) | read_queue_entry("sybline", own)
        except InvalidDefinitions as error:
            raise ValueError(str(error)) from error

    def repair(self, has: Definition) -> Definition | None:
        """Restore the type or arguments that an earlier release dropped when it imported this queue.

        `has` is the queue's current entry. Return the corrected entry, or None if no repair applies.

        Raises:
            ValueError: after the repair, the cluster's policies could make the queue drop messages that it keeps now.
        """
        if self._queue.sybline is not None or self.kind == STREAM or has.get("dead_letters") or not has["routing_keys"]:
            return None
        if "type" in has:
            return self._restore_arguments(has)
        if (repaired := self._restore_type(has)) is None:
            return None
        before = _effective_options(has, self._policies.effective_keys_after_import(self._queue.name, TYPES[""].kind))
        after = _effective_options(repaired, self._policies.effective_keys_after_import(self._queue.name, self.kind))
        if risky := [name for name in before if _may_lose_more_messages(name, before[name], after[name])]:
            changes = "; ".join(f"{name}: {before[name] or 'none'} -> {after[name] or 'none'}" for name in risky)
            raise ValueError(
                f"the queue is not repaired, because its policies could then make it lose messages ({changes}); "
                "change them, or set the queue type with `sybline definitions apply`"
            )
        return repaired

    def _restore_arguments(self, has: Definition) -> Definition | None:
        """Restore the arguments that release 0.4.0 dropped: it stored only those with an effect."""
        old, new = (_list_arguments(each) for each in (has, self.entry))
        effective = {name: value for name, value in new.items() if name in EFFECTIVE_ARGUMENTS}
        is_incomplete = has["type"] == self.kind and old == effective != new
        return has | {"arguments": self.entry["arguments"]} if is_incomplete else None

    def _restore_type(self, has: Definition) -> Definition | None:
        """Restore the type and arguments of a queue that an earlier release imported as Sybline options only.

        Current option values that the arguments, defaults and policies would not reproduce are kept as explicit
        options.
        """
        entry: Definition = self.entry | {"defaults": {}}
        options, name = _effective_options(has), self._queue.name
        if self.kind == "quorum" and options.items() >= _QUORUM_DEFAULTS.items():
            entry["defaults"] = _QUORUM_DEFAULTS
        # The values of a policy that the cluster lacks must stay.
        policies = (
            self._policies.effective_keys_after_import(name, self.kind),
            self._policies.effective_keys_as_exported(name, self.kind),
        )
        implied = [
            _effective_options(entry | {"defaults": {}}),
            *(_effective_options(entry, each) for each in ({}, *policies)),
        ]
        kept = {name: value for name, value in options.items() if all(value != each[name] for each in implied)}
        # It gave no queue a length limit with `reject`. With a type, such a queue could begin to drop messages.
        rejects = options["overflow"] == "reject" and options["max_messages"] != limits.QUEUE_NUMBER_MAX
        if rejects or not kept.keys().isdisjoint(_IDENTIFYING):
            return None
        kept |= {name: has[name] for name in _TYPE_OPTIONS if has.get(name) == BUILT_IN[name]}  # Named on purpose.
        return entry | _to_entry(kept) | {key: has[key] for key in ("routing_keys", *SIDES) if key in has}

    def describe_differences(self, has: Definition) -> str:
        """Return how an existing queue differs from this one, or "" if it does not."""
        return _format_differences(_comparable_fields(has), _comparable_fields(self.entry))


def _may_lose_more_messages(option: str, before: Any, after: Any) -> bool:
    if before == after:
        return False
    if option in ("max_messages", "max_bytes", "max_attempts", "message_ttl_ms", "expires_ms"):
        return bool(after != BUILT_IN[option] and (before == BUILT_IN[option] or after < before))
    if option in ("dead_letter_exchange", "dead_letter_routing_key"):
        return bool(before)
    return (option, after) in (("overflow", "drop_oldest"), ("drop_unroutable_dead_letters", True))


def _list_arguments(queue: Definition) -> dict[str, Any]:
    return {name: value for name, value in queue.get("arguments", {}).items() if name != QUEUE_TYPE}


def _comparable_fields(queue: Definition) -> dict[str, Any]:
    """Return a queue's type, options and arguments for comparison.

    RabbitMQ's default delivery limit, which the import adds to quorum queues, is ignored.
    """
    options = _effective_options(queue) | ({"max_attempts": 0} if queue.get("defaults") == _QUORUM_DEFAULTS else {})
    return {"type": queue.get("type"), **options, **_list_arguments(queue)}


def _format_differences(has: Mapping[str, Any], wanted: Mapping[str, Any]) -> str:
    values = ((name, has.get(name), wanted.get(name)) for name in {**has, **wanted})
    return "; ".join(f"{name} is {old or 'none'}, not {new or 'none'}" for name, old, new in values if old != new)


def _explain_ignored_arguments(arguments: Mapping[str, Any], kind: str) -> Iterator[str]:
    """Explain arguments that have no effect.

    Storage tuning arguments get no note, because Sybline stores every queue on disk.
    """
    for key in arguments:
        if (
            key not in (*EFFECTIVE_ARGUMENTS, *FLOW_ARGUMENTS)
            and key.removeprefix("x-") not in INERT_KEYS
            and (key, kind) != (MAX_AGE, STREAM)
            and not key.startswith("x-quorum-")
        ):
            yield explain_ignored_argument(key)


def explain_ignored_argument(argument: str) -> str:
    """Return the note on an argument that Sybline does not know."""
    return f"{argument} is stored, but has no effect in Sybline; check whether your programs rely on it"
