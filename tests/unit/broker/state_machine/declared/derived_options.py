"""Derives the options of random queues under random policies.

`tests/data/fifth_release/derived_options.xz` has the lines that release 0.5.0 gave for `describe_cases(1, 3_000)`, so
the draws must not change.
"""

import json
from collections.abc import Iterator
from contextlib import suppress
from random import Random

from sybline import limits
from sybline.state_machine.declared.binding_arguments import write_json
from sybline.state_machine.declared.policy_keys import read_definition
from sybline.state_machine.declared.queue_definition import (
    BUILT_IN,
    QueueDefinition,
    arguments_to_options,
    derive_options,
)

STREAM_KEYS = {"max-length-bytes": (0, 40, 90), "max-age": ("1h", "7D")}
KEYS = {
    "max-length": (0, 3, 1_000_000, 2**60),
    "max-length-bytes": (0, 40, 90),
    "overflow": ("", "drop-head", "reject-publish"),
    "message-ttl": (0, 5_000),
    "expires": (1, 60_000),
    "delivery-limit": (-1, 0, 3),
    "dead-letter-exchange": ("", "x", "sybline", "amq.default"),
    "dead-letter-routing-key": ("", "k1"),
    "dead-letter-strategy": ("at-most-once", "at-least-once"),
}
LIMITS = {"max_messages": (0, 3, 100_000, limits.QUEUE_NUMBER_MAX), "max_bytes": (0, 60), "max_attempts": (0, 2, 4)}
FLAGS = (
    "limits_exclude_unacked",
    "drop_unroutable_dead_letters",
    "empty_dead_letter_routing_key",
    "auto_delete",
    "exclusive",
)
OPTIONS = {
    **LIMITS,
    **dict.fromkeys(FLAGS, (False, True)),
    **dict.fromkeys(("message_ttl_ms", "expires_ms", "retry_delay_ms", "retention_ms", "retention_bytes"), (0, 2_000)),
    "overflow": ("reject", "skip", "drop_oldest"),
    "dead_letter_exchange": ("", "y"),
    "dead_letter_routing_key": ("", "k2"),
}


def _pick(rng: Random, values: dict) -> dict:
    share = rng.choice((0.1, 0.3, 0.7))
    return {name: rng.choice(choices) for name, choices in values.items() if rng.random() < share}


def _draw_valid(rng: Random) -> tuple[QueueDefinition, dict]:
    queue_type = rng.choice(("", "classic", "quorum") * 3 + ("stream",))
    keys = STREAM_KEYS if queue_type == "stream" else KEYS
    while True:
        arguments = write_json({f"x-{key}": value for key, value in _pick(rng, keys).items() if queue_type})
        with suppress(ValueError):
            arguments_to_options(arguments, queue_type)
            policy = read_definition(json.dumps(_pick(rng, keys) or {"queue-version": 2}), is_operator=False)
            return QueueDefinition(type=queue_type, arguments=arguments, dead_letters=rng.random() < 0.2), policy


def describe_cases(seed: int, count: int) -> Iterator[str]:
    """Yield a line with the definition and the effective options of each queue, and after each of two changes."""
    rng = Random(seed)
    for _ in range(count):
        bare, policy = _draw_valid(rng)
        created = bare.with_defaults(_pick(rng, LIMITS)).with_options(_pick(rng, OPTIONS))
        updated = created.with_options(_pick(rng, OPTIONS)).with_defaults(_pick(rng, LIMITS))
        for each in (created, updated, created.with_effective_options(_pick(rng, OPTIONS))):
            effective = {name: value for name, value in derive_options(each, policy).items() if value != BUILT_IN[name]}
            yield repr((each.type, each.arguments, each.dead_letters, each.options, each.defaults, policy, effective))
