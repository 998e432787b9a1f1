"""Splits changes into groups that share no route, so that one group can be applied without the others."""

from collections import defaultdict
from collections.abc import Sequence
from typing import Any, Final

from sybline.definitions.model import Change, Definitions
from sybline.definitions.steps.routes import Routes, find_reachable
from sybline.definitions.steps.vhost_model import EXCHANGES, QUEUES, Key, VhostModel

_ACTIONS: Final = "actions"  # A node for each action, which is linked to the nodes that it changes.


async def split_independent(current: Definitions, changes: Sequence[Change]) -> list[list[Change]]:
    """Return the groups, in the order in which to apply them. Changes with the same `action` stay together.

    Raises:
        InvalidDefinitions: a change is invalid.
    """
    model = VhostModel()
    await model.load(current, changes, ())
    routes = Routes(model)
    await routes.load(current, changes)
    risky = {each.action for each in changes if not routes.is_harmless(each)}
    edges = [(source, each) for source, successors in routes.successors.items() for each in successors]
    for change in (each for each in changes if each.action in risky):
        edges += [((_ACTIONS, change.action), node) for node in await _find_changed_nodes(model, change)]
    neighbours = defaultdict[Key, set[Key]](set)
    for one, other in edges:
        neighbours[one].add(other)
        neighbours[other].add(one)
    first_actions: dict[Key, str] = {}
    groups = defaultdict[str, list[Change]](list)
    for change in sorted(changes, key=lambda each: each.action in risky):  # The others may rely on the harmless ones.
        if (node := (_ACTIONS, change.action)) not in first_actions:
            first_actions |= dict.fromkeys(find_reachable(neighbours, [node]), change.action)
        groups[first_actions[node]].append(change)
    return [*groups.values()]


async def _find_changed_nodes(model: VhostModel, change: Change) -> list[Key]:
    if step := model.to_step(change):
        return await model.find_affected(step)
    request: Any = change.request
    return [(QUEUES, request.name) if change.method.startswith("Queues.") else (EXCHANGES, request.exchange)]
