"""The policies of a virtual host, and which of them match a name (V-5). The handlers are in `policy_admin`."""

from collections.abc import Iterable, Iterator
from functools import reduce
from typing import Any, ClassVar, Final, NamedTuple

from msgspec import msgpack, structs

from sybline import limits
from sybline.queue_options.flow_keys import (
    read_flow_keys,
)
from sybline.state_machine import versions
from sybline.state_machine.checkpoints.pages import Capture, PageReader, Table
from sybline.state_machine.commands import Policy
from sybline.state_machine.declared import policy_keys
from sybline.state_machine.patterns import version4
from sybline.state_machine.patterns.matcher import NamePattern, SearchCost, compile_pattern

MATCH_STEPS: Final = 10  # Besides those of the patterns.
CHANGE_STEPS: Final = 300  # Of changing the options of a queue.
_POLICIES_PER_PAGE: Final = 32
_COMPILERS: Final = {versions.VHOSTS: version4.compile_pattern, versions.PCRE_PATTERNS: compile_pattern}
_Key = tuple[bool, str]  # Whether it is an operator policy, and its name.


class CompiledPolicy(NamedTuple):
    """A validated policy with its compiled pattern and parsed definition."""

    stored: Policy
    pattern: NamePattern
    definition: policy_keys.Definition
    kinds: tuple[str, ...]  # What it can match.
    syntax: int  # The state version that introduced the syntax of its pattern.


class _PolicyRow(Policy, frozen=True):
    syntax: int = versions.VHOSTS
    fields_since: ClassVar = {"syntax": versions.PCRE_PATTERNS}


def compile_policy(policy: Policy, version: int = versions.KNOWN) -> CompiledPolicy:
    """Validate a policy that is set in this state version.

    Raises:
        ValueError: the policy is invalid. The error message names the field and the cause.
    """
    if policy.apply_to not in policy_keys.APPLY_TO:
        raise ValueError(f"apply-to must be one of {', '.join(policy_keys.APPLY_TO)}, not {policy.apply_to!r}")
    definition = policy_keys.read_definition(policy.definition, is_operator=policy.is_operator)
    read_flow_keys(definition, is_stream=policy.apply_to == "streams" or policy_keys.MAX_AGE in definition)
    syntax = versions.PCRE_PATTERNS if version >= versions.PCRE_PATTERNS else versions.VHOSTS
    try:
        pattern = _COMPILERS[syntax](policy.pattern)
    except ValueError as error:
        raise ValueError(f"the pattern is not a valid regular expression: {error}") from error
    return CompiledPolicy(
        policy, pattern, definition, policy_keys.applicable_kinds(policy.apply_to, definition), syntax
    )


def estimate_matching_steps(queues: Iterable[str], policies: Iterable[CompiledPolicy]) -> int:
    """Estimate the highest CPU cost of applying these policies to all these queues."""
    cost = reduce(SearchCost.plus, [each.pattern for each in policies], SearchCost())
    return sum([MATCH_STEPS + CHANGE_STEPS + cost.steps(name) for name in queues])


def batch_matching_budget(max_share: int | None) -> int:
    """Return the steps for which all traffic may wait while a batch applies the policies of a virtual host."""
    return limits.BATCH_MATCHING_STEPS_MAX * (max_share or 100) // 100


class PolicyMatch(NamedTuple):
    """The policy and the operator policy of a queue or an exchange."""

    policy: Policy | None = None
    operator_policy: Policy | None = None

    def operator_flow_options(self) -> dict[str, Any]:
        """Return the options of flow control that the operator policy sets."""
        policy = self.operator_policy
        return {} if policy is None else read_flow_keys(policy_keys.parse_validated_definition(policy.definition))

    def definition(self) -> dict[str, Any]:
        """Return the merged keys of the policy and the operator policy."""
        return policy_keys.merge_with_operator_policy(
            *(policy_keys.parse_validated_definition(each.definition) if each else {} for each in self)
        )


NO_MATCH: Final = PolicyMatch()
_decoder = msgpack.Decoder(list[_PolicyRow])


def _encode(rows: dict[_Key, CompiledPolicy]) -> bytes:
    stored = (_PolicyRow(**structs.asdict(each.stored), syntax=each.syntax) for each in rows.values())
    return msgpack.encode(list(map(versions.without_trailing_defaults, stored)))


