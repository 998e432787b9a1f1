"""Random queue policies and marks that the API would accept, with durations of milliseconds to a minute."""

import random
from collections.abc import Sequence

from msgspec.structs import replace

from sybline.state_machine.commands import DeliveryOptions
from sybline.state_machine.declared.stored_options import QueueFeatures


def random_features(rng: random.Random, targets: Sequence[tuple[str, str]]) -> QueueFeatures:
    """Return random features. `targets` has the exchanges and routing keys for dead letters."""
    exchange, key = rng.choice([("", ""), *targets])
    is_exclusive, deletes_itself = rng.random() < 0.1, rng.random() < 0.1
    return QueueFeatures(
        message_ttl_ms=rng.choice((0, 0, 10, 4_000, 40_000)),
        overflow=rng.choice(("skip", "drop_oldest", "reject")[: 2 if is_exclusive or deletes_itself else 3]),
        max_priority=rng.choice((0, 2)),
        retry_delay_ms=rng.choice((0, 0, 1_000)),
        retry_delay_max_ms=rng.choice((2_200, 60_000)),
        retry_factor=rng.choice((1, 2, 3)),
        retry_jitter_percent=rng.choice((0, 20)),
        dead_letter_exchange=exchange,
        dead_letter_routing_key=key,
        single_active_consumer=rng.random() < 0.2,
        exclusive=is_exclusive,
        auto_delete=deletes_itself,
        expires_ms=40_000 if rng.random() < 0.15 else 0,
        limits_exclude_unacked=rng.random() < 0.4,
        drop_unroutable_dead_letters=rng.random() < 0.4,
    )


def changed_features(rng: random.Random, features: QueueFeatures, targets: Sequence[tuple[str, str]]) -> QueueFeatures:
    """Return features that an existing queue may change to."""
    new = random_features(rng, targets)
    overflow = features.overflow if features.exclusive or features.auto_delete else new.overflow
    fixed = {
        "max_priority": features.max_priority,
        "exclusive": features.exclusive,
        "auto_delete": features.auto_delete,
    }
    return replace(new, overflow=overflow, **fixed)


def random_marks(rng: random.Random, wall_ms: int) -> DeliveryOptions:
    later = rng.random()
    return DeliveryOptions(
        delay_ms=rng.choice((1, 1_000, 5_000)) if later < 0.2 else 0,
        deliver_at_ms=wall_ms + rng.choice((-5, 1_000, 5_000, 5_000, 10**10)) if later > 0.9 else 0,
        ttl_ms=rng.choice((0, 0, 0, 1, 1_000, 20_000)),
        priority=rng.choice((0, 0, 1, 2, 200)),
        group=rng.choice(("", "", "g", "h")),
    )
