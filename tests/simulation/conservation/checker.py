"""The conservation checker: each confirmed message is waiting, acked, dead-lettered, or dropped as the manual allows.

It does not predict the broker. It compares the queues before and after each step, and looks for an explanation of each
difference among the exits that `rules.py` allows. The broker's counters must agree with that explanation.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from itertools import islice

from tests.simulation.conservation.limits import Limits
from tests.simulation.conservation.routing import Topology
from tests.simulation.conservation.rules import NEW, Copy, Exit, Rules, World, dead_letter_targets, expiry_ms, usage
from tests.simulation.conservation.steps import (
    LOST,
    MERGED,
    MISCOUNTED,
    REDRIVEN,
    REMOVED,
    SPLIT,
    STUCK,
    UNEXPECTED,
    Finding,
    Listed,
    Listing,
    Step,
)

_EXPLANATIONS_MAX = 200  # Of one message in one step.
_DELETED = "(deleted)"  # It names no queue, and keeps `Copy.owed` from looking like that of a copy that was not split.

Found = tuple[str, Listed]  # With its queue.
Explanation = tuple[Copy | Exit, ...]  # The copies that are left, and the exits of the others.


class Checker:
    """The ledger of one cluster, from its first step on."""

    def __init__(self, totals: "Counter[str]") -> None:
        """`totals` gets the number of confirmed messages and of each kind of exit."""
        self._totals = totals
        self._world = World(Topology(), {})
        self._held: dict[str, dict[int, Copy]] = {}
        self._limits: dict[str, Limits] = {}
        self._stored_ms: dict[tuple[str, str], int] = {}  # When each queue last got a message with each unique key.
        self._now_ms = 0
        self._used_ms: dict[str, int] = {}
        self._had_consumer: set[str] = set()

    @property
    def waiting(self) -> int:
        """Return the number of messages in all queues."""
        return sum(map(len, self._held.values()))

    def check(self, step: Step) -> None:
        """Take the next step.

        Raises:
            Finding: the manual does not explain it.
        """
        self._follow_clock(step.now_ms)
        before, topology = self._world, self._world.topology
        if topology.queues != step.queues.keys():
            topology = topology.with_queues(step.queues)
        for change in step.changes:
            topology = change(topology)
        after = World(topology, step.queues)
        rules = Rules(step, before, after, self._held, self._stored_ms)
        try:
            rules.ended = {queue: self._why_deleted(step, queue) for queue in before.queues if queue not in step.queues}
            self._check_messages(step, rules)
            self._forget_targets(frozenset(rules.ended))
            self._world = after
            self._note_use(step)
            self._limits = {queue: self._limits.get(queue) or Limits() for queue in step.queues}
            for queue, limits in self._limits.items():
                limits.check_groups(step, queue, self._held[queue])
            if step.is_idle:
                self._check_parked(Rules(step, after, after, self._held, self._stored_ms), has_lanes=step.has_lanes)
        except Finding as finding:
            raise Finding(finding.kind, f"{finding.text}; in {step.name} at {step.now_ms}") from None

    def _follow_clock(self, now_ms: int) -> None:
        if now_ms < self._now_ms:
            for copies in self._held.values():
                lapsed = [each for each in copies.values() if each.expires_ms <= self._now_ms]
                copies.update((each.id, each._replace(has_lapsed=True)) for each in lapsed)
        self._now_ms = now_ms

    # --- queues (queues.md) ---
    def _why_deleted(self, step: Step, queue: str) -> str:
        listing = self._world.queues[queue]
        options = listing.options
        if queue in step.deleted:
            return "asked"
        has_run_empty = all(each.expires_ms <= step.now_ms for each in self._held.get(queue, {}).values())
        if options.source and options.source not in step.queues and has_run_empty:
            return "idle"
        if options.exclusive or (options.auto_delete and queue in self._had_consumer | step.subscribed):
            return "consumers"
        if step.uptime_ms - self._used_ms[queue] >= options.expires_ms:
            return "idle"
        raise Finding(LOST, f"the queue {queue} is gone with {len(listing.messages)} messages: {options}")

    def _forget_targets(self, deleted: frozenset[str]) -> None:
        """A dead letter is owed to a queue, and not to a later one with the same name (dead-letters.md)."""

        def forget(owed: frozenset[str]) -> frozenset[str]:
            return frozenset(_DELETED if each in deleted else each for each in owed)

        for copies in self._held.values() if deleted else ():
            for each in list(copies.values()):
                copies[each.id] = each._replace(
                    owed=forget(each.owed), also_owed=frozenset(map(forget, each.also_owed))
                )

    def _note_use(self, step: Step) -> None:
        self._had_consumer = (self._had_consumer | step.subscribed) & step.queues.keys()
        self._used_ms = {
            queue: step.uptime_ms if queue in step.used or listing.consumers else self._used_ms.get(queue, 0)
            for queue, listing in step.queues.items()
        }

    # --- messages ---
    def _check_messages(self, step: Step, rules: Rules) -> None:
        old = self._world.queues
        changed = [queue for queue in old | dict(step.queues) if old.get(queue) is not step.queues.get(queue)]
        # A parked message can reach a further target while its own queue looks the same.
        parking = [queue for queue, held in self._held.items() if any(each.causes for each in held.values())]
        changed += [queue for queue in parking if changed and queue not in changed]
        copies = self._confirmed(step, rules)
        suspects = set(copies).union(*(self._differences(queue, step.queues.get(queue)) for queue in changed))
        suspects.update(self._parked_for_counting_queues(step, changed))
        found: dict[int, list[Found]] = defaultdict(list)
        for queue in changed:
            for copy in self._held.get(queue, {}).values():
                if copy.message.id in suspects:
                    copies[copy.message.id].insert(0, copy)
            for each in step.queues[queue].messages if queue in step.queues else ():
                if each.message in suspects:
                    found[each.message].append((queue, each))
        explained = [_explanations(rules, each, copies[each], found[each]) for each in sorted(suspects)]
        told = self._check_counters(step, changed, explained)
        self._record(step, changed, [each for explanations in explained for each in _choose(explanations, told)])

    def _parked_for_counting_queues(self, step: Step, changed: Sequence[str]) -> Iterator[int]:
        """Yield the parked messages that may have reached a target and left it again, which no listing shows."""
        old, new = self._world.queues, step.queues
        counting = {each for each in changed if each in old and each in new and old[each].counted != new[each].counted}
        for queue in changed if counting else ():
            for copy in (each for one in self._held.get(queue, {}).values() if one.causes for each in one.variants()):
                targets, _ = dead_letter_targets(copy, old[queue].options, self._world.topology)
                if len(targets) > 1 and not counting.isdisjoint(targets):
                    yield copy.message.id

    def _confirmed(self, step: Step, rules: Rules) -> dict[int, list[Copy]]:
        """Return the copies that the publishes of a step must make."""
        copies: dict[int, list[Copy]] = defaultdict(list)
        for message in step.published:
            for queue in sorted(message.duplicate_in):
                new = [each for made in copies.values() for each in made if each.queue == queue]
                if not rules.may_be_duplicate(message, queue, new):
                    raise Finding(LOST, f"{message} was dropped although its key was free: {rules.options(queue)}")
                self._totals["duplicates"] += 1
            copies[message.id] = rules.publish(message)
            for copy in copies[message.id]:
                self._stored_ms[copy.queue, message.unique_key] = step.now_ms
            if message.is_unroutable and copies[message.id]:
                raise Finding(LOST, f"{message} has a binding to {copies[message.id][0].queue}")
            for queue in sorted(message.skipped_by):
                if rules.options(queue).overflow != "skip" or not rules.was_full(queue):
                    raise Finding(LOST, f"{queue} has skipped {message}: {rules.options(queue)}")
            self._totals["confirmed messages"] += not message.is_unroutable
        return copies

    def _differences(self, queue: str, listing: Listing | None) -> set[int]:
        """Return the messages that have entered a queue, have left it, or are newly parked or no longer parked."""
        held = self._held.get(queue, {}).values()
        was = {(each.id, each.message.id, each.deaths, each.state == "parked") for each in held}
        now = (
            {(each.id, each.message, each.deaths, each.state == "parked") for each in listing.messages}
            if listing
            else set()
        )
        return {each[1] for each in was ^ now}

    def _record(self, step: Step, changed: Sequence[str], outcomes: Sequence[Copy | Exit]) -> None:
        explained = {(each.queue, each.id): each for each in outcomes if isinstance(each, Copy)}
        self._totals.update(f"{each.counter} {each.reason}".strip() for each in outcomes if isinstance(each, Exit))
        arrivals = [
            one for each in outcomes if isinstance(each, Exit) and each.reason == "expired" for one in each.arrivals
        ]
        self._stored_ms |= {(each.queue, each.message.unique_key): step.now_ms for each in arrivals}
        for queue in changed:
            old = self._held.pop(queue, {})
            if queue in step.queues:
                self._held[queue] = {
                    each.id: _after(step, explained.get((queue, each.id)) or old[each.id], each)
                    for each in step.queues[queue].messages
                }

    def _check_counters(
        self, step: Step, changed: Sequence[str], explained: Sequence[list[Explanation]]
    ) -> "Counter[tuple[str, ...]]":
        """Compare the counters and the replies with the fewest and the most exits, and return the counted exits."""
        least, most = Counter[tuple[str, ...]](), Counter[tuple[str, ...]]()
        for explanations in explained:
            tallies = [_tally(each) for each in explanations]
            for key in set().union(*tallies):
                least[key] += min(each[key] for each in tallies)
                most[key] += max(each[key] for each in tallies)
        told = Counter[tuple[str, ...]]()
        for queue in step.queues.keys() & changed:
            earlier = self._world.queues[queue].counted if queue in self._world.queues else Counter()
            for (counter, reason), number in (step.queues[queue].counted - earlier).items():
                told[queue, counter, reason] += number
                told[queue,] += number
        claims = [(key, told[key]) for key in sorted(told.keys() | least.keys()) if key[0] in step.queues]
        if step.purge:
            claims.append(((step.purge.queue, REMOVED, "purged"), step.purge.purged))
        if step.redrive:
            claims.append(((step.redrive.queue, REDRIVEN, ""), step.redrive.moved))
        for key, number in claims:
            if not least[key] <= number <= most[key]:
                raise Finding(MISCOUNTED, f"{' '.join(key)}: {number} instead of {least[key]} to {most[key]}")
        return told

    def _check_parked(self, rules: Rules, *, has_lanes: bool) -> None:
        """A dead letter waits only for a route, for room, or behind one for the same queue (dead-letters.md)."""
        topology = self._world.topology
        for queue, copies in self._held.items():
            options = rules.options(queue)
            parked = [each for each in copies.values() if each.state == "parked" and options.has_target]
            targets = {
                each: {name for one in each.variants() for name in dead_letter_targets(one, options, topology)[0]}
                for each in parked
            }
            blocked = [each for each in parked if not all(self._could_leave(rules, one) for one in each.variants())]
            awaited = {name for each in blocked for name in targets[each]}
            for copy in parked if has_lanes or not blocked else ():
                if copy not in blocked and awaited.isdisjoint(targets[copy]):
                    raise Finding(STUCK, f"message {copy.id} is {copy}, and could leave: {options}")

    def _could_leave(self, rules: Rules, copy: Copy) -> bool:
        for reason in copy.causes:
            way = next(rules.dead_letter(copy, reason), None)
            if way is None:
                return False
            for arrival in way.arrivals:
                listing = self._world.queues[arrival.queue]
                messages, size = usage(listing)
                if messages >= listing.options.max_messages or size + copy.message.size > listing.options.max_bytes:
                    return False
        return True


def _tally(explanation: Explanation) -> "Counter[tuple[str, ...]]":
    exits = [each for each in explanation if isinstance(each, Exit) and each.counter not in (MERGED, SPLIT)]
    return Counter([each[:3] for each in exits] + [each[:1] for each in exits])


def _choose(explanations: list[Explanation], told: "Counter[tuple[str, ...]]") -> Iterator[Copy | Exit]:
    """Yield the explanation that fits the counters best. Its copies remember what those that fit as well still owe."""
    misfits = [len(_tally(each) - told) for each in explanations]
    least = min(misfits)
    fitting = [each for each, misfit in zip(explanations, misfits, strict=True) if misfit == least]
    owed = defaultdict(set)
    for copy in (each for one in fitting for each in one if isinstance(each, Copy)):
        owed[copy.queue, copy.id].add(copy.owed)
    for each in fitting[0]:
        if isinstance(each, Copy):
            yield each._replace(also_owed=frozenset(owed[each.queue, each.id] - {each.owed}))
        else:
            yield each


def _after(step: Step, copy: Copy, listed: Listed) -> Copy:
    """Return a copy as it is after the step."""
    if copy.state == "scheduled" and (copy.queue, copy.id) in step.run_now:
        message = copy.message._replace(ready_ms=step.now_ms)
        copy = copy._replace(message=message, expires_ms=expiry_ms(message, step.queues[copy.queue].options))
    if listed.state == "scheduled":  # The queue's TTL may have changed.
        copy = copy._replace(expires_ms=expiry_ms(copy.message, step.queues[copy.queue].options))
    elif copy.state == "scheduled":
        copy = copy._replace(late_ms=step.now_ms - copy.message.ready_ms)
    if copy.state == NEW and not step.queues[copy.queue].options.max_messages:
        copy = copy._replace(has_lapsed=True)  # It waits only briefly for a consumer (queues.md).
    leases = step.delivered.get((copy.queue, copy.id))
    if leases:
        consumer, lease_ms = leases[-1]
        has_key = copy.has_key and (copy.message.unique_until or step.queues[copy.queue].options.unique_until) == "ack"
        copy = copy._replace(deliveries=copy.deliveries + len(leases), has_key=has_key)
        copy = copy._replace(attempts=copy.attempts + len(leases), lease=(consumer, step.uptime_ms + lease_ms))
    elif copy.state == "leased" and copy.lease[0] in step.closed and step.uptime_ms < copy.lease[1]:
        copy = copy._replace(attempts=copy.attempts - ((copy.queue, copy.id) not in step.nacked))
    return copy if copy.state == listed.state else copy._replace(state=listed.state, hops=0)


def _explanations(rules: Rules, message: int, copies: list[Copy], found: list[Found]) -> list[Explanation]:
    """Return the ways in which the copies of a message can have become what the queues list."""
    explanations = list(islice(_explain(rules, copies, found), _EXPLANATIONS_MAX))
    if explanations:
        return explanations
    was = "; ".join(f"{each}, which may go by {_describe(rules, each)}" for each in copies) or "nowhere"
    now = "; ".join(f"{each.state} in {queue} (deaths {each.deaths})" for queue, each in found) or "nowhere"
    options = "; ".join(f"{each.queue}: {rules.options(each.queue)}" for each in copies)
    kind = LOST if len(found) <= len(copies) else UNEXPECTED
    raise Finding(kind, f"message {message} was {was}. It is {now}. {options}")


def _describe(rules: Rules, copy: Copy) -> str:
    ways = [f"{way.counter} {way.reason} {[each.queue for each in way.arrivals]}" for way in rules.exits(copy)]
    return " or ".join(ways) or "no way"


def _explain(rules: Rules, copies: Sequence[Copy], found: Sequence[Found]) -> Iterator[Explanation]:
    if not copies:
        if not found:
            yield ()
        return
    for copy in copies[0].variants():
        yield from _explain_first(rules, copy, copies[1:], found)


def _explain_first(rules: Rules, copy: Copy, others: Sequence[Copy], found: Sequence[Found]) -> Iterator[Explanation]:
    tried = set()
    for at, (queue, listed) in enumerate(found):
        if queue == copy.queue and listed[2:] not in tried and (stayed := _stay(rules, copy, listed)) is not None:
            tried.add(listed[2:])
            for rest in _explain(rules, others, [*found[:at], *found[at + 1 :]]):
                yield stayed, *rest
            for owing, way in rules.splits(stayed):
                for rest in _explain(rules, [*others, *way.arrivals], [*found[:at], *found[at + 1 :]]):
                    yield owing, way, *rest
    for way in rules.exits(copy):
        for rest in _explain(rules, [*others, *way.arrivals], found):
            yield way, *rest


def _stay(rules: Rules, copy: Copy, listed: Listed) -> Copy | None:
    """Return the copy as it is listed, or None if it cannot be that one."""
    if (copy.state != NEW and copy.id != listed.id) or copy.deaths not in (None, listed.deaths):
        return None
    causes: tuple[str, ...] = ()
    if listed.state == "parked":
        causes = copy.causes or tuple(rules.causes(copy))
        if not causes:
            return None
    return copy._replace(id=listed.id, deaths=listed.deaths, causes=causes)