def _decode(page: bytes) -> Iterator[tuple[_Key, CompiledPolicy]]:
    for row in _decoder.decode(page):
        yield (row.is_operator, row.name), compile_policy(Policy(*structs.astuple(row)[:-1]), row.syntax)


class Policies:
    """The policies of a virtual host, indexed by kind and priority."""

    __slots__ = ("_alternates", "_costs", "_ranked", "alternates_cost", "rows", "weight")

    def __init__(self) -> None:
        self.rows: Table[_Key, CompiledPolicy] = Table(_POLICIES_PER_PAGE, _encode)
        self._ranked: dict[tuple[str, bool], list[CompiledPolicy]] = {}
        self._costs: dict[str, SearchCost] = {}  # By kind.
        self.weight = 0  # Of all patterns.
        self._alternates: list[CompiledPolicy] = []  # Those of exchanges by rank, up to the last with an alternate.
        self.alternates_cost = SearchCost()

    def match(self, name: str, kind: str) -> PolicyMatch:
        """Return the highest-priority matching policy and operator policy. Ties go to the first by name."""
        if kind not in self._costs:
            return NO_MATCH
        levels = (self._ranked.get((kind, is_operator), ()) for is_operator in (False, True))
        return PolicyMatch(*(next((p.stored for p in level if p.pattern.matches(name)), None) for level in levels))

    def match_cost(self, name: str, kind: str) -> int:
        """Estimate the worst-case CPU cost of `match`, in the same units as routing costs."""
        return self._costs.get(kind, SearchCost()).steps(name)

    def find_alternate(self, exchange: str) -> str:
        """Return the alternate exchange that a policy sets for `exchange`, or "" if there is none."""
        definition = next((each.definition for each in self._alternates if each.pattern.matches(exchange)), {})
        return str(definition.get(policy_keys.ALTERNATE, ""))

    def alternate_match_cost(self, exchange: str) -> int:
        """Estimate the worst-case CPU cost of `find_alternate`, in the same units as routing costs."""
        return self.alternates_cost.steps(exchange)

    def put(self, policy: CompiledPolicy, *, is_deferred: bool = False) -> None:
        """Add or replace a policy. With `is_deferred`, the caller must call `build_index` afterwards."""
        key = policy.stored.is_operator, policy.stored.name
        self.weight += policy.pattern.weight - self._weight_of(key)
        self.rows.put(key, policy)
        if not is_deferred:
            self.build_index()

    def remove(self, name: str, *, is_operator: bool, is_deferred: bool = False) -> None:
        """Remove a policy that exists."""
        self.weight -= self._weight_of((is_operator, name))
        self.rows.remove((is_operator, name))
        if not is_deferred:
            self.build_index()

    def _weight_of(self, key: _Key) -> int:
        return 0 if (policy := self.rows.get(key)) is None else policy.pattern.weight

    @classmethod
    def of(cls, policies: Iterable[CompiledPolicy]) -> "Policies":
        """Build an indexed `Policies` from these policies, separate from the replicated state."""
        table = cls()
        for each in policies:
            table.rows.put((each.stored.is_operator, each.stored.name), each)
        table.build_index()
        return table

    def build_index(self) -> None:
        """Index all policies by kind and priority. After a batch of policy changes, one call is enough."""
        self._ranked, self._costs, self.weight = {}, {}, 0
        for each in sorted(self.rows.values(), key=lambda each: (-each.stored.priority, each.stored.name)):
            self.weight += each.pattern.weight
            for kind in each.kinds:
                self._ranked.setdefault((kind, each.stored.is_operator), []).append(each)
                self._costs[kind] = self._costs.get(kind, SearchCost()).plus(each.pattern)
        self._alternates = list(self._ranked.get((policy_keys.EXCHANGE, False), ()))
        while self._alternates and not self._alternates[-1].definition.get(policy_keys.ALTERNATE):
            self._alternates.pop()
        self.alternates_cost = reduce(SearchCost.plus, [each.pattern for each in self._alternates], SearchCost())

    def add_to_checkpoint(self, capture: Capture) -> bytes:
        """Add all policies to a checkpoint, and return their page numbers."""
        return self.rows.add_to_checkpoint(capture)

    def load(self, pages: bytes, reader: PageReader) -> None:
        """Fill this empty table from checkpoint pages."""
        self.rows.load(pages, reader, _decode)
        self.build_index()
