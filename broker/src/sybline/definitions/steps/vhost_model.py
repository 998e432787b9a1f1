"""A model of the queue definitions, alternates and policies of a virtual host, on which changes can be tried."""

from collections import defaultdict
from collections.abc import Sequence
from typing import Any, Final, NamedTuple, TypeAlias

from msgspec import structs

from sybline import limits
from sybline.conventions.exchange_kinds import PREDECLARED
from sybline.definitions.model import (
    POLICY_SECTIONS,
    Change,
    Definition,
    Definitions,
    InvalidDefinitions,
    queue_request_from_entry,
)
from sybline.definitions.steps.behaviour import Behaviour, Target, derive_behaviour
from sybline.definitions.vhosts import build_policy, compile_stored_policy
from sybline.queue_options import InvalidOption, QueueOptions
from sybline.state_machine.declared import policy_keys
from sybline.state_machine.declared.binding_arguments import read_arguments
from sybline.state_machine.declared.queue_definition import TYPES, QueueDefinition
from sybline.state_machine.declared.queue_requests import QueueRequest
from sybline.state_machine.vhosts.policies import CompiledPolicy, PolicyMatch, estimate_matching_steps
from sybline.util.pacing import Pacer

Key: TypeAlias = tuple[str, str]  # The section of a definitions file, and a name.
QUEUES: Final = "queues"
EXCHANGES: Final = "exchanges"


class Step(NamedTuple):
    """A call that gives one object a new value."""

    key: Key
    value: Any  # A QueueDefinition, the name of an alternate, a CompiledPolicy, or None for a deleted policy.
    change: Change


