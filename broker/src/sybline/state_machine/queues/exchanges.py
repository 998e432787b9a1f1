"""The tables of exchanges and their bindings, and which queues a publish to an exchange enters (R-7).

The default exchange, whose name is empty, is in `routing`. The rules are in `exchange_admin`. A route depends only on
which exchanges and bindings exist, never on their order or on the cache.
"""

from collections.abc import Iterator, Mapping
from operator import attrgetter
from typing import Final, NamedTuple, TypeAlias

from msgspec import msgpack

from sybline import limits
from sybline.exchange_kinds import PREDECLARED, ExchangeKind
from sybline.state_machine.pages import Capture, PageReader, Table
from sybline.state_machine.queues import topics
from sybline.state_machine.queues.queue import Queue

_ROWS_PER_PAGE: Final = 256
# The route cache is cleared when it holds this many queue references. A route itself counts as _ROUTE_COST of them.
_CACHE_COST_MAX: Final = 500_000
_ROUTE_COST: Final = 50
_EXCHANGE_STEPS: Final = 4  # What visiting an exchange costs, besides its patterns and bindings.
_BINDINGS_PER_STEP: Final = 4


class Binding(NamedTuple):
    """A binding of a queue or an exchange to an exchange. The field order is part of the checkpoint format."""

    exchange: str
    routing_key: str
    destination: str
    to_exchange: bool


# The digests of the different arguments that one binding was made with. It lasts until each of them is unbound.
# None stands for those of a binding from before state version 4, which are unknown.
Variants: TypeAlias = tuple[bytes | None, ...]
UNKNOWN_ARGUMENTS: Final[Variants] = (None,)


class _BindingRow(NamedTuple):
    exchange: str
    routing_key: str
    destination: str
    to_exchange: bool
    variants: Variants = UNKNOWN_ARGUMENTS  # The default is not written, so that earlier releases can read the row.


class ExchangeTraits(NamedTuple):
    """What only some exchanges are declared with; see `DeclareExchange`. The field order is part of the format."""

    auto_delete: bool = False
    is_internal: bool = False
    declaration: bytes = b""


class _Route(NamedTuple):
    queues: tuple[Queue, ...]
    steps: int


_NO_TRAITS: Final = ExchangeTraits()


class Exchange:
    """An exchange with the index of its bindings, which is computed."""

    __slots__ = ("alternate", "bindings", "keys", "kind", "name", "patterns", "sorted", "traits")

    def __init__(self, name: str, kind: ExchangeKind, alternate: str, traits: ExchangeTraits = _NO_TRAITS) -> None:
        self.name = name
        self.traits = traits
        self.kind = kind
        self.alternate = alternate  # It may name an exchange that does not exist.
        self.bindings = 0
        self.keys: dict[str, dict[Binding, None]] = {}  # by `index_key`
        self.patterns = topics.TopicTrie()  # the keys that have wildcards
        self.sorted: tuple[Binding, ...] | None = None  # It is kept for the next page of a listing.

    def index_key(self, routing_key: str) -> str:
        """Return the key under which a binding is found. A fanout exchange ignores routing keys."""
        return "" if self.kind == "fanout" else routing_key

    def is_pattern(self, routing_key: str) -> bool:
        """Return whether the key of a binding is a wildcard pattern here."""
        return self.kind == "topic" and topics.has_wildcards(routing_key)

    def match(self, routing_key: str) -> tuple[list[Binding], int]:
        """Return the bindings that match the key of a message, and the steps to follow them. One may occur twice."""
        found = list(self.keys.get(self.index_key(routing_key), ()))
        patterns, steps = self.patterns.match(routing_key) if len(self.patterns) else ((), 0)
        for pattern in patterns:
            found += self.keys[pattern]
        return found, _EXCHANGE_STEPS + steps + len(found) // _BINDINGS_PER_STEP

    def own_bindings(self) -> tuple[Binding, ...]:
        """Return the bindings whose source it is, sorted."""
        if self.sorted is None:
            self.sorted = tuple(sorted(binding for bindings in self.keys.values() for binding in bindings))
        return self.sorted


_exchanges_decoder = msgpack.Decoder(list[tuple[str, ExchangeKind, str, ExchangeTraits]])
_bindings_decoder = msgpack.Decoder(list[_BindingRow])
_pages_decoder = msgpack.Decoder(tuple[bytes, bytes])


def _encode_exchanges(rows: dict[str, Exchange]) -> bytes:
    return msgpack.encode([(each.name, each.kind, each.alternate, each.traits) for each in rows.values()])


def _decode_exchanges(page: bytes) -> Iterator[tuple[str, Exchange]]:
    return ((row[0], Exchange(*row)) for row in _exchanges_decoder.decode(page))


