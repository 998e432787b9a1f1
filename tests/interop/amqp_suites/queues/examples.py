"""Random queues with the policies that they get later. A seed and a number name an example."""

import random
from dataclasses import dataclass

from tests.support.queue_definitions import pick

SHORT_TTL_MS = 50
BODY_BYTES = 20
DEFAULT_MAX_MESSAGES = 3  # The cluster's setting. Some limits below are lower, and some higher.
DEAD_LETTER_EXCHANGES = ("amq.fanout", "amq.topic")
_LIMITS = {
    "max-length": (2, 4, 1_000_000),
    "max-length-bytes": (2 * BODY_BYTES, 5 * BODY_BYTES),
    "message-ttl": (SHORT_TTL_MS, 3_600_000, 3_600_000),
}
_KEYS = {**_LIMITS, "overflow": ("drop-head", "reject-publish"), "dead-letter-exchange": DEAD_LETTER_EXCHANGES}
_OF_TYPE = {
    "classic": {"queue-mode": ("lazy",), "team": ("shop", 7, ["a"], {"on": True})},
    "quorum": {"delivery-limit": (-1, 0, 2), "quorum-initial-group-size": (1,), "queue-leader-locator": ("balanced",)},
}
_OPTIONS = {
    "max_messages": (2, DEFAULT_MAX_MESSAGES, 4),
    "max_bytes": _LIMITS["max-length-bytes"],
    "max_attempts": (1, 3),
    "message_ttl_ms": _LIMITS["message-ttl"],
    "overflow": ("reject", "reject", "skip", "drop_oldest"),
    "dead_letter_exchange": DEAD_LETTER_EXCHANGES,
}


@dataclass(frozen=True)
class Example:
    name: str
    arguments: dict  # With `x-queue-type`, or empty for a queue without a type.
    options: dict
    policies: tuple  # The policy and the operator policy of each phase; the last has none.


def generate(seed, number, *, has_type):
    rng, name = random.Random(f"{seed}/{number}"), f"q{number}"
    arguments, options = {}, {}
    if has_type:
        kind = rng.choice(("classic", "quorum"))
        keys = _with_routing_key(rng, pick(rng, _KEYS | _OF_TYPE[kind], 0.3), "own")
        arguments = {f"x-{key}": value for key, value in (keys | {"queue-type": kind}).items()}
    else:
        options = pick(rng, _OPTIONS, 0.3)
    return Example(name, arguments, options, (_policies(rng, name), _policies(rng, name), (None, None)))


def _with_routing_key(rng, keys, routing_key):
    has_key = "dead-letter-exchange" in keys and rng.random() < 0.5
    return keys | ({"dead-letter-routing-key": routing_key} if has_key else {})


def _policies(rng, name):
    rare = {"delivery-limit": (-1, 1, 100), "queue-mode": ("lazy",)}
    keys = _with_routing_key(rng, pick(rng, _KEYS, 0.45) | pick(rng, rare, 0.15), "of-policy")
    targets = ("all", "queues", "queues", "classic_queues", "quorum_queues")
    return tuple(
        {"pattern": f"^{name}$", "apply-to": rng.choice(targets), "definition": definition} if definition else None
        for definition in (keys, pick(rng, _LIMITS, 0.1))
    )
