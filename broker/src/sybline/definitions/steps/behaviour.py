"""What decides whether a queue or an exchange loses a message, and how two configurations of it compare."""

import math
from functools import lru_cache
from typing import Any, Final, NamedTuple

from sybline.state_machine.declared.queue_definition import BUILT_IN, QueueDefinition, derive_options
from sybline.state_machine.vhosts.policies import PolicyMatch

_LENGTHS: Final = ("max_messages", "max_bytes")
_LIMITS: Final = ("message_ttl_ms", "expires_ms", "max_attempts", "retention_ms", "retention_bytes", *_LENGTHS)
_EXPIRY: Final = _LIMITS.index("expires_ms")


class Target(NamedTuple):
    """Where a queue sends its dead letters, or an exchange its unroutable messages."""

    exchange: str
    routing_key: str = ""
    has_empty_key: bool = False


class Behaviour(NamedTuple):
    """The effective options that can lose messages. An exchange has only a target, which is its alternate."""

    target: Target | None
    limits: tuple[float, ...] = (math.inf,) * len(_LIMITS)
    overflow: str = "reject"
    counts_unacked: bool = False  # Toward a length limit that drops messages.
    drops_unroutable: bool = False
    onward: tuple[Target, ...] = ()  # Where the target leads, if it is a temporary fanout exchange.

    @property
    def can_drop(self) -> bool:
        """Return whether a limit can remove a message that the queue has accepted."""
        return min(self.limits) < math.inf

    def covers(self, other: "Behaviour") -> bool:
        """Return whether this keeps or forwards every message that `other` does."""
        return (
            all(own >= others for own, others in zip(self.limits, other.limits, strict=True))
            and not self.expires_with_dead_letters_of(other)
            and self.overflow in ("reject", other.overflow)
            and self.counts_unacked <= other.counts_unacked
            and other.target in (None, self.target, *self.onward)
            and (other.target is None or self.drops_unroutable <= other.drops_unroutable)
        )

    def expires_with_dead_letters_of(self, other: "Behaviour") -> bool:
        """Return whether this queue can expire with messages that the lower limits of `other` forward."""
        is_wider = any(own > other.limits[at] for at, own in enumerate(self.limits) if at != _EXPIRY)
        return other.target is not None and is_wider and self.limits[_EXPIRY] < math.inf

    def is_safe_between(self, old: "Behaviour", new: "Behaviour") -> bool:
        """Return whether this loses only messages that `old` or `new` loses too."""
        if old.target and new.target and self.limits[0] > max(old.limits[0], new.limits[0]):
            return False  # A message keeps the TTL that it got, so it would be stranded in a delay queue.
        ends = [old, new]
        if self.target == old.target == new.target:
            ends += [each._replace(limits=tuple(map(min, old.limits, new.limits))) for each in ends]
        return any(map(self.covers, ends))


@lru_cache(maxsize=256)  # Most queues are alike.
def derive_behaviour(definition: QueueDefinition, policies: PolicyMatch) -> Behaviour:
    """Return the behaviour of a queue under its policies."""
    options = derive_options(definition, policies.definition())
    target = Target(
        options["dead_letter_exchange"], options["dead_letter_routing_key"], options["empty_dead_letter_routing_key"]
    )
    overflow = options["overflow"] if any(options[name] != BUILT_IN[name] for name in _LENGTHS) else "reject"
    if overflow == "reject":  # The publisher gets an error, so no accepted message is lost.
        options |= {name: BUILT_IN[name] for name in _LENGTHS}
    return Behaviour(
        target if any(target) or definition.dead_letters else None,
        tuple(math.inf if options[name] == BUILT_IN[name] else options[name] for name in _LIMITS),
        overflow,
        counts_unacked=overflow != "reject" and not options["limits_exclude_unacked"],
        drops_unroutable=options["drop_unroutable_dead_letters"],
    )


def higher_limits(one: Behaviour, other: Behaviour) -> dict[str, Any]:
    """Return the higher value of each limit, by the name of its option. Expiry is lifted if it could lose messages."""
    highest = list(map(max, one.limits, other.limits))
    if any(map(one._replace(limits=tuple(highest)).expires_with_dead_letters_of, (one, other))):
        highest[_EXPIRY] = math.inf
    values = zip(_LIMITS, highest, strict=True)
    return {name: BUILT_IN[name] if value == math.inf else value for name, value in values}