def _encode_bindings(rows: dict[Binding, Variants]) -> bytes:
    return msgpack.encode([each if known == UNKNOWN_ARGUMENTS else (*each, known) for each, known in rows.items()])


def _decode_bindings(page: bytes) -> Iterator[tuple[Binding, Variants]]:
    return ((Binding(*row[:4]), row.variants) for row in _bindings_decoder.decode(page))


class Exchanges:
    """All named exchanges and their bindings."""

    __slots__ = ("_cache", "_cache_cost", "_incoming", "_queues", "bindings", "named", "patterns", "variants")

    def __init__(self, queues: Mapping[str, Queue]) -> None:
        """`queues` is the state's table of queues, which this only reads."""
        self._queues = queues
        self.named: Table[str, Exchange] = Table(_ROWS_PER_PAGE, _encode_exchanges)
        self.bindings: Table[Binding, Variants] = Table(_ROWS_PER_PAGE, _encode_bindings)
        self.variants = 0  # Of all bindings.
        self._incoming: dict[tuple[str, bool], dict[Binding, None]] = {}  # by destination
        self.patterns = 0  # The sum of the distinct wildcard patterns of each exchange.
        self._cache: dict[tuple[str, str], _Route] = {}
        self._cache_cost = 0

    # --- queries ---
    def find(self, name: str) -> Exchange | None:
        """Return an exchange. A predeclared one that is not stored yet has no bindings (R-9)."""
        return self.named.get(name) or (Exchange(name, PREDECLARED[name], "") if name in PREDECLARED else None)

    def route(self, exchange: str, routing_key: str) -> tuple[Queue, ...] | None:
        """Return the queues that a message enters, each once and by number, or None if the exchange is unknown.

        A route of more than ROUTE_STEPS_MAX steps has no queues.
        """
        route = self._cache.get((exchange, routing_key))
        if route is not None:
            return route.queues
        if exchange in self.named:
            return self._cache_route(exchange, routing_key).queues
        return () if exchange in PREDECLARED else None

    def route_steps(self, exchange: str, routing_key: str) -> int:
        """Return the work of finding a route. A cached route counts the same, because members' caches differ."""
        if exchange not in self.named:
            return 0
        return (self._cache.get((exchange, routing_key)) or self._cache_route(exchange, routing_key)).steps

    def _cache_route(self, exchange: str, routing_key: str) -> _Route:
        if self._cache_cost >= _CACHE_COST_MAX:
            self._clear_cache()
        route = self._cache[exchange, routing_key] = self._find_route(exchange, routing_key)
        self._cache_cost += _ROUTE_COST + len(route.queues)
        return route

    def _find_route(self, first: str, routing_key: str) -> _Route:
        names: set[str] = set()
        visited = {first}
        waiting = [first]
        steps = 0
        while waiting:
            exchange = self.named[waiting.pop()]
            bindings, own_steps = exchange.match(routing_key)
            steps += own_steps
            if steps > limits.ROUTE_STEPS_MAX:
                return _Route((), limits.ROUTE_STEPS_MAX + 1)  # The exact number depends on the order of the search.
            names.update(binding.destination for binding in bindings if not binding.to_exchange)
            following = [binding.destination for binding in bindings if binding.to_exchange]
            if not bindings and exchange.alternate in self.named:
                following = [exchange.alternate]
            for name in following:
                if name not in visited:
                    visited.add(name)
                    waiting.append(name)
        return _Route(tuple(sorted((self._queues[name] for name in names), key=attrgetter("number"))), steps)

    def bindings_to(self, destination: str, *, to_exchange: bool) -> list[Binding]:
        """Return the bindings of a queue or an exchange to named exchanges, sorted."""
        return sorted(self._incoming.get((destination, to_exchange), ()))

    def has_variant(self, binding: Binding, arguments: bytes) -> bool:
        """Return whether a binding exists with these arguments. Unknown ones are most likely none."""
        known = self.bindings.get(binding) or ()
        return arguments in known or (not arguments and None in known)

    # --- mutations ---
    def add(self, exchange: Exchange) -> None:
        """Store an exchange whose name is free."""
        self.named.put(exchange.name, exchange)
        self._clear_cache()  # It may be the alternate of another exchange.

    def set_alternate(self, name: str, alternate: str) -> None:
        """Change the alternate of an exchange."""
        self.named.changes(name).alternate = alternate
        self._clear_cache()

    def remove(self, name: str) -> None:
        """Remove an exchange with the bindings from it and to it, and the auto-delete exchanges that this empties."""
        doomed = [name]
        while doomed:
            exchange = self.named[doomed.pop()]
            for binding in exchange.own_bindings():
                self._unindex(binding)
            for binding in self.bindings_to(exchange.name, to_exchange=True):
                if self._unindex(binding):
                    doomed.append(binding.exchange)
            self.named.remove(exchange.name)
        self._clear_cache()

    def bind(self, binding: Binding, variants: Variants = UNKNOWN_ARGUMENTS) -> None:
        """Add a binding that does not exist, between ends that do or are predeclared."""
        for name in (binding.exchange, binding.destination) if binding.to_exchange else (binding.exchange,):
            if name not in self.named:
                self.add(Exchange(name, PREDECLARED[name], ""))
        self.bindings.put(binding, variants)
        self._index(binding)
        self._clear_cache()

    def set_variants(self, binding: Binding, variants: Variants) -> None:
        """Change the arguments of a binding that exists. They do not affect routing."""
        self.variants += len(variants) - len(self.bindings[binding])
        self.bindings.put(binding, variants)

    def _index(self, binding: Binding) -> None:
        exchange = self.named[binding.exchange]
        key = exchange.index_key(binding.routing_key)
        if key not in exchange.keys and exchange.is_pattern(key):
            exchange.patterns.add(key)
            self.patterns += 1
        exchange.keys.setdefault(key, {})[binding] = None
        exchange.bindings += 1
        self.variants += len(self.bindings[binding])
        exchange.sorted = None
        self._incoming.setdefault((binding.destination, binding.to_exchange), {})[binding] = None

    def unbind(self, binding: Binding) -> None:
        """Remove a binding that exists, and an auto-delete exchange with its last one."""
        if self._unindex(binding):
            self.remove(binding.exchange)

    def _unindex(self, binding: Binding) -> bool:
        """Remove a binding, and return whether it was the last one of an auto-delete exchange."""
        self.variants -= len(self.bindings[binding])
        self.bindings.remove(binding)
        exchange = self.named[binding.exchange]
        exchange.bindings -= 1
        exchange.sorted = None
        key = exchange.index_key(binding.routing_key)
        del exchange.keys[key][binding]
        if not exchange.keys[key]:
            del exchange.keys[key]
            if exchange.is_pattern(key):
                exchange.patterns.remove(key)
                self.patterns -= 1
        destination = binding.destination, binding.to_exchange
        del self._incoming[destination][binding]
        if not self._incoming[destination]:
            del self._incoming[destination]
        self._clear_cache()
        return exchange.traits.auto_delete and not exchange.bindings

    def unbind_queue(self, queue: Queue) -> None:
        """Remove every binding of a queue (Q-4)."""
        for binding in self.bindings_to(queue.name, to_exchange=False):
            self.unbind(binding)

    def _clear_cache(self) -> None:
        self._cache.clear()
        self._cache_cost = 0

    # --- checkpoints ---
    def dump(self) -> bytes:
        """Return everything, in order."""
        return msgpack.encode((self.named.dump(), self.bindings.dump()))

    def capture(self, capture: Capture) -> bytes:
        """Add the tables to a capture and return their page references, or b"" if there is no exchange."""
        if not len(self.named):
            return b""
        return msgpack.encode((self.named.capture(capture), self.bindings.capture(capture)))

    def load(self, pages: bytes, reader: PageReader) -> None:
        """Fill these empty tables from pages."""
        if pages:
            named, bindings = _pages_decoder.decode(pages)
            self.named.load(named, reader, _decode_exchanges)
            self.bindings.load(bindings, reader, _decode_bindings)
            for binding in self.bindings:
                self._index(binding)

    def check_invariants(self) -> None:
        """Raise AssertionError if the tables, their indexes and the cache contradict each other."""
        for binding in self.bindings:
            ends = self.named if binding.to_exchange else self._queues
            assert binding.destination in ends, "no binding outlives its destination (R-7)"
            assert binding in self._incoming[binding.destination, binding.to_exchange]
            exchange = self.named[binding.exchange]
            assert binding in exchange.keys[exchange.index_key(binding.routing_key)]
        for exchange in self.named.values():
            assert exchange.bindings == sum(map(len, exchange.keys.values()))
            assert len(exchange.patterns) == sum(map(exchange.is_pattern, exchange.keys)) <= limits.TOPIC_PATTERNS_MAX
        assert len(self.bindings) == sum(exchange.bindings for exchange in self.named.values())
        assert self.patterns == sum(len(exchange.patterns) for exchange in self.named.values())
        assert len(self.bindings) == sum(map(len, self._incoming.values()))
        assert self.variants == sum(map(len, self.bindings.values()))
        for (name, routing_key), route in self._cache.items():
            assert route == self._find_route(name, routing_key), "no cached route is stale"
