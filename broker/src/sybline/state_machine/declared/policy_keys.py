"""The keys of RabbitMQ's policies: which ones exist, where they apply, and how two policies combine."""

import json
from collections.abc import Mapping
from functools import lru_cache
from typing import Any, Final, TypeAlias

from sybline.conventions.policy_targets import APPLY_TO as APPLY_TO
from sybline.conventions.policy_targets import EXCHANGE as EXCHANGE
from sybline.queue_options.flow_keys import (
    DEDUPLICATION,
    FLOW_KEYS,
    merge_stricter_limits,
    read_flow_keys,
    write_flow_keys,
)
from sybline.state_machine.declared import arguments

Definition: TypeAlias = Mapping[str, Any]
ALTERNATE: Final = "alternate-exchange"
MAX_AGE: Final = "max-age"
CONSUMER_TIMEOUT: Final = "consumer-timeout"
# Of two values of a limit, the lower one applies. Each of these keys has an argument of the same name after `x-`.
LIMIT_KEYS: Final = ("message-ttl", "expires", "max-length", "max-length-bytes", "delivery-limit")
QUEUE_KEYS: Final = (*LIMIT_KEYS, "overflow", "dead-letter-exchange", "dead-letter-routing-key", "dead-letter-strategy")
_STREAM_KEYS: Final = frozenset(
    {MAX_AGE, "stream-max-segment-size-bytes", "stream-filter-size-bytes", "initial-cluster-size"}
)
_MIRROR_KEYS: Final = frozenset(
    {"ha-mode", "ha-params", "ha-sync-mode", "ha-sync-batch-size", "ha-promote-on-shutdown", "ha-promote-on-failure"}
)
_QUORUM_KEYS: Final = frozenset({"max-in-memory-length", "max-in-memory-bytes", "target-group-size"})
_STORAGE_KEYS: Final = frozenset({"queue-mode", "queue-version", "queue-master-locator", "queue-leader-locator"})
# These tune how RabbitMQ stores a queue. They are kept without effect, because every queue is on disk on all members.
INERT_KEYS: Final = (_STREAM_KEYS - {MAX_AGE}) | _MIRROR_KEYS | _QUORUM_KEYS | _STORAGE_KEYS
EFFECTIVE_KEYS: Final = (*QUEUE_KEYS, MAX_AGE, CONSUMER_TIMEOUT, ALTERNATE, *FLOW_KEYS, DEDUPLICATION)
_FLOW_KEYS: Final = frozenset({*FLOW_KEYS, DEDUPLICATION})
_OPERATOR_KEYS: Final = (*LIMIT_KEYS, "overflow", *FLOW_KEYS)
_INERT_OPERATOR_KEYS: Final = _MIRROR_KEYS | _QUORUM_KEYS | {"queue-version"}
# As in RabbitMQ, a policy with one of these keys does not match such a queue at all, so one of a lower priority may.
_FOREIGN_KEYS: Final = {
    EXCHANGE: frozenset[str](),
    "classic": _STREAM_KEYS | _QUORUM_KEYS | {"delivery-limit", "dead-letter-strategy"},
    "stream": _QUORUM_KEYS | _MIRROR_KEYS | {"queue-mode", *QUEUE_KEYS} - {"max-length-bytes"},
    "quorum": _STREAM_KEYS | _MIRROR_KEYS | {"queue-mode", "queue-master-locator"},
}


def read_definition(text: str, *, is_operator: bool) -> Definition:
    """Parse and validate the definition of a policy.

    Raises:
        ValueError: the definition is not a JSON object, is empty, or has an unknown key or an invalid value.
    """
    try:
        definition = json.loads(text)
        json.dumps(definition, ensure_ascii=False).encode()  # An escaped surrogate could not be stored in a name.
    except (ValueError, RecursionError) as error:
        raise ValueError("the definition must be a JSON object") from error
    if not isinstance(definition, dict) or not definition:
        raise ValueError("the definition must be a JSON object with at least one key")
    known, inert = (_OPERATOR_KEYS, _INERT_OPERATOR_KEYS) if is_operator else (EFFECTIVE_KEYS, INERT_KEYS)
    for key, value in definition.items():
        if key not in known and key not in inert:
            whose = "an operator policy" if is_operator else "a policy"
            raise ValueError(f"the key {key!r} is not supported; {whose} supports {', '.join(known)}")
        if value is None or isinstance(value, dict | float):
            raise ValueError(f"the key {key!r} cannot have the value {json.dumps(value)}")
    read_flow_keys(definition)
    given = to_arguments(definition)
    if "x-dead-letter-routing-key" in given:  # The exchange may be the queue's own.
        given.setdefault("x-dead-letter-exchange", "amq.direct")
    try:
        arguments.queue_options(given)
        arguments.alternate_exchange(definition)
    except ValueError as error:
        raise ValueError(str(error).replace("invalid arg 'x-", "invalid arg '").replace("arg", "key", 1)) from error
    return definition


@lru_cache(maxsize=256)
def parse_validated_definition(text: str) -> Definition:
    """Parse a definition that `read_definition` has accepted."""
    definition: Definition = json.loads(text)
    return definition


def to_arguments(definition: Definition) -> dict[str, Any]:
    """Convert a policy's queue-related keys to the equivalent `x-` arguments."""
    return {f"x-{key}": definition[key] for key in (*QUEUE_KEYS, CONSUMER_TIMEOUT) if key in definition}


def applicable_kinds(apply_to: str, definition: Definition) -> tuple[str, ...]:
    """Return the kinds of objects that a policy can apply to: EXCHANGE and queue types."""
    kinds = [kind for kind in APPLY_TO.get(apply_to, ()) if _FOREIGN_KEYS[kind].isdisjoint(definition)]
    # Flow control must neither displace the policy that has a stream's retention, nor take that policy off the stream.
    skips_streams = "max-length-bytes" not in definition and not _FLOW_KEYS.isdisjoint(definition)
    return tuple(kind for kind in kinds if not (skips_streams and kind == arguments.STREAM))


def merge_with_operator_policy(definition: Definition, operators: Definition) -> dict[str, Any]:
    """Return the effective definition of a policy and an operator policy. A negative limit is no limit."""
    both = {key: (definition[key], operators[key]) for key in LIMIT_KEYS if key in definition and key in operators}
    combined = {**definition, **operators}
    if not (_FLOW_KEYS.isdisjoint(definition) or _FLOW_KEYS.isdisjoint(operators)):
        stricter = write_flow_keys(merge_stricter_limits(read_flow_keys(definition), read_flow_keys(operators)))
        combined = {key: value for key, value in combined.items() if key not in _FLOW_KEYS} | stricter
    return combined | {key: max(pair) if min(pair) < 0 else min(pair) for key, pair in both.items()}
