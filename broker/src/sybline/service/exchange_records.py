"""Declares exchanges for all adapters, and reads back how they were declared."""

from collections.abc import Mapping
from typing import Any, NamedTuple

from sybline.conventions.exchange_kinds import AMQP_TYPES, DELAYED_KIND, DELAYED_TYPE, ExchangeKind
from sybline.state_machine.commands import Caller, DeclareExchange
from sybline.state_machine.declared.arguments import alternate_exchange, exchange_kind, hash_source_argument
from sybline.state_machine.declared.binding_arguments import read_arguments, write_arguments
from sybline.state_machine.declared.declarations import read_declaration, write_declaration
from sybline.state_machine.declared.policy_keys import ALTERNATE
from sybline.state_machine.reads.vhost import DeclaredExchange


class ExchangeRecord(NamedTuple):
    """The type, the durability and the arguments of an exchange."""

    kind: ExchangeKind
    alternate: str
    hashed: Mapping[str, str]  # See `hash_source_argument`.
    durable: bool | None  # None if a request leaves it out.
    is_delayed: bool  # It routes a delayed message when that is due.
    others: Mapping[str, Any]  # The arguments without an effect.

    @classmethod
    def from_amqp(cls, type_name: str, arguments: Mapping[str, Any], *, durable: bool) -> "ExchangeRecord":
        """Build the record from an AMQP exchange type and arguments.

        Raises:
            ValueError: the type or an argument is invalid or not supported.
        """
        kind = exchange_kind(type_name, arguments)
        alternate, hashed = alternate_exchange(arguments), hash_source_argument(kind, arguments)
        record = cls(kind, alternate, hashed, durable, type_name == DELAYED_TYPE, {})
        understood = record.amqp_arguments
        return record._replace(others={name: value for name, value in arguments.items() if name not in understood})

    @classmethod
    def from_stored(cls, exchange: DeclaredExchange) -> "ExchangeRecord":
        """Build the record from a stored exchange. It has the current alternate exchange, not the declared one."""
        stored = read_declaration(exchange.traits.declaration)
        hashed, others = hash_source_argument(exchange.kind, stored), read_arguments(stored.get("arguments"))
        return cls(
            exchange.kind, exchange.alternate, hashed, stored.get("durable", True), DELAYED_KIND in stored, others
        )

    @property
    def has_only_type_and_alternate(self) -> bool:
        """Return whether the declaration specifies only the exchange type and the alternate exchange."""
        return self.durable is None and not (self.hashed or self.others or self.is_delayed)

    @property
    def amqp_type(self) -> str:
        return DELAYED_TYPE if self.is_delayed else AMQP_TYPES[self.kind]

    @property
    def amqp_arguments(self) -> dict[str, Any]:
        named = {ALTERNATE: self.alternate, DELAYED_KIND: self.is_delayed and AMQP_TYPES[self.kind], **self.hashed}
        return {**self.others, **{name: value for name, value in named.items() if value}}

    def _encode(self) -> bytes:
        """Encode the record for a command's `declaration`."""
        others = write_arguments(self.others)
        named = self._replace(others={}).amqp_arguments
        return write_declaration({"durable": self.durable is not False, **named, "arguments": others or None})

    def build_declaration(self, caller: Caller, name: str, *, auto_delete: bool, internal: bool) -> DeclareExchange:
        """Return the command that declares this exchange. The caller must have validated the names.

        If only the type and alternate exchange are set, no record is stored, so AMQP clients may redeclare the exchange
        with any flags.
        """
        declaration = b"" if self.has_only_type_and_alternate and not auto_delete else self._encode()
        return DeclareExchange(caller, name, self.kind, self.alternate, auto_delete, internal, declaration)
