"""Which queues a routing key reaches, according to routing.md and queues.md."""

from collections.abc import Hashable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from tests.simulation.conservation.options import BY_NAME


class Exchange(NamedTuple):
    kind: str
    alternate: str = ""
    auto_delete: bool = False


class Binding(NamedTuple):
    exchange: str  # "" is the default exchange.
    key: str
    destination: str
    to_exchange: bool = False
    arguments: Hashable = ()  # Over AMQP, bindings that differ in these are different bindings.


def fits(pattern: Sequence[str], words: Sequence[str]) -> bool:
    """Return whether the words of a routing key fit those of a topic pattern."""
    if not pattern:
        return not words
    if pattern[0] == "#":
        return any(fits(pattern[1:], words[skipped:]) for skipped in range(len(words) + 1))
    return bool(words) and pattern[0] in ("*", words[0]) and fits(pattern[1:], words[1:])


def _words(key: str) -> list[str]:
    return key.split(".") if key else []


def matches(kind: str, binding_key: str, key: str) -> bool:
    return fits(_words(binding_key), _words(key)) if kind == "topic" else kind == "fanout" or binding_key == key


@dataclass(frozen=True)
class Topology:
    """The queues, exchanges and bindings at one moment. A change returns a new one."""

    queues: frozenset[str] = frozenset()
    exchanges: dict[str, Exchange] = field(default_factory=lambda: {"": Exchange("direct")})
    bindings: frozenset[Binding] = frozenset()

    def route(self, exchange: str, *keys: str) -> frozenset[str]:
        """Return the queues that get a message. Every exchange sees its routing key, and those in CC and BCC."""
        if exchange == BY_NAME:
            return self.queues.intersection(keys)
        queues: set[str] = set()
        visited, ahead = set(), [exchange]
        while ahead:
            name = ahead.pop()
            if name in visited or name not in self.exchanges:
                continue
            visited.add(name)
            kind, alternate, _ = self.exchanges[name]
            matching = [
                each
                for each in self.bindings
                if each.exchange == name and any(matches(kind, each.key, key) for key in keys)
            ]
            queues.update(each.destination for each in matching if not each.to_exchange)
            ahead += [each.destination for each in matching if each.to_exchange]
            if alternate and not matching:
                ahead.append(alternate)
        return frozenset(queues)

    def with_exchange(self, name: str, exchange: Exchange) -> "Topology":
        return replace(self, exchanges=self.exchanges | {name: exchange})

    def with_binding(self, binding: Binding) -> "Topology":
        return replace(self, bindings=self.bindings | {binding})

    def with_queues(self, queues: Iterable[str]) -> "Topology":
        """Return the topology with exactly these queues. The bindings of the others go."""
        left = frozenset(queues)
        gone = [each for each in self.bindings if not each.to_exchange and each.destination not in left]
        return replace(self, queues=left).without_bindings(gone)

    def without_exchange(self, name: str) -> "Topology":
        gone = [each for each in self.bindings if name in (each.exchange, each.to_exchange and each.destination)]
        exchanges = {each: value for each, value in self.exchanges.items() if each != name}
        return replace(self, exchanges=exchanges).without_bindings(gone)

    def unbind(self, binding: Binding) -> "Topology":
        """Remove a binding. With the arguments None, as in protocols other than AMQP, it may have any."""
        alike = (each for each in self.bindings if each[:4] == binding[:4])
        return self.without_bindings(each for each in alike if binding.arguments in (None, each.arguments))

    def without_bindings(self, bindings: Iterable[Binding]) -> "Topology":
        """Return the topology without these bindings, and without the auto-delete exchanges that had no others."""
        gone = self.bindings.intersection(bindings)
        topology = replace(self, bindings=self.bindings - gone)
        for name in {each.exchange for each in gone} - {each.exchange for each in topology.bindings}:
            if name in topology.exchanges and topology.exchanges[name].auto_delete:
                topology = topology.without_exchange(name)
        return topology
