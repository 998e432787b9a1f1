"""Stores exchanges and bindings, and routes published messages to queues (R-7).

The default exchange is in `direct.py`, and the command handlers are in `exchange_admin.py`. A route depends only on
which exchanges and bindings exist, never on their order or on the cache.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from operator import attrgetter
from typing import Final, NamedTuple, TypeAlias

from msgspec import msgpack

from sybline import limits
from sybline.conventions.exchange_kinds import DELAYED_KIND, FIRST_PREDECLARED, PREDECLARED, ExchangeKind
from sybline.state_machine import versions
from sybline.state_machine.checkpoints.pages import Capture, PageReader, Table
from sybline.state_machine.checkpoints.rows import Expand, expand_rows
from sybline.state_machine.declared.arguments import HASH_HEADER, HASH_PROPERTY, hash_source_argument
from sybline.state_machine.declared.declarations import read_declaration
from sybline.state_machine.metadata.header_values import read_cc_keys, read_values
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.routing import topics
from sybline.state_machine.queues.routing.matching import HeaderRule, choose_by_hash
from sybline.state_machine.queues.routing.route_cache import RouteCaches
from sybline.state_machine.vhosts.policies import Policies

_ROWS_PER_PAGE: Final = 256
_EXCHANGE_STEPS: Final = 4  # What visiting an exchange costs, besides its patterns and bindings.
_BINDINGS_PER_STEP: Final = 4


class Binding(NamedTuple):
    """A binding of a queue or an exchange to an exchange. The field order is part of the checkpoint format."""

    exchange: str
    routing_key: str
    destination: str
    to_exchange: bool


# The different arguments that one binding was made with. It lasts until each of them is unbound.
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
    """The optional attributes of an exchange; see `DeclareExchange`. The field order is part of the format."""

    auto_delete: bool = False
    is_internal: bool = False
    declaration: bytes = b""


class _ExchangeRow(NamedTuple):
    name: str
    kind: ExchangeKind
    alternate: str
    traits: ExchangeTraits
    kept_until_ms: int = 0  # The default is not written, so that earlier releases can read the row.


class _Route(NamedTuple):
    queues: tuple[Queue, ...]
    steps: int
    reads_headers: bool = False
    held_by: tuple[str, ...] = ()  # The delayed exchanges at which it ends.


_RouteKey: TypeAlias = tuple[str, str, bytes] | tuple[str, str, bytes, bool]  # The arguments of `_find_route`.
_NO_TRAITS: Final = ExchangeTraits()
_NOWHERE: Final = _Route((), 0)


class Exchange:
    """An exchange, with a derived index of its bindings."""

    __slots__ = (
        "alternate",
        "bindings",
        "hashed",
        "is_delayed",
        "kept_until_ms",
        "keys",
        "kind",
        "name",
        "patterns",
        "sorted",
        "traits",
    )

    def __init__(
        self, name: str, kind: ExchangeKind, alternate: str, traits: ExchangeTraits = _NO_TRAITS, kept_until_ms: int = 0
    ) -> None:
        self.kept_until_ms = kept_until_ms  # See `KeepExchange`.
        self.name = name
        self.traits = traits
        self.kind = kind
        self.alternate = alternate  # It may name an exchange that does not exist.
        self.bindings = 0
        declaration = traits.declaration
        self.is_delayed = DELAYED_KIND.encode() in declaration and DELAYED_KIND in read_declaration(declaration)
        self.hashed = (
            hash_source_argument(kind, read_declaration(traits.declaration)) if kind == "consistent_hash" else {}
        )
        # By `index_key`. Only a headers exchange has rules, one for each of the arguments of a binding.
        self.keys: dict[str, dict[Binding, tuple[HeaderRule, ...]]] = {}
        self.patterns = topics.TopicTrie()  # the keys that have wildcards
        self.sorted: tuple[Binding, ...] | None = None  # It is kept for the next page of a listing.

    @property
    def matches_keys(self) -> bool:
        """Return whether this exchange filters by routing key, as direct and topic exchanges do."""
        return self.kind in ("direct", "topic")

    @property
    def reads_headers(self) -> bool:
        """Return whether routing depends on message headers or properties."""
        return self.kind == "headers" or bool(self.hashed)

    def index_key(self, routing_key: str) -> str:
        """Return a binding's key in `self.keys`: its routing key, or "" if this exchange does not filter by key."""
        return routing_key if self.matches_keys else ""

    def is_pattern(self, routing_key: str) -> bool:
        """Return whether the key of a binding is a wildcard pattern here."""
        return self.kind == "topic" and topics.has_wildcards(routing_key)

    def match(self, routing_key: str, headers: bytes = b"", copies: Sequence[str] = ()) -> tuple[list[Binding], int]:
        """Return the bindings that match a message, possibly with duplicates, and the estimated CPU cost."""
        if self.kind == "headers":
            return self._match_headers(headers)
        if self.kind == "consistent_hash":
            return self._match_hash(routing_key, headers)
        found, steps = self._match_key(routing_key)
        for key in copies if self.matches_keys else ():
            if steps > limits.ROUTE_STEPS_MAX:
                break
            more, more_steps = self._match_key(key)
            found += more
            steps += more_steps
        return found, steps

    def _match_key(self, routing_key: str) -> tuple[list[Binding], int]:
        found = list(self.keys.get(self.index_key(routing_key), ()))
        patterns, steps = self.patterns.match(routing_key) if len(self.patterns) else ((), 0)
        for pattern in patterns:
            found += self.keys[pattern]
        return found, _EXCHANGE_STEPS + steps + len(found) // _BINDINGS_PER_STEP

    def _match_headers(self, headers: bytes) -> tuple[list[Binding], int]:
        values, found, steps = read_values(headers).headers, [], _EXCHANGE_STEPS
        for binding, rules in self.keys.get("", {}).items():
            steps += sum([1 + len(rule.wanted) for rule in rules])
            if steps > limits.ROUTE_STEPS_MAX:
                break
            if any(rule.matches(values) for rule in rules):
                found.append(binding)
        return found, steps

    def _match_hash(self, routing_key: str, headers: bytes) -> tuple[list[Binding], int]:
        if HASH_HEADER in self.hashed:
            routing_key = str(read_values(headers).headers.get(self.hashed[HASH_HEADER], ""))
        elif self.hashed:
            routing_key = read_values(headers).properties.get(self.hashed[HASH_PROPERTY], "")
        candidates = ((f"{b.to_exchange:d}{b.destination}", int(b.routing_key), b) for b in self.keys.get("", ()))
        found, steps = choose_by_hash(routing_key, candidates)
        return found, _EXCHANGE_STEPS + steps

    def outgoing_bindings(self) -> tuple[Binding, ...]:
        """Return the bindings that have this exchange as their source, sorted."""
        if self.sorted is None:
            self.sorted = tuple(sorted(binding for bindings in self.keys.values() for binding in bindings))
        return self.sorted


