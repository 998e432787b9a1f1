"""Orders changes of options, alternates and policies, which are made while the old and the new routes both exist.

A node is *ahead* once it loses messages that it used to keep, and *behind* while it loses messages that it will keep.
A message is at risk if it meets a node that is ahead on its old path, and one that is behind on its new path.
"""

from collections import Counter
from collections.abc import Container, Sequence
from enum import Enum, auto

from sybline.definitions.model import POLICY_SECTIONS, Change
from sybline.definitions.steps.behaviour import Behaviour
from sybline.definitions.steps.vhost_model import EXCHANGES, Key, Step, VhostModel


class _Risk(Enum):
    """What a node that is ahead or behind means for the messages of other nodes."""

    LOSES = auto()
    # It changes its dead-letter target, or which end it drops when full. No setting covers both, so such queues switch
    # one after the other, while all other nodes are at their widest.
    SWITCHES = auto()


class _Preference(Enum):
    """Which steps to take first."""

    NARROWS_NOTHING = auto()
    WIDENS_SOMETHING = auto()
    ANY = auto()


class Search:
    """One greedy attempt to get from the old to the new configuration through safe states."""

    def __init__(self, model: VhostModel, rerouted: Container[Key] | None) -> None:
        """With `rerouted`, every other queue is judged only by what happens to its own copy of a message."""
        self._model, self._rerouted, self._pacer = model, rerouted, model.pacer
        self._now = dict(model.old)
        self._ahead, self._behind = Counter[_Risk | None](), Counter[_Risk | None]()
        self._has_conflict = False
        self.obstacles: set[Key] = set()  # After a failure, the nodes that the remaining steps would put at risk.
        self.calls: list[Change] = []

    async def run(self, stages: Sequence[Sequence[Step]]) -> Sequence[Step]:
        """Order the steps within each stage into `calls`. If that fails, return the steps that cannot be taken."""
        model = self._model
        async for node, old in self._pacer.each(model.old.items()):
            self._behind[self._risk_of(node)] += not old.covers(model.new[node])
        for pending in stages:
            while pending and len(left := await self._take_best_steps(pending)) < len(pending):
                pending = left
            if pending:
                async for node, now in self._pacer.each(self._now.items() if self._has_conflict else ()):
                    if self._risk_of(node) is _Risk.LOSES and any(self._position(node, now)):
                        self.obstacles.add(node)
                return pending
        return ()

    async def _take_best_steps(self, pending: Sequence[Step]) -> Sequence[Step]:
        self.obstacles, self._has_conflict = set(), False
        for preference in _Preference:
            left = [step for step in pending if not await self._try_step(step, preference)]
            if len(left) < len(pending):
                break
        return left

    async def _try_step(self, step: Step, preference: _Preference) -> bool:
        model = self._model
        affected, before = await model.find_affected(step), model.values.get(step.key)
        model.values[step.key] = step.value
        changed: dict[Key, Behaviour] = {}
        ahead, behind = self._ahead.copy(), self._behind.copy()
        narrowed, unsafe, widens = [], [], False
        async for node in self._pacer.each(affected):
            if (behaviour := model.behaviour(node)) == self._now[node]:
                continue
            changed[node] = behaviour
            was_ahead, was_behind = self._position(node, self._now[node])
            is_ahead, is_behind = self._position(node, behaviour)
            ahead[self._risk_of(node)] += is_ahead - was_ahead
            behind[self._risk_of(node)] += is_behind - was_behind
            widens |= is_behind < was_behind
            if is_ahead > was_ahead or is_behind > was_behind:
                narrowed.append(node)
            if not behaviour.is_safe_between(model.old[node], model.new[node]):
                unsafe.append(node)
        is_gradual = step.key[0] in POLICY_SECTIONS and len(changed) > 1 and model.applies_policies_gradually
        if _conflict(ahead | self._ahead, behind | self._behind) if is_gradual else _conflict(ahead, behind):
            self._has_conflict = True
            self.obstacles.update(node for node in narrowed if self._risk_of(node) is _Risk.LOSES)
        elif not unsafe and (
            not narrowed or preference is _Preference.ANY or (widens and preference is _Preference.WIDENS_SOMETHING)
        ):
            self._ahead, self._behind = ahead, behind
            self._now |= changed
            self.calls.append(step.change)
            return True
        self.obstacles.update(unsafe)
        model.values[step.key] = before
        return False

    def _position(self, node: Key, behaviour: Behaviour) -> tuple[bool, bool]:
        """Return whether a node with this behaviour is ahead, and whether it is behind."""
        return not behaviour.covers(self._model.old[node]), not behaviour.covers(self._model.new[node])

    def _risk_of(self, node: Key) -> _Risk | None:
        old, new = self._model.old[node], self._model.new[node]
        if node[0] == EXCHANGES:
            return _Risk.LOSES
        has_other_target = old.target and new.target and old.target != new.target
        if has_other_target or {old.overflow, new.overflow} == {"skip", "drop_oldest"}:
            return _Risk.SWITCHES
        if self._rerouted is None or node in self._rerouted:
            return _Risk.LOSES
        return _Risk.SWITCHES if old.target or new.target else None


def _conflict(ahead: Counter[_Risk | None], behind: Counter[_Risk | None]) -> bool:
    return any(ahead[one] and behind[other] for one in _Risk for other in _Risk if _Risk.LOSES in (one, other))
