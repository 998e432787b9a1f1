"""The routes of a virtual host before and after a change, as a graph that ignores the keys of bindings."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final, TypeAlias

from sybline import limits
from sybline.conventions.exchange_kinds import BY_QUEUE_NAME, PREDECLARED, kind_from_proto
from sybline.definitions.exchanges import DefinedBinding, read_bindings
from sybline.definitions.model import Change, Definitions
from sybline.definitions.steps.behaviour import Behaviour
from sybline.definitions.steps.vhost_model import EXCHANGES, QUEUES, Key, VhostModel

_Edges: TypeAlias = defaultdict[Key, set[Key]]
_KEYS: Final = "routing keys"  # A node for each key of the default exchange.


class Routes:
    """All paths that a message can take in the old or the new configuration."""

    def __init__(self, model: VhostModel) -> None:
        self._old, self._new, self._pacer = model.old, model.new, model.pacer
        self.successors: _Edges = defaultdict(set)
        self._fed: set[Key] = set()  # The nodes that an exchange passes messages to.
        self._kinds: dict[str, str] = {**PREDECLARED}
        self._bound = defaultdict[str, list[DefinedBinding]](list)  # These three are by exchange.
        self._added = defaultdict[str, list[DefinedBinding]](list)
        self._removed = defaultdict[str, list[DefinedBinding]](list)
        self.rerouted: set[Key] = set()  # The nodes that some message may reach in only one of the configurations.

    async def load(self, current: Definitions, changes: Sequence[Change]) -> None:
        """Read the existing routes, and what the changes do to them."""
        async for name, queue in self._pacer.each(current.queues.items()):
            for key in queue["routing_keys"]:
                self._connect((_KEYS, key), (QUEUES, name))
        async for name, exchange in self._pacer.each(current.exchanges.items()):
            self._kinds[name] = exchange["kind"]
            async for binding in self._pacer.each(read_bindings(name, exchange)):
                self._bound[name].append(binding)
                self._connect((EXCHANGES, name), _destination(binding))
        async for change in self._pacer.each(changes):
            self._add_change(current, change.method, change.request)
        async for node, old in self._pacer.each(self._old.items()):
            is_rebound = node[0] == EXCHANGES and (node[1] in self._added or node[1] in self._removed)
            for target in (*_list_targets(node, old), *_list_targets(node, self._new[node])):
                self._connect(node, target)
                if is_rebound or old != self._new[node]:
                    self.rerouted.add(target)
        self.rerouted = find_reachable(self.successors, self.rerouted)

    def _add_change(self, current: Definitions, method: str, request: Any) -> None:
        match method:
            case "Exchanges.CreateExchange":
                self._kinds[request.name] = kind_from_proto(request.kind)
            case "Exchanges.Bind":
                self._added[request.exchange].append(binding := DefinedBinding.of(request))
                self._connect((EXCHANGES, request.exchange), _destination(binding))
                self.rerouted.add(_destination(binding))
            case "Exchanges.Unbind":
                self._removed[request.exchange].append(binding := DefinedBinding.of(request))
                self.rerouted.add(_destination(binding))
            case "Queues.DefineQueue" | "Queues.BindQueue":
                for key in [request.routing_key] if method == "Queues.BindQueue" else request.routing_keys:
                    self._connect((_KEYS, key), (QUEUES, request.name))
            case "Queues.UnbindQueue":
                self.rerouted.add((_KEYS, request.routing_key))
            case "Queues.DeleteQueue" if request.name in current.queues:
                self.rerouted.update((_KEYS, key) for key in current.queues[request.name]["routing_keys"])

    def _connect(self, source: Key, destination: Key) -> None:
        self.successors[source].add(destination)
        if source[0] == EXCHANGES:
            self._fed.add(destination)

    def is_harmless(self, change: Change) -> bool:
        """Return whether a change takes no message from any route, whichever other changes are made."""
        if change.method != "Exchanges.Bind":
            return change.method in ("Queues.SetQueueAccess", "Queues.BindQueue")
        node = EXCHANGES, DefinedBinding.of(change.request).exchange
        has_alternate = any(node in side and side[node].target for side in (self._old, self._new))
        return not has_alternate and self._kinds.get(node[1]) != "consistent_hash"

    async def plan_temporary_bindings(self, mark: str) -> tuple[list[DefinedBinding], list[DefinedBinding]]:
        """Return the bindings to alternates that must accompany the added bindings, and those for the removed ones.

        An alternate gets only what no binding matches. So a new binding takes messages from the old alternate before
        their other routes exist, and an old binding withholds messages from the new alternate.
        """
        for_added: list[DefinedBinding] = []
        for_removed: list[DefinedBinding] = []
        async for name in self._pacer.each({**self._added, **self._removed}):
            node, added, removed = (EXCHANGES, name), self._added[name], self._removed[name]
            if node not in self._old or self._is_self_contained(node, added + removed):
                continue
            after = {*self._bound[name], *added}.difference(removed)
            for_added += self._bind_alternate(self._old[node], added, self._bound[name], mark)
            for_removed += self._bind_alternate(self._new[node], removed, after, mark)
        return for_added, for_removed

    def _is_self_contained(self, exchange: Key, changed: list[DefinedBinding]) -> bool:
        """Return whether each of the changed bindings keeps a message, in a queue that the alternate cannot reach."""
        if self._old[exchange] != self._new[exchange] or exchange in self._fed:
            return False
        fallback = find_reachable(self.successors, _list_targets(exchange, self._old[exchange]))
        return all(
            node[0] == QUEUES
            and node not in fallback
            and all(node in side and not side[node].can_drop for side in (self._old, self._new))
            for node in map(_destination, changed)
        )

    def _bind_alternate(
        self, behaviour: Behaviour, changed: list[DefinedBinding], others: Iterable[DefinedBinding], mark: str
    ) -> list[DefinedBinding]:
        if behaviour.target is None or not changed:
            return []
        kind, alternate = self._kinds[changed[0].exchange], behaviour.target.exchange
        matched = {each.to_temporary(kind, alternate, mark) for each in others}  # The alternate never gets these.
        wanted = dict.fromkeys(
            each.to_temporary(kind, alternate, mark) for each in changed if not each.is_temporary(mark)
        )
        # A consistent-hash exchange picks one binding, so it cannot send a copy.
        return [each for each in wanted if each not in matched and kind != "consistent_hash"]


def _destination(binding: DefinedBinding) -> Key:
    return (QUEUES, binding.queue) if binding.queue else (EXCHANGES, binding.destination_exchange)


def _list_targets(node: Key, behaviour: Behaviour) -> Iterator[Key]:
    if (target := behaviour.target) is None:
        return
    if target.exchange not in ("", BY_QUEUE_NAME):
        yield EXCHANGES, target.exchange
    elif target.routing_key:
        yield from ((_KEYS, target.routing_key), (QUEUES, target.routing_key))
    else:
        yield QUEUES, node[1] + limits.DEAD_LETTER_SUFFIX


def find_reachable(edges: _Edges, starts: Iterable[Key]) -> set[Key]:
    """Return `starts` and all nodes that they lead to."""
    reached = {*starts}
    waiting = [*reached]
    while waiting:
        found = edges[waiting.pop()] - reached
        reached |= found
        waiting += found
    return reached
