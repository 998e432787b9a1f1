"""The read-only queries of exchanges and bindings, beside those in `read`."""

from bisect import bisect_right
from collections.abc import Iterator
from itertools import islice

from msgspec import Struct

from sybline.exchange_kinds import ExchangeKind
from sybline.state_machine import topology_access
from sybline.state_machine.actions import Action
from sybline.state_machine.commands import AddBinding
from sybline.state_machine.queues import tracing
from sybline.state_machine.queues.exchanges import Binding, ExchangeTraits
from sybline.state_machine.state import State


class ListedExchange(Struct, frozen=True):
    name: str
    kind: ExchangeKind
    alternate: str
    bindings: int  # The number of bindings whose source it is.
    auto_delete: bool = False
    is_internal: bool = False


class DeclaredExchange(Struct, frozen=True):
    kind: ExchangeKind
    alternate: str
    bindings: int
    traits: ExchangeTraits


class ExchangeReads:
    """The queries. `StateMachine` provides the state."""

    _state: State

    def exchange(self, name: str) -> ListedExchange | None:
        """Return an exchange, or None if it is unknown."""
        found = self._state.exchanges.named.get(name)
        if found is None:
            return None
        traits = found.traits
        return ListedExchange(name, found.kind, found.alternate, found.bindings, traits.auto_delete, traits.is_internal)

    def declared_exchange(self, name: str) -> DeclaredExchange | None:
        """Return an exchange with all that it was declared with, or None if it is neither stored nor predeclared."""
        found = self._state.exchanges.find(name)
        return None if found is None else DeclaredExchange(found.kind, found.alternate, found.bindings, found.traits)

    def is_bound(self, command: AddBinding) -> bool:
        """Return whether a command only repeats a binding to a named exchange.

        Other arguments make no difference for a user who may not bind, and who relies on an administrator's binding.
        """
        state = self._state
        binding = Binding(command.exchange, command.routing_key, command.destination, command.to_exchange)
        if state.exchanges.has_variant(binding, command.arguments):
            return True
        is_denied = topology_access.authorise_binding(state, command, Action.ADD_ROUTING_KEY) is not None
        return is_denied and binding in state.exchanges.bindings

    def exchange_names(self, prefix: str = "") -> list[str]:
        """Return the names of the exchanges that begin with the prefix, sorted."""
        return sorted(name for name in self._state.exchanges.named if name.startswith(prefix))

    def exchange_count(self) -> int:
        """Return the number of named exchanges."""
        return len(self._state.exchanges.named)

    def binding_count(self) -> int:
        """Return the number of bindings, including the routing keys of queues."""
        return self._state.routing.bindings + len(self._state.exchanges.bindings)

    def bindings(self, after: Binding, *, exchange: str = "", queue: str = "") -> Iterator[Binding]:
        """Yield the bindings to named exchanges that sort behind `after`. Consume them before the next await.

        `exchange` selects those with this source, and `queue` those with this destination.
        """
        exchanges = self._state.exchanges
        if queue:
            found = exchanges.bindings_to(queue, to_exchange=False)
            yield from (each for each in found if each > after and exchange in ("", each.exchange))
            return
        for name in self.exchange_names(exchange):
            if name >= after.exchange and exchange in ("", name):
                own = exchanges.named[name].own_bindings()
                yield from islice(own, bisect_right(own, after), None)

    def bindings_from(self, exchange: str) -> tuple[Binding, ...]:
        """Return the bindings whose source is a named exchange, sorted."""
        found = self._state.exchanges.named.get(exchange)
        return () if found is None else found.own_bindings()

    def bindings_to(self, destination: str, *, to_exchange: bool) -> list[Binding]:
        """Return the bindings of a queue or an exchange to named exchanges, sorted."""
        return self._state.exchanges.bindings_to(destination, to_exchange=to_exchange)

    def routing_keys_of(self, queue: str) -> list[str]:
        """Return the routing keys of a queue, sorted; none if it is unknown."""
        found = self._state.queues.get(queue)
        return [] if found is None else sorted(found.keys)

    def has_binding_arguments(self, binding: Binding) -> bool:
        """Return whether a binding is known to have been made with arguments (R-10)."""
        return any(self._state.exchanges.bindings.get(binding) or ())

    def trace(self, exchange: str, routing_key: str) -> tuple[list[tracing.Hop], bool]:
        """Return the hops that a message would take, depth first, and whether they are all."""
        return tracing.trace(self._state, exchange, routing_key)

    def may_bind_to(self, user: str, exchange: str) -> bool:
        """Return whether a role of an existing user allows bindings to some routing key of an exchange."""
        return topology_access.may_bind_to(self._state, user, exchange)
