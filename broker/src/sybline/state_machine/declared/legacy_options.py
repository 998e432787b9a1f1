"""Queue options in state versions 1 to 4: their storage, their combination with policies, and their upgrade.

These versions do not record whether a value was set explicitly or is a default. The rules must not change, because old
logs are replayed with them.
"""

from collections.abc import Mapping
from dataclasses import replace
from functools import lru_cache
from typing import Any, Final

from sybline import limits
from sybline.conventions.exchange_kinds import BY_QUEUE_NAME
from sybline.queue_options import QueueOptions
from sybline.state_machine.declared import arguments
from sybline.state_machine.declared.binding_arguments import write_json
from sybline.state_machine.declared.declarations import read_declaration
from sybline.state_machine.declared.policy_keys import LIMIT_KEYS, Definition, to_arguments
from sybline.state_machine.declared.queue_definition import QueueDefinition
from sybline.state_machine.declared.stored_options import Options, StoredOptions

_TARGET_OPTIONS: Final = ("dead_letter_exchange", "dead_letter_routing_key", "empty_dead_letter_routing_key")
_NO_LIMIT: Final = {"message_ttl_ms": 0, "expires_ms": 0, "max_attempts": 0, "max_bytes": 0}
# The setting that gave the default of each limit, and its value if it was not set.
_SETTINGS: Final = {
    "max_messages": ("queues.messages", "100000"),
    "max_bytes": ("queues.bytes", "0"),
    "max_attempts": ("queues.deliveries", "0"),
}


def apply_policy(own: StoredOptions, declaration: bytes, policy: Definition) -> Options:
    """Return the effective options of a legacy queue (one with no stored QueueDefinition) under `policy`."""
    if not policy:
        return own.by_name()
    options, declared = QueueOptions(**own.by_name()), read_declaration(declaration)
    return _apply_policy_definition(options, declared, policy, has_dead_letter_queue=own.config.dead_letter).specified()


def infer_definition(own: StoredOptions, declaration: bytes, settings: Mapping[str, str]) -> QueueDefinition:
    """Infer a QueueDefinition from a legacy queue's options. Values equal to the defaults count as not set."""
    defaults = tuple((name, settings.get(key) or unset) for name, (key, unset) in _SETTINGS.items())
    return _infer_definition_cached(own, declaration, defaults)


def read_queue_type(declaration: bytes) -> str:
    """Return the queue type in a declaration."""
    return str(read_declaration(declaration).get(arguments.QUEUE_TYPE, "quorum")) if declaration else ""


@lru_cache(maxsize=256)
def _infer_definition_cached(
    own: StoredOptions, declaration: bytes, defaults: tuple[tuple[str, str], ...]
) -> QueueDefinition:
    declared, values = read_declaration(declaration), own.by_name()
    table = {name: value for name, value in declared.items() if name.startswith("x-")}
    try:
        arguments.queue_options(table)
    except ValueError:  # Release 0.3.0 validated less. Explicit options keep the effect of such arguments.
        table = {}
    definition = QueueDefinition(
        type=read_queue_type(declaration),
        durable=declared.get("durable", True),
        arguments=write_json(table),
        dead_letters=own.config.dead_letter,
    )
    if not declaration and own.features.overflow == "skip":  # No policy has changed it, even where it is the default.
        definition = definition.with_options({"overflow": "skip"})
    unset = {name for name, text in defaults if text == str(values[name]) and not declaration}
    unset |= set() if own.config.retry_limit else {"max_attempts"}  # 0 means not specified (N-4).
    return definition.with_defaults({name: values[name] for name in unset}).with_effective_options(values)


def _apply_policy_definition(
    own: QueueOptions, declared: Mapping[str, Any], definition: Definition, *, has_dead_letter_queue: bool
) -> QueueOptions:
    """Return the effective options of a queue (V-6). `declared` has its AMQP arguments, if it was declared with any.

    If both the queue and the policy `definition` set a limit, the lower one applies. For other keys, the queue wins.
    """
    given = to_arguments(definition)
    translated = arguments.queue_options({f"x-{key}": given.get(f"x-{key}") for key in LIMIT_KEYS})
    changes: dict[str, Any] = {}
    for name, none in _NO_LIMIT.items():
        values = [each for each in (getattr(own, name), getattr(translated, name)) if each not in (None, none)]
        changes[name] = min(values, default=none)
    if translated.max_messages is not None and own.max_messages is not None:
        changes["max_messages"] = min(own.max_messages, translated.max_messages)
    limited = replace(own, **changes)
    if limited.max_messages != limits.QUEUE_NUMBER_MAX or limited.max_bytes:
        limited = replace(limited, **_choose_overflow(own, declared, given))
    return limited if has_dead_letter_queue else replace(limited, **_choose_dead_letter_target(own, declared, given))


def _choose_overflow(own: QueueOptions, declared: Mapping[str, Any], given: Mapping[str, Any]) -> dict[str, Any]:
    """Return the overflow options that result from the queue's arguments and the policy's (`given`).

    A queue without AMQP arguments switches to `drop_oldest` only if the policy says `drop-head`.
    """
    overflow = declared.get("x-overflow") or given.get("x-overflow")
    if not declared:
        return {"overflow": "drop_oldest"} if overflow == "drop-head" and own.overflow == "reject" else {}
    is_new_limit = own.max_messages == limits.QUEUE_NUMBER_MAX and not own.max_bytes
    if not is_new_limit and ("x-overflow" in declared or not overflow):
        return {}
    chosen = arguments.queue_options({"x-max-length": 1, "x-overflow": overflow})
    return {"overflow": chosen.overflow, "limits_exclude_unacked": chosen.limits_exclude_unacked}


def _choose_dead_letter_target(
    own: QueueOptions, declared: Mapping[str, Any], given: Mapping[str, Any]
) -> dict[str, Any]:
    key = given.get("x-dead-letter-routing-key")
    strategy = declared.get("x-dead-letter-strategy") or given.get("x-dead-letter-strategy")
    changes: dict[str, Any] = {}
    if not (own.dead_letter_exchange or own.dead_letter_routing_key):
        if "x-dead-letter-exchange" not in given:
            return {}
        chosen = arguments.queue_options(given)
        changes = {name: getattr(chosen, name) or getattr(own, name) for name in _TARGET_OPTIONS}
    elif key is not None and not (own.dead_letter_routing_key or own.empty_dead_letter_routing_key):
        is_empty = not key and own.dead_letter_exchange != BY_QUEUE_NAME
        changes = {"dead_letter_routing_key": key, "empty_dead_letter_routing_key": is_empty}
    if declared:  # Any other queue parks an unroutable dead letter unless its own option says otherwise.
        changes["drop_unroutable_dead_letters"] = strategy != "at-least-once"
    return changes
