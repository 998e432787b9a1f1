"""Commands that manage exchanges and their bindings (R-7). Their msgpack tags are 80 to 95."""

from typing import ClassVar, TypeAlias

from sybline.conventions.exchange_kinds import ExchangeKind
from sybline.state_machine import versions
from sybline.state_machine.commands.base import Caller, Command


class DeclareExchange(Command, frozen=True, tag=80):
    caller: Caller
    name: str
    kind: ExchangeKind
    alternate: str = ""  # The exchange that gets the messages which match no binding.
    # These three apply to a new exchange. They match any existing one, except that `is_internal` needs an internal one.
    auto_delete: bool = False  # It is deleted when its last binding is removed.
    is_internal: bool = False  # It gets messages only from other exchanges and from dead-lettering.
    declaration: bytes = b""  # As in `DeclareQueue`.
    since = 3
    fields_since: ClassVar = {"alternate": 3, "auto_delete": 3, "is_internal": 3, "declaration": 3}


class ConfigureExchange(Command, frozen=True, tag=81):
    caller: Caller
    name: str
    alternate: str
    since = 3


class DeleteExchange(Command, frozen=True, tag=82):
    caller: Caller
    name: str
    since = 3


class AddBinding(Command, frozen=True, tag=83):
    """Bind a queue or an exchange to a named exchange. `Bind` does it for the default exchange."""

    caller: Caller
    exchange: str
    routing_key: str
    destination: str
    to_exchange: bool = False
    arguments: bytes = b""  # See `binding_arguments.py`.
    since = 3
    fields_since: ClassVar = {"to_exchange": 3, "arguments": 4}


class RemoveBinding(Command, frozen=True, tag=84):
    caller: Caller
    exchange: str
    routing_key: str
    destination: str
    to_exchange: bool = False
    arguments: bytes | None = None  # As in `AddBinding`. None removes the binding with whatever arguments it has.
    since = 3
    fields_since: ClassVar = {"to_exchange": 3, "arguments": 4}


class KeepExchange(Command, frozen=True, tag=85):
    """Keep an auto-delete exchange even if its temporary queues are deleted (R-9).

    This lasts for EXCHANGE_KEPT_MS, or until the exchange gets a new binding.
    """

    caller: Caller
    name: str
    since = versions.KEPT_EXCHANGES


ExchangeCommand: TypeAlias = (
    KeepExchange | DeclareExchange | ConfigureExchange | DeleteExchange | AddBinding | RemoveBinding
)
