"""Records how a queue or an exchange was declared, so that a redeclaration is compared as RabbitMQ compares it.

The record has what the options in the state do not: flags without effect here, and arguments before their translation.
"""

from collections.abc import Mapping
from typing import Any

from msgspec import msgpack

from sybline.amqp.errors import AmqpError, precondition_failed


def write_declaration(values: Mapping[str, Any]) -> bytes:
    """Encode the values that are set. They are validated numbers, flags and strings."""
    return msgpack.encode(
        {name: int(value) if _is_number(value) else value for name, value in _present(values).items()}
    )


def _is_number(value: object) -> bool:
    return isinstance(value, int) and not isinstance(value, bool)  # A timestamp is one too.


def _present(values: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in values.items() if value is not None}


def read_declaration(declaration: bytes) -> dict[str, Any]:
    """Decode a record. It is empty for what was not declared over AMQP."""
    values: dict[str, Any] = msgpack.decode(declaration) if declaration else {}
    return values


def check_equivalent(subject: str, received: Mapping[str, Any], current: Mapping[str, Any]) -> None:
    """Compare the values that were received with those of the same names, and raise the first difference."""
    for name, value in received.items():
        if value != current.get(name):
            raise inequivalent(subject, name, value, current.get(name))


def inequivalent(subject: str, name: str, received: object, current: object) -> AmqpError:
    """Return the error for a redeclaration that differs."""
    text = f"inequivalent arg '{name}' for {subject}: received {_show(received)} but current is {_show(current)}"
    return precondition_failed(text)


def _show(value: object) -> str:
    return "none" if value is None else f"'{str(value).lower() if isinstance(value, bool) else value}'"
