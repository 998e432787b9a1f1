"""Plans the calls that make a cluster's exchanges and bindings match a definitions file. No I/O."""

from collections.abc import Iterator
from typing import Any, NamedTuple

from sybline.conventions.claims import BindingKey
from sybline.conventions.exchange_kinds import kind_to_proto
from sybline.definitions.model import (
    CONSUMERS,
    DECLARER,
    EXCHANGE_RECORD,
    HASH_KEYS,
    TEMPORARY,
    Change,
    Definition,
    Definitions,
    InvalidDefinitions,
)
from sybline.state_machine.declared.binding_arguments import read_arguments, write_arguments
from sybline.v1 import exchanges_pb2 as pb


class DefinedBinding(NamedTuple):
    """A binding. Its fields match those of BindRequest and UnbindRequest."""

    exchange: str
    routing_key: str
    queue: str
    destination_exchange: str
    arguments: str

    @classmethod
    def of(cls, request: Any) -> "DefinedBinding":
        """Return the binding that a BindRequest or an UnbindRequest names."""
        arguments = write_arguments(read_arguments(request.arguments.encode())).decode()
        return cls(request.exchange, request.routing_key, request.queue, request.destination_exchange, arguments)

    def to_temporary(self, kind: str, destination: str, mark: str) -> "DefinedBinding":
        """Return a binding to an exchange for the same messages, with the mark in a field that `kind` ignores."""
        if kind in ("direct", "topic"):
            return DefinedBinding(
                self.exchange, self.routing_key, "", destination, write_arguments({mark: True}).decode()
            )
        return DefinedBinding(self.exchange, mark, "", destination, self.arguments if kind == "headers" else "")

    def is_temporary(self, mark: str) -> bool:
        return not self.queue and (self.routing_key == mark or mark in read_arguments(self.arguments.encode()))

    def bind(self) -> Change:
        return Change(self.describe("bind", "to"), "Exchanges.Bind", pb.BindRequest(**self._asdict()))

    def unbind(self) -> Change:
        return Change(self.describe("unbind", "from"), "Exchanges.Unbind", pb.UnbindRequest(**self._asdict()))

    def claim_name(self) -> str:
        return str(BindingKey.from_binding(self))

    def describe(self, verb: str, preposition: str) -> str:
        destination = f"queue {self.queue}" if self.queue else f"exchange {self.destination_exchange}"
        key = f" with the key {self.routing_key}" if self.routing_key else ""
        arguments = f" {'and' if key else 'with'} the arguments {self.arguments}" if self.arguments else ""
        return f"{verb} {destination} {preposition} exchange {self.exchange}{key}{arguments}"


def read_bindings(name: str, exchange: Definition) -> dict[DefinedBinding, None]:
    """Return the bindings in the entry of an exchange, in order."""
    return dict.fromkeys(
        DefinedBinding(
            name,
            each.get("routing_key", ""),
            each.get("queue", ""),
            each.get("exchange", ""),
            write_arguments(each.get("arguments", {})).decode(),
        )
        for each in exchange.get("bindings", ())
    )


def plan_exchanges(current: Definitions, wanted: Definitions) -> Iterator[Change]:
    """Yield the changes that create or update the wanted exchanges, without their bindings.

    Raises:
        InvalidDefinitions: a definition is invalid, or changes an immutable property.
    """
    for name, exchange in wanted.exchanges.items():
        has, alternate = current.exchanges.get(name), exchange.get("alternate", "")
        is_internal = exchange.get("internal", False)
        hashed = {key: exchange[key] for key in HASH_KEYS if exchange.get(key)}
        if has is None:
            fields = {key: value for key, value in exchange.items() if key not in ("kind", "arguments", "bindings")}
            kind, arguments = kind_to_proto(exchange["kind"]), write_arguments(exchange.get("arguments", {})).decode()
            create = pb.CreateExchangeRequest(name=name, kind=kind, arguments=arguments, **fields)
            yield Change(
                f"create exchange {name}", "Exchanges.CreateExchange", create, "internal" if is_internal else ""
            )
        elif has["kind"] != exchange["kind"]:
            raise InvalidDefinitions(
                f"exchange {name}: kind cannot change from {has['kind']}; "
                "make another exchange, or delete this one first"
            )
        elif has.get("internal", False) != is_internal:
            raise InvalidDefinitions(
                f"exchange {name}: internal cannot change from {str(not is_internal).lower()}; "
                "correct the file, or delete this exchange first"
            )
        elif hashed != {key: has[key] for key in HASH_KEYS if key in has}:
            raise InvalidDefinitions(
                f"exchange {name}: {' and '.join(HASH_KEYS)} cannot change; correct the file, or delete this exchange "
                "first"
            )
        elif fixed := diff_declaration_fields(has, exchange):
            raise InvalidDefinitions(
                f"exchange {name}: {' and '.join(fixed)} cannot change; correct the file, or delete this exchange first"
            )
        elif has.get("alternate", "") != alternate:
            update = pb.UpdateExchangeRequest(name=name, alternate=alternate)
            details = f"{has.get('alternate', 'none')} -> {alternate or 'none'}"
            yield Change(f"alternate of exchange {name}", "Exchanges.UpdateExchange", update, details)


