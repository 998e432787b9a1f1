"""Finds the temporary objects that an interrupted change has left."""

import re
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial

from sybline.definitions.exchanges import plan_exchange_deletion, read_bindings
from sybline.definitions.model import POLICY_SECTIONS, TEMPORARY, Change, Definitions
from sybline.definitions.vhosts import plan_policy_deletion
from sybline.state_machine.declared import policy_keys
from sybline.v1.exchanges_pb2 import UpdateExchangeRequest


def plan_cleanup(current: Definitions, changes: Sequence[Change], *, mark: str = TEMPORARY) -> list[Change]:
    """Return the removals of the temporary objects with this mark, except for those that `changes` have."""
    planned = {each.action for each in changes}
    removals = _plan_removals(current, changes, mark)
    return [replace(each, is_cleanup=True) for each in removals if each.action not in planned]


def plan_unused_exchange_deletions(current: Definitions, mark: str) -> list[Change]:
    """Return the deletions of the temporary exchanges that no message can reach, which are safe at any time."""
    used = {each.get("alternate") for each in current.exchanges.values()}
    used.update(each["definition"].get(policy_keys.ALTERNATE) for each in current.policies.values())
    used.update(each.get("exchange") for exchange in current.exchanges.values() for each in exchange["bindings"])
    return [plan_exchange_deletion(name) for name in current.exchanges if name not in used and _is_marked(mark, name)]


def _is_marked(mark: str, name: str) -> bool:
    return re.fullmatch(rf"(.*\.)?{mark}-\d+", name) is not None


def _plan_removals(current: Definitions, changes: Sequence[Change], mark: str) -> Iterator[Change]:
    is_marked = partial(_is_marked, mark)
    for section in POLICY_SECTIONS:
        yield from (plan_policy_deletion(section, name) for name in filter(is_marked, getattr(current, section)))
    alternates = {name: each.get("alternate") for name, each in current.exchanges.items()}
    for request in (each.request for each in changes if isinstance(each.request, UpdateExchangeRequest)):
        alternates[request.name] = request.alternate
    for name, exchange in current.exchanges.items():
        onward = {"bindings": [each for each in exchange["bindings"] if "exchange" in each]}
        yield from (each.unbind() for each in read_bindings(name, onward) if each.is_temporary(mark))
    if not any(map(is_marked, filter(None, alternates.values()))):  # Otherwise, these changes do not finish that one.
        yield from map(plan_exchange_deletion, filter(is_marked, current.exchanges))
