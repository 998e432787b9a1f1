"""The options of a queue that decide where its messages may go, and how the manual maps AMQP's arguments to them."""

import math
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

TTL_MS_MIN = 50  # queues.md
BY_NAME = "amq.default"  # AMQP's default exchange, which leads to the queue that the routing key names.
_OVERFLOWS = {"drop-head": "drop_oldest", "reject-publish": "skip"}


@dataclass(frozen=True)
class Options:
    """One queue, as in reference/queue-options.md."""

    max_messages: float = math.inf
    max_bytes: float = math.inf
    max_attempts: float = math.inf
    overflow: str = "reject"
    limits_exclude_unacked: bool = False
    message_ttl_ms: float = math.inf
    max_priority: int = 0
    dead_letter_queue: str = ""  # Its own.
    keeps_only_failures: bool = False  # It has got that queue without `dead_letters` (dead-letters.md).
    source: str = ""  # The queue whose own dead-letter queue this is.
    dead_letter_exchange: str | None = None  # "" is the default exchange.
    dead_letter_routing_key: str = ""
    drop_unroutable_dead_letters: bool = False
    is_from_amqp: bool = False
    exclusive: bool = False
    auto_delete: bool = False
    expires_ms: float = math.inf
    unique_until: str = ""
    unique_for_ms: int = 0
    group_max_unacked: int = 0
    group_token_ms: float = 0  # The time between two tokens of a group, or 0 without a rate.

    @property
    def has_target(self) -> bool:
        """Return whether its dead letters are to go somewhere."""
        return bool(self.dead_letter_queue) or self.dead_letter_exchange is not None


def read_arguments(arguments: Mapping[str, Any]) -> dict[str, Any]:
    """Return the options that the table in amqp.md gives to a queue with these arguments."""
    exchange, key = arguments.get("x-dead-letter-exchange"), arguments.get("x-dead-letter-routing-key", "")
    return {
        "max_messages": arguments.get("x-max-length", math.inf),
        "max_bytes": arguments.get("x-max-length-bytes", math.inf),
        "max_attempts": arguments.get("x-delivery-limit", math.inf) + 1,
        "overflow": _OVERFLOWS[arguments.get("x-overflow", "drop-head")],
        "limits_exclude_unacked": True,
        "message_ttl_ms": max(arguments.get("x-message-ttl", math.inf), TTL_MS_MIN),
        "max_priority": arguments.get("x-max-priority", 0),
        "dead_letter_exchange": {"": "" if key else BY_NAME, "sybline": ""}.get(exchange, exchange),
        "dead_letter_routing_key": key,
        "drop_unroutable_dead_letters": arguments.get("x-dead-letter-strategy") != "at-least-once",
        "expires_ms": arguments.get("x-expires", math.inf),
    }
