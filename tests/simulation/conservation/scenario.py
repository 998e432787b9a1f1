"""Random queues, exchanges, bindings and messages, for the simulator and for real members.

There are few names and keys, so that routes overlap, dead letters go in circles, and limits are reached.
"""

import random
from typing import Any

from tests.simulation.conservation.options import BY_NAME
from tests.simulation.conservation.routing import Binding, Exchange
from tests.simulation.conservation.steps import UNIQUE_KEYS

NATIVE_QUEUES = ("a", "b", "c")
AMQP_QUEUES = ("m", "n")
QUEUES = (*NATIVE_QUEUES, *AMQP_QUEUES)
ALL_QUEUES = (*QUEUES, *(f"{name}-dlq" for name in NATIVE_QUEUES))
EXCHANGES = ("x", "y")
KEYS = ("k.eu", "k.us", *QUEUES)
_PATTERNS = ("#", "k.*", "k.#", "*.eu", "*")
ARGUMENTS = ((), (), (("tenant", 1),))  # Of bindings over AMQP.
SIZES = (8, 8, 8, 20, 40)  # Of bodies.


class Scenario:
    """The draws of one run. Each run favours some features, because a mix of all hides the faults of each."""

    def __init__(self, rng: random.Random, unit_ms: int, odds: tuple[float, ...] = (0.0, 0.3, 0.5, 0.9)) -> None:
        """Durations are a few `unit_ms` long. Each feature is used with one of the `odds`."""
        self._possible_odds = odds
        self._rng, self._unit_ms = rng, unit_ms
        self._odds: dict[str, float] = {}
        self.has_limits = True  # Whether the state version has unique keys and limits for groups.
        self.arguments = {name: self._draw_arguments() for name in AMQP_QUEUES}
        self.kinds = {name: rng.choice(("direct", "fanout", "topic", "topic")) for name in EXCHANGES}

    def uses(self, feature: str) -> bool:
        """Return whether to use a feature this time."""
        if feature not in self._odds:
            self._odds[feature] = self._rng.choice(self._possible_odds)
        return self._rng.random() < self._odds[feature]

    def duration_ms(self) -> int:
        return self._unit_ms * self._rng.choice((1, 2, 4, 10))

    def _some(self, candidates: dict[str, Any]) -> dict[str, Any]:
        return {name: value for name, value in candidates.items() if self.uses(name)}

    def _draw_arguments(self) -> dict[str, Any]:
        rng = self._rng
        arguments = self._some(
            {
                "x-message-ttl": self.duration_ms(),
                "x-expires": 1_000,
                "x-max-length": rng.choice((0, 1, 1, 3, 3, 8, 8)),
                "x-max-length-bytes": rng.choice((50, 150)),
                "x-overflow": rng.choice(("drop-head", "reject-publish", "reject-publish")),
                "x-max-priority": 3,
                "x-delivery-limit": rng.choice((0, 1)),
                "x-single-active-consumer": rng.random() < 0.3,
            }
        )
        if rng.random() < 0.8:
            exchange = arguments["x-dead-letter-exchange"] = rng.choice(("", "", "sybline", *EXCHANGES))
            if exchange == "sybline" or rng.random() < 0.6:
                arguments["x-dead-letter-routing-key"] = rng.choice(KEYS)
            arguments |= self._some({"x-dead-letter-strategy": "at-least-once"})
        return arguments

    def draw_changes(self) -> dict[str, Any]:
        """Return some of the options that can change, except for the dead-letter target."""
        rng = self._rng
        limits = {
            "unique_until": rng.choice(("delivery", "ack")),
            "unique_for_ms": rng.choice((0, self.duration_ms())),
            "group_max_unacked": rng.choice((0, 1, 2)),
            "group_rate_limit": rng.choice((0, 2, 20)),
        }
        return self._some(limits if self.has_limits and self.uses("limits") else {}) | self._some(
            {
                "max_messages": rng.choice((1, 3, 8, 30)),
                "max_bytes": rng.choice((0, 50, 150)),
                "max_attempts": rng.choice((0, 1, 2)),
                "overflow": rng.choice(("reject", "skip", "drop_oldest", "drop_oldest")),
                "limits_exclude_unacked": rng.random() < 0.7,
                "message_ttl_ms": rng.choice((0, self.duration_ms(), self.duration_ms())),
                "retry_delay_ms": rng.choice((0, self._unit_ms)),
                "single_active_consumer": rng.random() < 0.3,
                "expires_ms": rng.choice((0, 1_000)),
            }
        )

    def draw_target(self) -> dict[str, Any]:
        """Return the options of a dead-letter exchange, or of none."""
        rng = self._rng
        exchange = rng.choice(("", *EXCHANGES, *EXCHANGES))
        return {
            "dead_letter_exchange": exchange,
            "dead_letter_routing_key": rng.choice(KEYS) if rng.random() < (0.4 if exchange else 0.8) else "",
            "drop_unroutable_dead_letters": self.uses("drop_unroutable_dead_letters"),
        }

    def draw_queue(self, name: str) -> tuple[str, bool, dict[str, Any]]:
        """Return the routing key of a new queue, whether it has its own dead-letter queue, and its options."""
        rng = self._rng
        options = {"max_messages": 30, "max_bytes": 0, "max_attempts": 0} | self.draw_changes()
        options |= self._some({"max_priority": 3})
        if rng.random() < 0.12:
            options[rng.choice(("exclusive", "auto_delete"))] = True
            options["overflow"] = rng.choice(("skip", "drop_oldest"))
        has_own = rng.random() < 0.35
        if not has_own and rng.random() < 0.7:
            options |= self.draw_target()
        return rng.choice((name, name, "k.eu")), has_own, options

    def draw_exchange(self, name: str) -> Exchange:
        alternate = self._rng.choice([each for each in EXCHANGES if each != name]) if self.uses("alternate") else ""
        return Exchange(self.kinds[name], alternate, self._rng.random() < 0.15)

    def draw_binding(self) -> Binding:
        rng = self._rng
        exchange = rng.choice(("", *EXCHANGES, *EXCHANGES))
        key = rng.choice(_PATTERNS if self.kinds.get(exchange) == "topic" else KEYS[:3])
        if exchange and rng.random() < 0.15:
            return Binding(exchange, key, rng.choice(EXCHANGES), to_exchange=True)
        return Binding(exchange, key, rng.choice(QUEUES), arguments=rng.choice(ARGUMENTS) if exchange else ())

    def draw_destination(self) -> tuple[str, str]:
        """Return an exchange and a routing key."""
        rng = self._rng
        exchange = rng.choice(("", BY_NAME, *EXCHANGES))
        return exchange, rng.choice(QUEUES if exchange == BY_NAME else KEYS[:3] if exchange else KEYS)

    def draw_copies(self) -> dict[str, list[str]]:
        """Return the headers CC and BCC of a message."""
        return self._some({name: self._rng.sample(KEYS, 1) for name in ("CC", "BCC")})

    def draw_unique_key(self, *, with_rule: bool = True) -> dict[str, str]:
        """Return the headers of a unique key, or none."""
        key = self._some({"x-deduplication-header": self._rng.choice(UNIQUE_KEYS)})
        rules = ({}, {}, {}, {"x-unique-until": "ack"}, {"x-unique-retry": "true"}, {"x-unique-replace": "true"})
        return key | self._rng.choice(rules) if key and with_rule else key

    def draw_marks(self) -> dict[str, Any]:
        """Return the options of a message."""
        rng = self._rng
        marks = {"ttl_ms": self.duration_ms(), "priority": rng.choice((1, 2, 9)), "group": rng.choice("gh")}
        return self._some(marks | ({"delay_ms": self.duration_ms()} if rng.random() < 0.4 else {}))
