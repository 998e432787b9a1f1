"""Finds the policy and the operator policy of a queue or an exchange, and merges them as RabbitMQ 4.2 does."""

import re
from collections.abc import Iterator
from typing import Any, Final

from sybline.auth.rabbitmq_expressions import compile_expression
from sybline.definitions.rabbitmq.export import RabbitExport, RabbitPolicy
from sybline.definitions.rabbitmq.omissions import Omission

# The keys that have an argument of the same name after `x-`. Of two values of a limit, the lower one applies.
LIMIT_KEYS: Final = ("message-ttl", "expires", "max-length", "max-length-bytes", "delivery-limit")
QUEUE_KEYS: Final = (*LIMIT_KEYS, "overflow", "dead-letter-exchange", "dead-letter-routing-key", "dead-letter-strategy")
ALTERNATE: Final = "alternate-exchange"
EXCHANGE: Final = "exchange"  # beside the types of queues

_APPLIES_TO: Final = {
    EXCHANGE: ("all", "exchanges"),
    "classic": ("all", "queues", "classic_queues"),
    "quorum": ("all", "queues", "quorum_queues"),
}
_STREAM_KEYS: Final = frozenset({"max-age", "stream-max-segment-size-bytes", "initial-cluster-size"})
# A policy with one of these keys does not match a queue of that type at all, so one of a lower priority may.
_UNSUPPORTED: Final = {
    "classic": _STREAM_KEYS
    | {"delivery-limit", "dead-letter-strategy", "max-in-memory-length", "max-in-memory-bytes", "target-group-size"},
    "quorum": _STREAM_KEYS
    | {"max-priority", "queue-mode", "queue-master-locator"}
    | {"ha-mode", "ha-params", "ha-sync-mode", "ha-promote-on-shutdown", "ha-promote-on-failure"},
}


def stricter(first: Any, second: Any) -> Any:
    """Return the lower of two limits. A negative one is no limit. An invalid one is returned, to be rejected later."""
    for each in (first, second):
        if type(each) is not int:
            return each
    return max(first, second) if min(first, second) < 0 else min(first, second)


def explain_unused(key: str) -> str:
    """Return why an argument or a key of a policy is left out, and what to do instead."""
    name = key.removeprefix("x-")
    if name.startswith("federation-"):
        return f"{key} is left out: Sybline has no federation; republish the messages with a program of your own"
    if name == "consumer-timeout":
        return f"{key} is left out: a consumer may hold a message for an hour; ack it within that time"
    if name.startswith(("ha-", "queue-", "quorum-", "max-in-memory-")) or name.endswith("-size"):
        return f"{key} is not needed: every queue is on disk on all members"
    return f"{key} is left out: it has no meaning in Sybline; check whether your programs rely on it"


class RabbitPolicies:
    """The policies of a virtual host. It remembers which ones have matched."""

    def __init__(self, export: RabbitExport) -> None:
        self._levels = (_Level("policy", export.policies), _Level("operator policy", export.operator_policies))

    def find(self, name: str, kind: str) -> dict[str, Any]:
        """Return the effective definition for a queue of the type `kind`, or for an EXCHANGE."""
        definition, operators = (level.find(name, kind) for level in self._levels)
        both = (key for key in LIMIT_KEYS if key in definition and key in operators)
        return definition | operators | {key: stricter(definition[key], operators[key]) for key in both}

    def list_omissions(self) -> Iterator[Omission]:
        """Yield what is left out, once all queues and exchanges have been looked up."""
        for level in self._levels:
            yield from level.list_omissions()


class _Level:
    """The policies, or the operator policies. One of each applies."""

    def __init__(self, title: str, policies: list[RabbitPolicy]) -> None:
        self._title = title
        ranked = sorted(policies, key=lambda each: -each.priority)
        self._ranked: list[tuple[RabbitPolicy, re.Pattern[bytes] | None]] = [
            (each, compile_expression(each.pattern)) for each in ranked
        ]
        self._used: set[str] = set()
        self._ties: dict[Omission, None] = {}

    def find(self, name: str, kind: str) -> dict[str, Any]:
        matching = [
            policy
            for policy, pattern in self._ranked
            if policy.apply_to in _APPLIES_TO.get(kind, ())
            and _UNSUPPORTED.get(kind, frozenset()).isdisjoint(policy.definition)
            and pattern is not None
            and pattern.search(name.encode())
        ]
        if not matching:
            return {}
        chosen = matching[0]
        self._used.add(chosen.name)
        for other in matching[1:]:
            if other.priority == chosen.priority and other.definition != chosen.definition:
                reason = (
                    f"{self._title} {chosen.name} is used, but {other.name} has the same priority, and RabbitMQ may "
                    "use either; give them different priorities in the export"
                )
                item = f"{EXCHANGE if kind == EXCHANGE else 'queue'} {name}"
                self._ties[Omission(item, reason, is_partial=True)] = None
        return chosen.definition

    def list_omissions(self) -> Iterator[Omission]:
        yield from self._ties
        later = "Sybline has no policies, so declare later queues and exchanges with these arguments"
        for policy, pattern in self._ranked:
            item = f"{self._title} {policy.name}"
            unused = [key for key in policy.definition if key not in (*QUEUE_KEYS, ALTERNATE)]
            is_carried = policy.name in self._used and len(unused) < len(policy.definition)
            if pattern is None:
                yield Omission(
                    item, "its pattern is invalid, or has syntax that only PCRE knows; rewrite it in the export"
                )
            elif is_carried:
                yield Omission(item, f"it is merged into what it matches now; {later}", is_partial=True)
            elif policy.name not in self._used:
                yield Omission(item, f"it applies to nothing that is imported; {later}")
            yield from (Omission(item, explain_unused(key), is_carried) for key in unused)
