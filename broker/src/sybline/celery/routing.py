"""Maps exchanges to routing keys of Sybline. Pure.

Exchanges exist only as names: exchange and routing key together are a routing key of Sybline. So members know all
bindings, and each process finds the queues that others have bound. Members match whole keys only, so a message to a
topic exchange is published once for each pattern that can match it.
"""

import re
from typing import Final

_TOPIC_PATTERN: Final = re.compile(r"[^*#]*|#|[^*#.]+\.#")


def binding_key(exchange: str, kind: str | None, routing_key: str) -> str:
    """Return the key that a queue is bound to. `kind` is the exchange's type, or None if it was not declared.

    Raises:
        ValueError: no publisher would use this pattern.
    """
    if kind == "topic" and not _TOPIC_PATTERN.fullmatch(routing_key):
        raise ValueError(f"{routing_key!r}: Sybline binds topic exchanges by whole routing keys, 'WORD.#' and '#'")
    return f"{exchange}/{'' if kind == 'fanout' else routing_key}"


def publishing_keys(exchange: str, kind: str | None, routing_key: str) -> list[str]:
    """Return the keys that a message is published to. An exchange that was not declared may be a topic exchange."""
    if not exchange:
        return [routing_key]
    if kind == "fanout":
        return [f"{exchange}/"]
    word = routing_key.partition(".")[0]
    patterns = (routing_key, f"{word}.#", "#") if kind in ("topic", None) else (routing_key,)
    return [f"{exchange}/{pattern}" for pattern in dict.fromkeys(patterns)]
