"""Temporary settings under which a node keeps every message that its old or its new configuration keeps.

A queue or an exchange that the changes redefine gets an interim definition. Policies are overridden by a temporary one
that lists the names. Two alternates are joined by a temporary fanout exchange.
"""

import json
import math
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import count
from typing import Final

from sybline import limits
from sybline.conventions.exchange_kinds import kind_to_proto
from sybline.definitions.exchanges import DefinedBinding, plan_exchange_deletion
from sybline.definitions.model import POLICY_SECTIONS, Change, Definition, build_policy_entry, describe_object
from sybline.definitions.queues import build_redefinition
from sybline.definitions.steps.behaviour import Behaviour, higher_limits
from sybline.definitions.steps.vhost_model import EXCHANGES, Key, Step, VhostModel
from sybline.definitions.vhosts import build_policy, plan_policy_deletion
from sybline.state_machine.declared import policy_keys
from sybline.state_machine.declared.queue_definition import BUILT_IN, QueueDefinition, derive_options
from sybline.v1 import exchanges_pb2, queues_pb2, vhosts_pb2

_LIMIT_OPTIONS: Final = {
    "message-ttl": "message_ttl_ms",
    "expires": "expires_ms",
    "max-length": "max_messages",
    "max-length-bytes": "max_bytes",
    "delivery-limit": "max_attempts",
}
_RETENTION_OPTIONS: Final = {"max-length-bytes": "retention_bytes", policy_keys.MAX_AGE: "retention_ms"}
_NO_EFFECT: Final = {"queue-version": 2}  # A policy needs a key. This one fits every kind of object.
_LISTED_NAMES_MAX: Final = 100
_PREFIX_BYTES_MAX: Final = 200  # It leaves room for the mark in the name of an exchange.
_PRIORITY_MAX: Final = 2**31 - 1


