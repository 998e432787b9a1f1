"""Encodes a queue's or exchange's AMQP declaration as sent, including flags and arguments that have no effect."""

from collections.abc import Mapping
from typing import Any

from msgspec import msgpack


def write_declaration(values: Mapping[str, Any]) -> bytes:
    """Encode a declaration's values, omitting unset ones. They must be validated numbers, flags or strings."""
    present = ((name, value) for name, value in values.items() if value is not None)
    return msgpack.encode({name: int(value) if _is_number(value) else value for name, value in present})


def _is_number(value: object) -> bool:
    return isinstance(value, int) and not isinstance(value, bool)  # A timestamp is one too.


def read_declaration(declaration: bytes) -> dict[str, Any]:
    """Decode a stored declaration. It is empty for a queue or exchange that was not declared over AMQP."""
    values: dict[str, Any] = msgpack.decode(declaration) if declaration else {}
    return values
