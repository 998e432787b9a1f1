"""Compares a redeclaration with the record of the first declaration, as RabbitMQ does."""

from collections.abc import Mapping
from typing import Any

from sybline.service.amqp_model.errors import AmqpError, precondition_failed


def check_equivalent(subject: str, received: Mapping[str, Any], current: Mapping[str, Any]) -> None:
    """Compare a redeclaration's values with the current ones, and raise an error for the first difference."""
    for name, value in received.items():
        if value != current.get(name):
            raise inequivalent_arg_error(subject, name, value, current.get(name))


def inequivalent_arg_error(subject: str, name: str, received: object, current: object, hint: str = "") -> AmqpError:
    """Return the error for a redeclaration that differs."""
    values = f"received {_quote_value(received)} but current is {_quote_value(current)}"
    return precondition_failed(f"inequivalent arg '{name}' for {subject}: {values}" + (f"; {hint}" if hint else ""))


def _quote_value(value: object) -> str:
    return "none" if value is None else f"'{str(value).lower() if isinstance(value, bool) else value}'"