class Overrides:
    """The calls that override some nodes while the other changes are made."""

    def __init__(self, model: VhostModel, mark: str) -> None:
        """The model must have its old values. `mark` goes into the names of temporary objects."""
        self._model = model
        taken = {name.rpartition(".")[2] for _, name in model.values}
        self._names = (name for number in count(1) if (name := f"{mark}-{number}") not in taken)
        self._fanouts: dict[tuple[str, ...], str] = {}
        self.setup: list[Change] = []
        self.cleanup: list[Change] = []
        self.pattern_weight = 0

    async def plan_stages(self, nodes: set[Key], steps: Sequence[Step]) -> list[list[Step]]:
        """Return `steps` between the stages that widen the nodes, and those that narrow them."""
        model = self._model
        widen, narrow, switch = list[Step](), list[Step](), list[Step]()
        overridden = {
            (section, node) async for node in model.pacer.each(nodes) for section in self._find_expiries(node)
        }
        async for step in model.pacer.each(steps):
            if step.key in nodes:
                first, second = self._plan_interim_definitions(step)
                widen += [first] if first.value != model.values[step.key] else []
                switch += [second] if second.value != first.value else []
                narrow.append(step)
            else:
                switch.append(step)
                overridden.update((step.key[0], node) for node in nodes.intersection(await model.find_affected(step)))
        alike = defaultdict[tuple[str, str, str], list[str]](list)
        async for section, node in model.pacer.each(sorted(overridden)):
            alike[section, node[0], json.dumps(self._widen_policies(section, node))].append(node[1])
        create, delete = list[Step](), list[Step]()
        for (section, apply_to, definitions), names in alike.items():
            async for pattern in model.pacer.each(self._list_patterns(apply_to, {*names})):
                name, priority = next(self._names), min(model.highest_priority + 1, _PRIORITY_MAX)
                entries = (build_policy_entry(pattern, each, apply_to, priority) for each in json.loads(definitions))
                first, second = (self._put_policy(section, name, each) for each in entries)
                self.pattern_weight += first.value.pattern.weight
                create.append(first)
                switch += [second] if second.change != first.change else []
                delete.append(self._to_step(plan_policy_deletion(section, name)))
        return [widen + create, switch, delete + narrow]

    def _find_expiries(self, node: Key) -> Iterator[str]:
        """Yield the sections whose policy, changed or not, sets an expiry that must be lifted for the node."""
        model = self._model
        if node[0] != EXCHANGES and not higher_limits(model.old[node], model.new[node])["expires_ms"]:
            for section, policy in zip(POLICY_SECTIONS, model.policies[0][node], strict=True):
                if policy and "expires" in json.loads(policy.definition):
                    yield section

    def _list_patterns(self, section: str, names: set[str]) -> Iterator[str]:
        """Yield patterns that match exactly these of the existing names."""
        # The pattern of a policy can save many names, but also matches queues that are declared meanwhile.
        for pattern, nodes in self._model.matches.items() if len(names) > _LISTED_NAMES_MAX else ():
            if (matched := {name for kind, name in nodes if kind == section}) and matched <= names:
                names -= matched
                yield pattern
        yield from _list_literal_patterns(sorted(names)) if names else ()

    def _to_step(self, change: Change) -> Step:
        step = self._model.to_step(replace(change, parts=0))
        assert step is not None
        return step

    def _put_policy(self, section: str, name: str, entry: Definition) -> Step:
        request = vhosts_pb2.PutPolicyRequest(policy=build_policy(section, name, entry))
        return self._to_step(Change(f"set the temporary {describe_object(section, name)}", "Vhosts.PutPolicy", request))

    def _plan_interim_definitions(self, step: Step) -> Iterator[Step]:
        """Yield the step that widens a node, and the one that then switches to its new dead-letter target."""
        model, node = self._model, step.key
        old, new = model.old[node], model.new[node]
        for value, own, other in ((model.values[node], old, new), (step.value, new, old)):
            if node[0] == EXCHANGES:
                update = exchanges_pb2.UpdateExchangeRequest(name=node[1], alternate=self._join_alternates(node))
                yield self._to_step(replace(step.change, request=update))
            elif step.change.method == "Queues.DefineQueue":
                request = build_redefinition(node[1], _widen_definition(value, own, other))
                yield self._to_step(replace(step.change, request=request))
            else:  # A dead-letter queue. Its last step sets only the options that change, so no other may be set here.
                had, gets = (derive_options(each, {}) for each in (model.values[node], step.value))
                raised = {name: value for name, value in higher_limits(old, new).items() if had[name] != gets[name]}
                raised |= {"overflow": "reject"} if gets["overflow"] == "reject" else {}
                configure = queues_pb2.ConfigureQueueRequest(name=node[1], options=raised)
                yield self._to_step(replace(step.change, method="Queues.ConfigureQueue", request=configure))

    def _widen_policies(self, section: str, node: Key) -> list[Definition]:
        """Return the definitions of a node's temporary policy, with the old and with the new dead-letter target."""
        model, level = self._model, POLICY_SECTIONS.index(section)
        if node[0] == EXCHANGES:
            alternate = "" if level else self._join_alternates(node, is_shared=True)
            return [{policy_keys.ALTERNATE: alternate} if alternate else _NO_EFFECT] * 2
        policies = (each[node][level] for each in model.policies)
        stored: list[Definition] = [json.loads(each.definition) if each else {} for each in policies]
        old, new = stored
        options = _RETENTION_OPTIONS if model.values[node].type == "stream" else _LIMIT_OPTIONS
        higher = higher_limits(model.old[node], model.new[node])
        raised = {
            key: f"{math.ceil(higher[name] / 1000)}s" if key == policy_keys.MAX_AGE else higher[name]
            for key, name in options.items()
            if (key in old or key in new) and higher[name] != BUILT_IN[name]
        }
        before, after = model.old[node], model.new[node]
        definitions = []
        for own, other, behaviour, opposite in ((old, new, before, after), (new, old, after, before)):
            # These keys come from the other configuration if only that one forwards dead letters, or rejects when full.
            borrowed = ("dead-letter",) * (behaviour.target is None) + ("overflow",) * (opposite.overflow == "reject")
            kept = {key: value for key, value in own.items() if key not in options and not key.startswith(borrowed)}
            kept |= {key: value for key, value in other.items() if key.startswith(borrowed)}
            definitions.append(kept | raised or _NO_EFFECT)
        return definitions

    def _join_alternates(self, node: Key, *, is_shared: bool = False) -> str:
        """Return an exchange that leads to the old and to the new alternate of a node, or "" if it has neither."""
        old, new = self._model.old[node].target, self._model.new[node].target
        if old is None or new is None or old == new:
            return target.exchange if (target := old or new) else ""
        # Permissions go by name, so it is named after an exchange whose readers get all of its messages anyway.
        prefix, ends = new.exchange if is_shared else node[1], (old.exchange, new.exchange)
        if (key := (prefix, *ends)) not in self._fanouts:
            prefix = prefix.removeprefix("amq.").encode()[:_PREFIX_BYTES_MAX].decode(errors="ignore")
            name = self._fanouts[key] = f"{prefix}.{next(self._names)}"
            self._model.add_fanout(name, (old, new))
            request = exchanges_pb2.CreateExchangeRequest(name=name, kind=kind_to_proto("fanout"), internal=True)
            self.setup.append(Change(f"create the temporary exchange {name}", "Exchanges.CreateExchange", request))
            self.setup += (DefinedBinding(name, "", "", end, "").bind() for end in ends)
            self.cleanup.append(plan_exchange_deletion(name))
        return self._fanouts[key]


def _widen_definition(definition: QueueDefinition, own: Behaviour, other: Behaviour) -> QueueDefinition:
    """Return `definition` with the higher limits as explicit options, and with the target of `own` if it has one."""
    options, forwarding = higher_limits(own, other), own if own.target else other
    if forwarding.target:
        options |= {
            "dead_letter_exchange": forwarding.target.exchange,
            "dead_letter_routing_key": forwarding.target.routing_key,
            "empty_dead_letter_routing_key": forwarding.target.has_empty_key,
            "drop_unroutable_dead_letters": all(each.drops_unroutable for each in (own, other) if each.target),
        }
    if any(options[name] != BUILT_IN[name] for name in ("max_messages", "max_bytes")) and definition.type != "stream":
        options["overflow"] = own.overflow
        options["limits_exclude_unacked"] = not (own.counts_unacked and other.counts_unacked)
    return definition.with_options(options)


def _list_literal_patterns(names: Iterable[str]) -> Iterator[str]:
    """Yield patterns that together match exactly these names."""
    listed = ""
    for name in (re.sub(r"[\\.^$*+?()[\]{}|]", r"\\\g<0>", each) for each in names):
        if listed and len(f"^({listed}|{name})$".encode()) > limits.POLICY_BYTES_MAX:
            yield f"^({listed})$"
            listed = ""
        listed = f"{listed}|{name}" if listed else name
    yield f"^({listed})$"
