"""Plans the calls that make a cluster's virtual hosts and policies match a definitions file. No I/O."""

import json
from collections.abc import Iterator
from typing import Final

from sybline import limits
from sybline.definitions.model import (
    CONSUMERS,
    DECLARER,
    POLICY_SECTIONS,
    Change,
    Definition,
    Definitions,
    InvalidDefinitions,
    describe_object,
    format_differences,
    format_names,
    policy_definition_json,
)
from sybline.state_machine.commands import Policy
from sybline.state_machine.patterns.version4 import is_valid_only_in_version_4
from sybline.state_machine.vhosts.policies import CompiledPolicy, compile_policy
from sybline.v1 import vhosts_pb2 as pb

_FIRST_SYNTAX: Final = 4  # A stored policy keeps the pattern syntax of the state version in which it was set.


def check_vhosts(current: Definitions, wanted: Definitions) -> None:
    """Check the entries of `vhosts` against a cluster.

    Raises:
        InvalidDefinitions: the file describes the default one twice.
    """
    default = wanted.vhosts.get(current.default_vhost)
    if default is not None and default.sections:
        raise InvalidDefinitions(
            f"vhost {current.default_vhost} is the default one: move its {', '.join(sorted(default.sections))} to the "
            "top level of the file"
        )


def plan_vhost_options(cluster: Definitions, file: Definitions, name: str) -> tuple[list[Change], list[Change]]:
    """Return two lists of changes to a virtual host's options: to apply before its queue changes, and after them.

    An export may have more queues than its `max_queues`, because lowering a limit deletes nothing. In that case the
    limit is set last.
    """
    if name not in file.vhosts or ("vhosts", name) in cluster.managers:
        return [], []
    has, options = cluster.vhosts.get(name), file.vhosts[name].options
    old = None if has is None else has.options
    current, wanted = (cluster, file) if name == cluster.default_vhost else (has, file.vhosts[name])
    queues = {**(current.queues if current else {}), **wanted.queues}
    count = len(
        queues.keys() | {each + limits.DEAD_LETTER_SUFFIX for each in queues if queues[each].get("dead_letters")}
    )
    most = options.get("limits", {}).get("max_queues", count)
    if most >= count or most == (old or {}).get("limits", {}).get("max_queues"):
        return [*_plan_put_vhost(name, old, options)], []
    unlimited = options | {"limits": {key: value for key, value in options["limits"].items() if key != "max_queues"}}
    return [*_plan_put_vhost(name, old, unlimited)], [*_plan_put_vhost(name, unlimited, options)]


def _plan_put_vhost(name: str, old: Definition | None, new: Definition) -> Iterator[Change]:
    request = pb.PutVhostRequest(name=name, **new)
    if old is None:
        yield Change(f"create vhost {name}", "Vhosts.PutVhost", request)
    elif differences := format_differences(flatten_vhost_options(old), flatten_vhost_options(new)):
        yield Change(f"options of vhost {name}", "Vhosts.PutVhost", request, differences)


def flatten_vhost_options(options: Definition) -> dict[str, str]:
    """Flatten a virtual host's options and limits into one mapping of strings."""
    flat = {key: value for key, value in options.items() if key != "limits"} | options.get("limits", {})
    return {key: format_names(value) if key == "tags" else str(value) for key, value in flat.items()}


def plan_vhost_deletions(current: Definitions, wanted: Definitions) -> Iterator[Change]:
    """Yield the deletions of virtual hosts that the file omits, unless a controller manages them or their objects."""
    if "vhosts" not in wanted.sections:
        return
    for name in sorted(current.vhosts.keys() - wanted.vhosts.keys() - {current.default_vhost}):
        vhost = current.vhosts[name]
        if ("vhosts", name) in current.managers or {*vhost.managers.values()} - {CONSUMERS, DECLARER}:
            continue
        held = f"with queues: {len(vhost.queues):,}; messages: {sum(vhost.stored.values()):,}"
        details = held if "queues" in vhost.sections else "with all its queues and messages"
        yield Change(f"delete vhost {name}", "Vhosts.DeleteVhost", pb.DeleteVhostRequest(name=name), details)


def plan_policies(current: Definitions, wanted: Definitions, *, delete: bool) -> Iterator[Change]:
    """Yield the changes of the policies and operator policies of one virtual host."""
    for section in POLICY_SECTIONS:
        has, listed = getattr(current, section), getattr(wanted, section)
        for name, policy in listed.items():
            request, named = (
                pb.PutPolicyRequest(policy=build_policy(section, name, policy)),
                describe_object(section, name),
            )
            if name not in has:
                yield Change(f"create {named}", "Vhosts.PutPolicy", request)
            elif differences := format_differences(flatten_policy(has[name]), flatten_policy(policy)):
                yield Change(f"replace {named}", "Vhosts.PutPolicy", request, differences)
        for name in sorted(has.keys() - listed.keys()) if delete and section in wanted.sections else ():
            yield plan_policy_deletion(section, name)


def plan_policy_deletion(section: str, name: str) -> Change:
    """Return the change that deletes a policy or an operator policy."""
    request = pb.DeletePolicyRequest(name=name, operator=section == "operator_policies")
    return Change(f"delete {describe_object(section, name)}", "Vhosts.DeletePolicy", request)


def build_policy(section: str, name: str, entry: Definition) -> pb.Policy:
    """Convert the entry of a policy to its protobuf message."""
    fields: Definition = entry | {"definition": policy_definition_json(entry)}
    return pb.Policy(name=name, operator=section == "operator_policies", **fields)


def compile_stored_policy(policy: pb.Policy) -> CompiledPolicy:
    """Compile a policy, which may date from state version 4.

    Raises:
        ValueError: it is invalid.
    """
    stored = Policy(
        name=policy.name,
        pattern=policy.pattern,
        apply_to=policy.apply_to or "all",
        priority=policy.priority,
        definition=policy.definition,
        is_operator=policy.operator,
    )
    return (
        compile_policy(stored, _FIRST_SYNTAX) if is_valid_only_in_version_4(policy.pattern) else compile_policy(stored)
    )


def flatten_policy(policy: Definition) -> dict[str, str]:
    """Return the fields of a policy and the keys of its definition as texts."""
    fields = {"apply_to": "all", "priority": 0} | {key: value for key, value in policy.items() if key != "definition"}
    return {key: json.dumps(value, ensure_ascii=False) for key, value in (policy["definition"] | fields).items()}
