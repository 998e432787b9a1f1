"""Converts a virtual host's RabbitMQ policies, and finds a queue's effective policy before and after the import."""

import json
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final, NamedTuple

from sybline.definitions.model import (
    POLICY_SECTIONS,
    Definition,
    Definitions,
    InvalidDefinitions,
    build_policy_entry,
    describe_object,
    format_differences,
    policy_definition_json,
)
from sybline.definitions.rabbitmq.export import RabbitPolicy, RabbitVhost
from sybline.definitions.rabbitmq.omissions import Omission
from sybline.definitions.rules import check_rules
from sybline.definitions.vhosts import build_policy, compile_stored_policy, flatten_policy
from sybline.queue_options.flow_keys import (
    DEDUPLICATION,
    FLOW_KEYS,
)
from sybline.state_machine.commands import Policy
from sybline.state_machine.declared import policy_keys
from sybline.state_machine.declared.policy_keys import ALTERNATE, CONSUMER_TIMEOUT, EXCHANGE, INERT_KEYS, QUEUE_KEYS
from sybline.state_machine.patterns.matcher import NamePattern, compile_pattern
from sybline.state_machine.vhosts.policies import CompiledPolicy, Policies, compile_policy

_KNOWN_KEYS: Final = INERT_KEYS | {
    *QUEUE_KEYS,
    *FLOW_KEYS,
    DEDUPLICATION,
    policy_keys.MAX_AGE,
    CONSUMER_TIMEOUT,
    ALTERNATE,
}


def _explain_unsupported_key(key: str) -> str:
    if key.startswith("federation-"):
        return f"{key} is left out: Sybline has no federation; republish the messages with a program of your own"
    return f"{key} is left out: it has no meaning in Sybline; check whether your programs rely on it"


class _ExportedPolicy(NamedTuple):
    """An exported policy with its compiled pattern and the kinds of objects that it applies to."""

    policy: RabbitPolicy
    pattern: NamePattern
    kinds: tuple[str, ...]