class VhostModel:
    """The value of each object. Queues and exchanges are called nodes, because routes connect them."""

    def __init__(self) -> None:
        self.pacer = Pacer()
        self.values: dict[Key, Any] = {(EXCHANGES, name): "" for name in PREDECLARED}
        self.old: dict[Key, Behaviour] = {}  # Before all changes, and after them.
        self.new: dict[Key, Behaviour] = {}
        self.policies: tuple[dict[Key, PolicyMatch], ...] = ({}, {})  # Likewise.
        self.highest_priority = self.pattern_weight = 0  # Of the old and the new policies.
        self.applies_policies_gradually = False  # One log entry may not reach all queues.
        self._nodes: list[Key] = []
        self._without_policy: set[Key] = set()
        self._fanouts: dict[str, tuple[Target, ...]] = {}
        self.matches: dict[str, list[Key]] = {}  # By pattern.
        self._candidates = defaultdict[Key, dict[Key, set[str]]](dict)  # By node and policy, the patterns that match.

    async def load(self, current: Definitions, changes: Sequence[Change], others: Sequence[Change]) -> list[Step]:
        """Read the objects that exist or that `others` create, and return the steps among `changes`."""
        await self._load_nodes(current, others)
        for section in POLICY_SECTIONS:
            for name, entry in getattr(current, section).items():
                self.values[section, name] = policy = compile_stored_policy(build_policy(section, name, entry))
                await self._find_matches((section, name), policy)
        steps = [step async for each in self.pacer.each(changes) if (step := self.to_step(each))]
        old_values = dict(self.values)
        await self._record(self.old, self.policies[0])
        for step in steps:
            await self.find_affected(step)
            self.values[step.key] = step.value
        await self._record(self.new, self.policies[1])
        self.values = old_values
        values = (*old_values.values(), *(step.value for step in steps))
        policies = [each for each in values if isinstance(each, CompiledPolicy)]
        self.highest_priority = max((each.stored.priority for each in policies), default=0)
        self.pattern_weight = sum(each.pattern.weight for each in policies)
        queues = (name for section, name in self._nodes if section == QUEUES)
        # Half of the budget is left for the patterns of temporary policies.
        budget = limits.ENTRY_MATCHING_STEPS_MAX // 2
        self.applies_policies_gradually = estimate_matching_steps(queues, policies) > budget
        return steps

    async def _load_nodes(self, current: Definitions, others: Sequence[Change]) -> None:
        async for name, queue in self.pacer.each({**current.temporary_queues, **current.queues}.items()):
            self.values[QUEUES, name] = _read_definition(queue)
            is_dead_letter_queue = current.find_dead_letter_source(name) or not queue["routing_keys"]
            if is_dead_letter_queue or name.startswith(limits.DIRECT_REPLY_TO):
                self._without_policy.add((QUEUES, name))
        self.values |= {(EXCHANGES, name): each.get("alternate", "") for name, each in current.exchanges.items()}
        async for change in self.pacer.each(others):
            if change.method in ("Queues.DefineQueue", "Exchanges.CreateExchange") and (step := self.to_step(change)):
                self.values[step.key] = step.value
        self._nodes = [*self.values]

    async def _record(self, behaviours: dict[Key, Behaviour], policies: dict[Key, PolicyMatch]) -> None:
        async for node in self.pacer.each(self._nodes):
            behaviours[node], policies[node] = self.behaviour(node), self._match_policies(node)

    def add_fanout(self, name: str, targets: tuple[Target, ...]) -> None:
        """Add a temporary exchange that passes every message to all targets."""
        self.values[EXCHANGES, name], self._fanouts[name] = "", targets

    def to_step(self, change: Change) -> Step | None:
        """Return what a change does to the model, or None if it changes only routes or access.

        Raises:
            InvalidDefinitions: the change is invalid.
        """
        request: Any = change.request
        try:
            match change.method:
                case "Vhosts.PutPolicy":
                    policy = request.policy
                    return Step((POLICY_SECTIONS[policy.operator], policy.name), compile_stored_policy(policy), change)
                case "Vhosts.DeletePolicy":
                    return Step((POLICY_SECTIONS[request.operator], request.name), None, change)
                case "Exchanges.CreateExchange" | "Exchanges.UpdateExchange":
                    return Step((EXCHANGES, request.name), request.alternate, change)
                case "Queues.DefineQueue" | "Queues.ConfigureQueue":
                    return Step((QUEUES, request.name), self._redefine(change.method, request), change)
        except ValueError as error:
            raise InvalidDefinitions(f"{change.action}: {error}") from error
        return None

    def _redefine(self, method: str, request: Any) -> QueueDefinition:
        before: QueueDefinition = self.values.get((QUEUES, request.name), QueueDefinition())
        if method == "Queues.ConfigureQueue":
            before = structs.replace(before, dead_letters=before.dead_letters or request.dead_letters)
            return before.with_options(QueueOptions.from_proto(request.options).specified())
        given = request.definition
        return QueueRequest(
            type=given.type,
            durable=given.durable,
            arguments=read_arguments(given.arguments.encode()),
            dead_letters=before.dead_letters or request.dead_letters,
            options=QueueOptions.from_proto(given.options),
            defaults=QueueOptions.from_proto(given.defaults),
        ).to_definition(QueueOptions())

    async def find_affected(self, step: Step) -> list[Key]:
        """Return the nodes whose behaviour a step may change. Call it before the step's value is stored."""
        if step.key[0] not in POLICY_SECTIONS:
            return [step.key] if step.key in self.old else []  # The broker rejects a change of a missing one.
        policies = filter(None, (self.values.get(step.key), step.value))
        return [*{node: None for policy in policies for node in await self._find_matches(step.key, policy)}]

    async def _find_matches(self, key: Key, policy: CompiledPolicy) -> list[Key]:
        pattern = policy.stored.pattern
        if pattern not in self.matches:
            self.matches[pattern] = [
                node
                async for node in self.pacer.each(self._nodes)
                if node not in self._without_policy and policy.pattern.matches(node[1])
            ]
        async for node in self.pacer.each(matches := self.matches[pattern]):
            self._candidates[node].setdefault(key, set()).add(pattern)
        return [node for node in matches if self._kind_of(node) in policy.kinds]

    def _kind_of(self, node: Key) -> str:
        return policy_keys.EXCHANGE if node[0] == EXCHANGES else TYPES[self.values[node].type].kind

    def _match_policies(self, node: Key) -> PolicyMatch:
        """Return the policy and the operator policy that a node has now."""
        kind = self._kind_of(node)
        matching = [
            policy.stored
            for key, patterns in self._candidates[node].items()
            if (policy := self.values.get(key)) and policy.stored.pattern in patterns and kind in policy.kinds
        ]
        matching.sort(key=lambda each: (-each.priority, each.name))
        return PolicyMatch(*(next((p for p in matching if p.is_operator == level), None) for level in (False, True)))

    def behaviour(self, node: Key) -> Behaviour:
        """Return how a node behaves now."""
        if node[0] == QUEUES:
            return derive_behaviour(self.values[node], self._match_policies(node))
        alternate = self.values[node] or self._match_policies(node).definition().get(policy_keys.ALTERNATE, "")
        if alternate == node[1] or (EXCHANGES, alternate) not in self.values:
            return Behaviour(None)
        return Behaviour(Target(alternate), onward=self._fanouts.get(alternate, ()))


def _read_definition(queue: Definition) -> QueueDefinition:
    request = queue_request_from_entry(queue)
    try:
        return request.to_definition(QueueOptions())
    except InvalidOption:  # A stored queue may break today's rules. The entry also has the options that result.
        plain = QueueDefinition(type=request.type, dead_letters=request.dead_letters)
        return plain.with_options(request.options.specified())
