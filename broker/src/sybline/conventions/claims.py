"""The names (`KIND/NAME`) of claims, which mark the objects that a controller, such as the operator, manages."""

import json
from enum import StrEnum
from typing import Any, NamedTuple


class ClaimKind(StrEnum):
    """The kind of a claimed object."""

    VHOST = "vhost"  # It is claimed in the default virtual host.
    EXCHANGE = "exchange"
    BINDING = "binding"  # Its name is a `BindingKey`.
    POLICY = "policy"
    OPERATOR_POLICY = "operator-policy"


def build_claim(kind: str, name: str) -> str:
    """Return the name of the claim on an object."""
    return f"{kind}/{name}"


def split_claim(claim: str) -> tuple[str, str]:
    """Split a claim name into (object kind, object name). Other controllers may use unknown kinds."""
    kind, _, name = claim.partition("/")
    return kind, name


class BindingKey(NamedTuple):
    """The fields that identify a binding."""

    source: str
    routing_key: str
    destination_type: str
    destination: str
    arguments: dict[str, Any]

    def __str__(self) -> str:
        return json.dumps(self, sort_keys=True, ensure_ascii=False, separators=(",", ":"))

    @classmethod
    def from_binding(cls, binding: Any) -> "BindingKey":
        """Return the key of a `Binding` message, or of anything with its fields."""
        destination = ("queue", binding.queue) if binding.queue else ("exchange", binding.destination_exchange)
        return cls(binding.exchange, binding.routing_key, *destination, json.loads(binding.arguments or "{}"))

    @classmethod
    def parse(cls, text: str) -> "BindingKey":
        """Parse the `str` form of a binding key, or raise ValueError."""
        try:
            parts = json.loads(text)
        except RecursionError:
            parts = None
        match parts:
            case [str(source), str(routing_key), str(kind), str(destination), dict(arguments)]:
                return cls(source, routing_key, kind, destination, arguments)
        raise ValueError(
            f"{text!r} is not a valid binding claim: expected [source, routing key, destination type, "
            "destination, arguments]"
        )