class RabbitPolicies:
    """Converts a virtual host's exported policies. `wanted` has those to add, by section and name."""

    def __init__(self, vhost: RabbitVhost, current: Definitions) -> None:
        self.wanted: dict[str, dict[str, Definition]] = {section: {} for section in POLICY_SECTIONS}
        self.omissions: dict[Omission, None] = {}
        self.count = 0  # of those in the export that the cluster has afterwards
        self._current = current
        self._exported: dict[str, list[_ExportedPolicy]] = {section: [] for section in POLICY_SECTIONS}
        self._afterwards = Policies()
        self._names = sorted({each.name for each in vhost.queues + vhost.exchanges})
        self._foreign_queues = sorted(current.queues.keys() - {each.name for each in vhost.queues})
        for section in POLICY_SECTIONS:
            for name, policy in getattr(current, section).items():
                self._afterwards.put(compile_stored_policy(build_policy(section, name, policy)))
            for exported in sorted(getattr(vhost, section), key=lambda each: (-each.priority, each.name)):
                self.omissions |= dict.fromkeys(self._import_policy(section, exported))

    def _import_policy(self, section: str, policy: RabbitPolicy) -> Iterator[Omission]:
        item = describe_object(section, policy.name)
        definition, is_imported = _supported_policy_keys(policy), False
        try:
            pattern = compile_pattern(policy.pattern)
        except ValueError as error:
            yield Omission(item, f"its pattern is not usable: {error}; rewrite it in the export", fault="invalid")
            return
        exported = _ExportedPolicy(policy, pattern, policy_keys.applicable_kinds(policy.apply_to, policy.definition))
        self._exported[section].append(exported)
        try:
            if definition or not policy.definition:
                defined = build_policy_entry(policy.pattern, definition, policy.apply_to, policy.priority)
                yield from (
                    Omission(item, note, is_partial=True)
                    for note in self._add_unless_existing(section, exported, defined)
                )
                is_imported = True
                self.count += 1
        except InvalidDefinitions as error:
            yield Omission(item, str(error), fault="invalid")
        for key in (key for key in policy.definition if key not in definition):
            yield Omission(item, _explain_unsupported_key(key), is_imported, "invalid")

    def _add_unless_existing(self, section: str, exported: _ExportedPolicy, policy: Definition) -> Iterator[str]:
        """Add a policy unless the cluster already has it. Yield a note for the report if its pattern is narrowed."""
        current, name = self._current, exported.policy.name
        compiled = self._validate_and_compile(section, name, policy)
        if (has := getattr(current, section).get(name)) is not None:
            if differences := format_differences(flatten_policy(has), flatten_policy(policy)):
                raise InvalidDefinitions(
                    f"the policy already exists with different values, and was not changed ({differences})"
                )
            return
        if manager := current.managers.get((section, name)):
            raise InvalidDefinitions(f"a policy of this name is managed by {manager}")
        # A TTL or a length limit would delete messages of queues that have nothing to do with the export.
        may_change_queues = {*exported.kinds} - {EXCHANGE} and not INERT_KEYS.issuperset(policy["definition"])
        if may_change_queues and (foreign := [*filter(exported.pattern.matches, self._foreign_queues)]):
            cause = f"it would also change the cluster's queue {foreign[0]}, which the export lacks"
            if (narrowed := self._narrow_pattern(section, exported, policy, foreign)) is None:
                raise InvalidDefinitions(f"{cause}; set it with `sybline policies set` before its queues are used")
            policy, compiled = policy | {"pattern": narrowed.stored.pattern}, narrowed
            yield f"{cause}, so its pattern is narrowed to {policy['pattern']}"
        self.wanted[section][name] = policy
        self._afterwards.put(compiled)

    def _narrow_pattern(
        self, section: str, exported: _ExportedPolicy, policy: Definition, foreign: list[str]
    ) -> CompiledPolicy | None:
        """Return the policy with a pattern that excludes the `foreign` queues, or None if no such pattern is valid.

        `foreign` has the matching queues that exist in the cluster but not in the export. If the pattern would be too
        long, it lists the matching names of the export instead.
        """
        excluding = f"^(?!(?:{_names_to_pattern(foreign)})$).*(?:{policy['pattern']})"
        for pattern in (excluding, f"^(?:{_names_to_pattern(filter(exported.pattern.matches, self._names))})$"):
            with suppress(InvalidDefinitions):
                return self._validate_and_compile(section, exported.policy.name, policy | {"pattern": pattern})
        return None

    def _validate_and_compile(self, section: str, name: str, policy: Definition) -> CompiledPolicy:
        sections: dict[str, Any] = {section: {name: policy}}
        check_rules("rewrite it in the export", replace(Definitions({}, {}, {}, {}), **sections))
        fields: Definition = policy | {"definition": policy_definition_json(policy)}
        try:
            return compile_policy(Policy(name=name, is_operator=section == "operator_policies", **fields))
        except ValueError as error:
            raise InvalidDefinitions(f"{error}; rewrite it in the export") from error

    def effective_keys_after_import(self, name: str, kind: str) -> dict[str, Any]:
        """Return the policy keys that apply to `name` after the import. `kind` is a queue type or EXCHANGE."""
        return self._afterwards.match(name, kind).definition()

    def check_queue(self, name: str, kind: str) -> None:
        """Check the policies that a queue has in RabbitMQ, and report it if RabbitMQ's choice among them is open.

        Raises:
            ValueError: one has a value which Sybline does not support, so the queue would behave differently here.
        """
        for section, exported in self._exported.items():
            matching = [each.policy for each in exported if kind in each.kinds and each.pattern.matches(name)]
            if not matching:
                continue
            chosen, named = matching[0], describe_object(section, matching[0].name)
            for other in matching[1:]:
                if other.priority == chosen.priority and other.definition != chosen.definition:
                    reason = (
                        f"{named} is used, but {other.name} has the same priority, and RabbitMQ may use either; give "
                        "them different priorities"
                    )
                    self.omissions[Omission(f"queue {name}", reason, is_partial=True)] = None
            if definition := {key: value for key, value in _supported_policy_keys(chosen).items() if key in QUEUE_KEYS}:
                try:
                    policy_keys.read_definition(json.dumps(definition), is_operator=False)
                except ValueError as error:
                    raise ValueError(f"{named}: {error}") from error


def _supported_policy_keys(policy: RabbitPolicy) -> Definition:
    """Return the keys of a RabbitMQ policy definition that Sybline supports."""
    definition = {key: value for key, value in policy.definition.items() if key in _KNOWN_KEYS}
    if type(limit := definition.get("delivery-limit")) is int:
        definition["delivery-limit"] = max(limit, -1)  # Every negative number means no limit.
    return definition


def _names_to_pattern(names: Iterable[str]) -> str:
    return "|".join(re.sub(r"[][\\.^$*+?(){}|]", r"\\\g<0>", name) for name in names)
