"""Decides which queues of its route take a dead letter or a due message now, and what it waits for (D-8, D-12)."""

from collections.abc import Iterable
from typing import Final, NamedTuple

from sybline.state_machine import versions
from sybline.state_machine.metadata.unique_rules import UniqueRule
from sybline.state_machine.queues import removal, uniqueness
from sybline.state_machine.queues.dead_lettering import dead_letter_routes
from sybline.state_machine.queues.dead_lettering.deaths import DUE, EXPIRED, DeadLetterInfo
from sybline.state_machine.queues.dead_lettering.wait_lists import ROUTES, ROUTING_KEYS, TICK, Causes
from sybline.state_machine.queues.enqueue import overflow
from sybline.state_machine.queues.queue import Queue, add_count
from sybline.state_machine.queues.structures.lanes import SplitRoute
from sybline.state_machine.state import State

_AWAITED_TARGETS_MAX: Final = 8  # If any of several full queues would do, a dead letter waits for this many.
_AWAITED_FULL_MAX: Final = 100  # The same, if all of them must get it, and none can.


class MovePlan(NamedTuple):
    """The planned outcome of moving a dead letter now."""

    waits_for: Causes = ()  # It is empty if the message can leave its place.
    takers: tuple[Queue, ...] = ()
    skippers: tuple[Queue, ...] = ()
    has_route: bool = True
    rule: UniqueRule | None = None  # See `uniqueness.carried_rule`.
    duplicate_in: tuple[Queue, ...] = ()
    full: Causes = ()  # The queues that must get it, and have no room for it.
    rest: SplitRoute | None = None  # The lane in which it stays for those.

    @property
    def drop_reason(self) -> str:
        """Why the message is removed if no queue takes it."""
        if self.duplicate_in:
            return uniqueness.DUPLICATE
        return removal.CYCLE if self.has_route else removal.UNROUTABLE

    def count_misses(self) -> None:
        """Count the message in the queues of its route that do not store it."""
        for target in self.skippers:
            add_count(target.counters.refused, overflow.SKIPPED, 1)
        for target in self.duplicate_in:
            add_count(target.counters.refused, uniqueness.DUPLICATE, 1)


def plan_move(state: State, queue: Queue, key: int, size_bytes: int, info: DeadLetterInfo) -> MovePlan:
    """Plan the move of a message through an exchange."""
    routed, owed = dead_letter_routes.target_queues(state, queue, key), queue.parked.owed_to(key)
    if routed is None:
        return MovePlan((ROUTING_KEYS,))
    if not routed:
        may_drop = owed or (queue.options.drop_unroutable_dead_letters and queue.options.routes_dead_letters)
        return MovePlan(() if may_drop else (ROUTES,), has_route=False)
    rule = uniqueness.carried_rule(state, queue, key) if info.reason in (EXPIRED, DUE) else None
    plan = _sort_targets(state, queue, key, size_bytes, (t for t in routed if not info.closes_cycle(t.name)), rule)
    if plan.full:
        plan = _plan_split(state, queue, key, plan)
    elif plan.skippers and not plan.takers:
        plan = MovePlan((ROUTES, *_numbers(plan.skippers[:_AWAITED_TARGETS_MAX])))
    if plan.waits_for:
        return plan
    causes = _events_awaited_to_keep_order(state, queue, key, plan.takers)
    if not causes and state.streams and dead_letter_routes.awaits_header_size(queue, key, plan.takers):
        causes = (ROUTING_KEYS,)
    return MovePlan(causes) if causes else plan


def splits_routes(state: State) -> bool:
    """Return whether a message can go to some queues of its route, and wait for the others."""
    return state.version >= versions.SPLIT_ROUTES


def _numbers(queues: Iterable[Queue]) -> Causes:
    return tuple([each.number for each in queues])


def _sort_targets(
    state: State, queue: Queue, key: int, size_bytes: int, targets: Iterable[Queue], rule: UniqueRule | None
) -> MovePlan:
    takers, skippers, duplicate_in, full = [], [], [], []
    may_split = splits_routes(state)
    for each in targets:
        if uniqueness.drops_carried(state, each, rule):
            duplicate_in.append(each)
        elif each is queue or _accepts(state, each, size_bytes):
            if may_split and queue.parked.is_behind_others(key, each.number):
                full.append(each.number)
            else:
                takers.append(each)
        elif each.options.skips_dead_letters_when_full and not queue.parked.owed_to(key):
            skippers.append(each)
        elif may_split:
            full.append(each.number)
        else:
            return MovePlan((ROUTES, each.number))
    return MovePlan((), tuple(takers), tuple(skippers), rule=rule, duplicate_in=tuple(duplicate_in), full=tuple(full))


def _plan_split(state: State, queue: Queue, key: int, plan: MovePlan) -> MovePlan:
    """Give a message to the queues that have room, and keep it for the full ones."""
    takers = tuple([each for each in plan.takers if each is not queue])  # Its own queue has room only once it leaves.
    owed = (*plan.full, queue.number) if queue in plan.takers else plan.full
    lane, lanes = queue.parked.route_of(key), queue.parked.lanes
    if isinstance(lane, SplitRoute):
        return MovePlan(plan.full) if owed == lane.owed else plan._replace(takers=takers, rest=lane._replace(owed=owed))
    if not (takers or plan.duplicate_in):
        return MovePlan((ROUTES, *(*plan.full, *_numbers(plan.skippers))[:_AWAITED_FULL_MAX]))
    route = lane or dead_letter_routes.route_fifo_key(state, queue, key)
    assert route is not None, "it has been routed"
    rest = SplitRoute(*route, owed)
    if lane is None and lanes is not None and not lanes.has_room(rest):
        return MovePlan((ROUTES, plan.full[0]))
    return plan._replace(takers=takers, rest=rest)


def _events_awaited_to_keep_order(state: State, queue: Queue, key: int, takers: Iterable[Queue]) -> Causes:
    """Return the events that a dead letter must wait for so that it does not overtake earlier ones (D-11)."""
    lanes = queue.parked.lanes
    if lanes is None or queue.parked.route_of(key) is not None:
        return ()
    route = dead_letter_routes.route_fifo_key(state, queue, key)
    if route is None or not lanes.has_room(route):
        return ()
    if lanes.first(route) is not None:
        return (ROUTES,)
    if awaited := next((each.number for each in takers if lanes.awaits(each.number)), None):
        return ROUTES, awaited
    # Only a retry shows whether a lane with other headers, or with a key that is now replaced, leads the same way.
    may_share = route.headers is not None or route.routing_key is None
    return (ROUTES, TICK) if may_share and (lanes.is_retrying_all or ROUTES in state.waits.woken) else ()


def _accepts(state: State, target: Queue, size_bytes: int) -> bool:
    if state.version < versions.SKIPPING_TARGETS_PARK:  # A full queue that skips accepts the dead letter, and loses it.
        return overflow.can_accept(state, target, overflow.Load(1, size_bytes, size_bytes))
    return overflow.accepts_dead_letter(state, target, size_bytes)