_exchanges_decoder = msgpack.Decoder(list[_ExchangeRow])
_bindings_decoder = msgpack.Decoder(list[_BindingRow])
_pages_decoder = msgpack.Decoder(tuple[bytes, bytes])


def _encode_exchanges(rows: dict[str, Exchange]) -> bytes:
    whole = ((each.name, each.kind, each.alternate, each.traits, each.kept_until_ms) for each in rows.values())
    return msgpack.encode([row if row[-1] else row[:-1] for row in whole])


def _decode_exchanges(page: bytes) -> Iterator[tuple[str, Exchange]]:
    return ((row[0], Exchange(*row)) for row in _exchanges_decoder.decode(page))


def _encode_bindings(rows: dict[Binding, Variants]) -> bytes:
    return msgpack.encode([each if known == UNKNOWN_ARGUMENTS else (*each, known) for each, known in rows.items()])


def _decode_bindings(page: bytes) -> Iterator[tuple[Binding, Variants]]:
    return ((Binding(*row[:4]), row.variants) for row in _bindings_decoder.decode(page))


class Exchanges:
    """All named exchanges and their bindings."""

    __slots__ = (
        "_cache",
        "_caches",
        "_incoming",
        "_policies",
        "_predeclared",
        "_queues",
        "bindings",
        "delayed",
        "header_readers",
        "matches_copies",
        "named",
        "patterns",
        "variants",
    )

    def __init__(self, queues: Mapping[str, Queue], policies: Policies, caches: RouteCaches, version: int) -> None:
        """`queues` and `policies` belong to the virtual host. This object never modifies them."""
        self._queues, self._policies, self._caches = queues, policies, caches
        self.header_readers = 0  # The number of exchanges that read headers.
        self.delayed = 0  # The number of delayed exchanges.
        self.named: Table[str, Exchange] = Table(_ROWS_PER_PAGE, _encode_exchanges)
        self.bindings: Table[Binding, Variants] = Table(_ROWS_PER_PAGE, _encode_bindings)
        self.variants = 0  # Of all bindings.
        self._incoming: dict[tuple[str, bool], dict[Binding, None]] = {}  # by destination
        self.patterns = 0  # The sum of the distinct wildcard patterns of each exchange.
        self._cache: dict[_RouteKey, _Route] = {}
        self.set_version(version)

    def set_version(self, version: int) -> None:
        """Set the state version, which determines the routing rules."""
        self._predeclared = PREDECLARED if version >= versions.HEADERS_EXCHANGES else FIRST_PREDECLARED
        self.matches_copies = version >= versions.COPIES_TRAVEL_TOGETHER  # Otherwise `Vhost` routes each key alone.
        self.clear_cache()

    # --- queries ---
    def find(self, name: str) -> Exchange | None:
        """Return an exchange, or None. A built-in `amq.*` exchange that is not stored yet has no bindings (R-9)."""
        kind = self._predeclared.get(name)
        return self.named.get(name) or (None if kind is None else Exchange(name, kind, ""))

    def route(self, exchange: str, routing_key: str, headers: bytes = b"") -> tuple[Queue, ...] | None:
        """Return a message's distinct target queues, sorted by queue number, or None if the exchange is unknown.

        The result is empty if routing exceeds the cost limit ROUTE_STEPS_MAX.
        """
        route = self._cache.get((exchange, routing_key, headers)) or self._cache_route((exchange, routing_key, headers))
        return None if route is None else route.queues

    def routing_cost(self, exchange: str, routing_key: str, headers: bytes = b"") -> int:
        """Estimate the CPU cost of routing a message. Cache hits cost the same, so that all members agree."""
        route = self._cache.get((exchange, routing_key, headers)) or self._cache_route((exchange, routing_key, headers))
        return 0 if route is None else route.steps

    def reads_headers(self, exchange: str, routing_key: str) -> bool:
        """Return whether a route depends on the headers of its message."""
        if not self.header_readers:
            return False
        route = self._cache.get((exchange, routing_key, b"")) or self._cache_route((exchange, routing_key, b""))
        return route is not None and route.reads_headers

    def route_delayed(
        self, exchange: str, routing_key: str, headers: bytes
    ) -> tuple[tuple[Queue, ...], tuple[str, ...]]:
        """Return the queues that a delayed message enters now, and the delayed exchanges that hold it (R-14)."""
        key = exchange, routing_key, headers, True
        route = self._cache.get(key) or self._cache_route(key) or _NOWHERE
        return route.queues, route.held_by

    def _cache_route(self, key: _RouteKey) -> _Route | None:
        exchange, _, headers = key[:3]
        if exchange not in self.named and not (self._policies.alternates_cost.weight and exchange in self._predeclared):
            return _NOWHERE if exchange in self._predeclared else None
        route = self._find_route(*key)
        self._caches.make_room(self._cache, len(route.queues) + len(route.held_by), len(headers))
        self._cache[key] = route
        return route

    def _find_route(self, first: str, routing_key: str, headers: bytes, is_delayed: bool = False) -> _Route:
        names: set[str] = set()
        held_by = []
        visited = {first}
        waiting = [first]
        steps, reads_headers = 0, False
        copies = read_cc_keys(headers) if self.matches_copies else ()
        while waiting:
            exchange = self.find(waiting.pop())
            assert exchange is not None
            if is_delayed and exchange.is_delayed:
                held_by.append(exchange.name)
                continue
            bindings, own_steps = exchange.match(routing_key, headers, copies)
            steps += own_steps
            reads_headers |= exchange.reads_headers
            if not (bindings or exchange.alternate):
                steps += self._policies.alternate_match_cost(exchange.name)
            if steps > limits.ROUTE_STEPS_MAX:
                # The exact number depends on the order of the search, and so do the exchanges that it has met.
                return _Route((), limits.ROUTE_STEPS_MAX + 1, self.header_readers > 0)
            names.update(binding.destination for binding in bindings if not binding.to_exchange)
            following = [binding.destination for binding in bindings if binding.to_exchange]
            if not bindings and (alternate := self.alternate_of(exchange)) in self.named:
                following = [alternate]
            for name in following:
                if name not in visited:
                    visited.add(name)
                    waiting.append(name)
        queues = tuple(sorted((self._queues[name] for name in names), key=attrgetter("number")))
        return _Route(queues, steps, reads_headers, tuple(sorted(held_by)))

    def alternate_of(self, exchange: Exchange) -> str:
        """Return an exchange's alternate exchange, from its declaration or else from its policy (V-6)."""
        return exchange.alternate or self._policies.find_alternate(exchange.name)

    def count_bindings_to(self, queue: str) -> int:
        """Return the number of bindings of a queue to named exchanges."""
        return len(self._incoming.get((queue, False), ()))

    def bindings_to(self, destination: str, *, to_exchange: bool) -> list[Binding]:
        """Return the bindings of a queue or an exchange to named exchanges, sorted."""
        return sorted(self._incoming.get((destination, to_exchange), ()))

    def has_binding_with_arguments(self, binding: Binding, arguments: bytes) -> bool:
        """Return whether a binding exists with these arguments.

        Bindings from before state version 4 have no recorded arguments, and match empty arguments.
        """
        known = self.bindings.get(binding) or ()
        return arguments in known or (not arguments and None in known)

    # --- mutations ---
    def add(self, exchange: Exchange) -> None:
        """Store an exchange whose name is not in use."""
        self.named.put(exchange.name, exchange)
        self.header_readers += exchange.reads_headers
        self.delayed += exchange.is_delayed
        self.clear_cache()  # It may be the alternate of another exchange.

    def set_alternate(self, name: str, alternate: str) -> None:
        """Change the alternate exchange of the exchange `name`."""
        self.named.get_for_update(name).alternate = alternate
        self.clear_cache()

    def postpone_auto_delete(self, name: str, until_ms: int) -> None:
        """Until `until_ms`, keep an auto-delete exchange even if its last temporary queue is deleted."""
        self.named.get_for_update(name).kept_until_ms = until_ms

    def remove(self, name: str, now_ms: int | None = None) -> None:
        """Remove an exchange, its incoming and outgoing bindings, and auto-delete exchanges left without bindings."""
        doomed = [name]
        while doomed:
            exchange = self.named[doomed.pop()]
            for binding in exchange.outgoing_bindings():
                self._unindex(binding)
            for binding in self.bindings_to(exchange.name, to_exchange=True):
                if self._unindex(binding, now_ms):
                    doomed.append(binding.exchange)
            self.named.remove(exchange.name)
            self.header_readers -= exchange.reads_headers
            self.delayed -= exchange.is_delayed
        self.clear_cache()

    def bind(self, binding: Binding, variants: Variants = UNKNOWN_ARGUMENTS) -> None:
        """Add a new binding. Its source and destination must exist or be predeclared."""
        for name in (binding.exchange, binding.destination) if binding.to_exchange else (binding.exchange,):
            if name not in self.named:
                self.add(Exchange(name, PREDECLARED[name], ""))
        if self.named[binding.exchange].kept_until_ms:
            self.postpone_auto_delete(binding.exchange, 0)
        self.bindings.put(binding, variants)
        self._index(binding)
        self.clear_cache()

    def prepare_undo(self, binding: Binding) -> Callable[[], None]:
        """Return a function that undoes the next `bind` or `set_binding_arguments` of this binding."""
        known, source = self.bindings.get(binding), self.named.get(binding.exchange)
        kept_until_ms = 0 if source is None else source.kept_until_ms
        ends = (binding.exchange, binding.destination) if binding.to_exchange else (binding.exchange,)
        predeclared = [name for name in dict.fromkeys(ends) if name not in self.named]

        def undo() -> None:
            if known is not None:
                self.set_binding_arguments(binding, known)
                return
            self._unindex(binding)  # Unlike `unbind`, this keeps an auto-delete exchange.
            self.postpone_auto_delete(binding.exchange, kept_until_ms)
            for name in predeclared:
                self.remove(name)

        return undo

    def set_binding_arguments(self, binding: Binding, variants: Variants) -> None:
        """Change the arguments of a binding that exists."""
        self.variants += len(variants) - len(self.bindings[binding])
        self.bindings.put(binding, variants)
        if (exchange := self.named[binding.exchange]).kind == "headers":
            exchange.keys[""][binding] = tuple(map(HeaderRule.of, variants))
            self.clear_cache()

    def _index(self, binding: Binding) -> None:
        exchange = self.named[binding.exchange]
        key = exchange.index_key(binding.routing_key)
        if key not in exchange.keys and exchange.is_pattern(key):
            exchange.patterns.add(key)
            self.patterns += 1
        rules = tuple(map(HeaderRule.of, self.bindings[binding])) if exchange.kind == "headers" else ()
        exchange.keys.setdefault(key, {})[binding] = rules
        exchange.bindings += 1
        self.variants += len(self.bindings[binding])
        exchange.sorted = None
        self._incoming.setdefault((binding.destination, binding.to_exchange), {})[binding] = None

    def unbind(self, binding: Binding, now_ms: int | None = None) -> None:
        """Remove an existing binding.

        An auto-delete exchange is deleted with its last binding, unless `postpone_auto_delete` covers `now_ms`.
        """
        if self._unindex(binding, now_ms):
            self.remove(binding.exchange, now_ms)

    def _unindex(self, binding: Binding, now_ms: int | None = None) -> bool:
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
        self.clear_cache()
        is_kept = now_ms is not None and now_ms < exchange.kept_until_ms
        return exchange.traits.auto_delete and not (exchange.bindings or is_kept)

    def unbind_queue(self, queue: Queue, now_ms: int) -> None:
        """Remove every binding of a queue (Q-4)."""
        for binding in self.bindings_to(queue.name, to_exchange=False):
            self.unbind(binding, now_ms if queue.options.is_temporary else None)

    def clear_cache(self) -> None:
        """Invalidate the route cache. Call this after any change that routes depend on."""
        self._cache.clear()

    # --- checkpoints ---
    def dump(self, expand: Expand = expand_rows) -> bytes:
        """Return the contents in a canonical form, for comparing states."""
        return msgpack.encode((expand(self.named), expand(self.bindings)))

    def add_to_checkpoint(self, capture: Capture) -> bytes:
        """Add the tables to a checkpoint and return their page references, or b"" if there is no exchange."""
        if not len(self.named):
            return b""
        return msgpack.encode((self.named.add_to_checkpoint(capture), self.bindings.add_to_checkpoint(capture)))

    def load(self, pages: bytes, reader: PageReader) -> None:
        """Fill these empty tables from checkpoint pages."""
        if pages:
            named, bindings = _pages_decoder.decode(pages)
            self.named.load(named, reader, _decode_exchanges)
            self.bindings.load(bindings, reader, _decode_bindings)
            self.header_readers = sum([each.reads_headers for each in self.named.values()])
            self.delayed = sum([each.is_delayed for each in self.named.values()])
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
        assert self.header_readers == sum(exchange.reads_headers for exchange in self.named.values())
        assert self.delayed == sum(exchange.is_delayed for exchange in self.named.values())
        for destination, route in self._cache.items():
            assert route == self._find_route(*destination), "no cached route is stale"