def diff_declaration_fields(has: Definition, exchange: Definition) -> list[str]:
    """Return which of durable, auto_delete, delayed and arguments differ. Keys that the file omits are ignored."""
    return [key for key, unset in EXCHANGE_RECORD.items() if key in exchange and exchange[key] != has.get(key, unset)]


def plan_bindings(current: Definitions, wanted: Definitions, *, delete: bool) -> Iterator[Change]:
    """Yield the binding changes of the wanted exchanges. Binds precede unbinds, so that no message is missed.

    Applications bind their own queues to shared exchanges. So without `delete`, a binding that the file omits is
    removed only if the file defines its destination. Except on headers exchanges, a binding without arguments in the
    file matches an existing binding with any arguments.
    """
    obsolete: list[DefinedBinding] = []
    for name, exchange in wanted.exchanges.items():
        bound, listed = read_bindings(name, current.exchanges.get(name, {})), read_bindings(name, exchange)
        bound = {each: None for each in bound if each in listed or not each.is_temporary(TEMPORARY)}
        plain = {} if exchange["kind"] == "headers" else {each: each._replace(arguments="") for each in bound}
        covered = {*bound, *plain.values()}
        for binding in (each for each in listed if each not in covered):
            yield binding.bind()
        obsolete += (each for each in bound if each not in listed and plain.get(each) not in listed)
    for binding in (each for each in obsolete if ("bindings", each.claim_name()) not in current.managers):
        destination = ("queues", binding.queue) if binding.queue else ("exchanges", binding.destination_exchange)
        if current.managers.get(destination) in (CONSUMERS, DECLARER):
            continue
        if delete or binding.queue in wanted.queues or binding.destination_exchange in wanted.exchanges:
            yield binding.unbind()


def plan_exchange_deletions(current: Definitions, wanted: Definitions) -> Iterator[Change]:
    """Yield the deletions of the exchanges that the file omits, if it has an `exchanges` section."""
    if "exchanges" in wanted.sections:
        yield from map(plan_exchange_deletion, sorted(current.exchanges.keys() - wanted.exchanges.keys()))


def plan_exchange_deletion(name: str) -> Change:
    """Return the change that deletes an exchange."""
    return Change(f"delete exchange {name}", "Exchanges.DeleteExchange", pb.DeleteExchangeRequest(name=name))


def check_destinations(current: Definitions, wanted: Definitions) -> None:
    """Reject a binding whose destination would be deleted by applying the same file.

    Raises:
        InvalidDefinitions: the file has such a binding.
    """
    for name, exchange in wanted.exchanges.items():
        for binding in read_bindings(name, exchange):
            queue = binding.queue
            if queue:
                is_named = queue in wanted.queues or wanted.find_dead_letter_source(queue) is not None
                is_kept = is_named or "queues" not in wanted.sections or ("queues", queue) in current.managers
            else:
                destination = binding.destination_exchange
                is_kept = destination in wanted.exchanges or ("exchanges", destination) in current.managers
            if not is_kept:
                raise InvalidDefinitions(
                    f"{binding.describe('bind', 'to')}: the file does not define the destination, "
                    "so the destination would be deleted"
                )
