"""Warns about explicit JSON values that protobuf treats as unset.

They are not errors, because generated clients send them for every field that they do not use.
"""

from collections.abc import Iterator, Mapping
from typing import Any


def find_warnings(message: str, given: Mapping[str, Any]) -> Iterator[str]:
    """Yield warnings about a valid request. `message` is the full name of its protobuf type."""
    if message == "sybline.v1.PublishMessageRequest":
        if str(given.get("ttl_ms", given.get("ttlMs"))) in ("0", "0.0", "0s", "0ms"):
            yield "ttl_ms is 0, which means that the message has no TTL; the shortest TTL is 50 ms"
    elif message == "sybline.v1.ConfigureQueueRequest":
        for name, value in (given.get("options") or {}).items():
            if value is None:
                yield f'options.{name} is null, which leaves it unchanged; to turn it off, send 0, false or ""'
