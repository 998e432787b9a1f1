"""The reasons for which the manual lets a message leave a queue, and where it must go then.

Each rule names its page in docs/. Nothing here comes from the state machine, its model or docs/internals/.
"""

import math
from collections.abc import Iterator, Mapping
from itertools import combinations
from typing import NamedTuple

from tests.simulation.conservation.options import TTL_MS_MIN, Options
from tests.simulation.conservation.routing import Topology
from tests.simulation.conservation.steps import (
    ACKED,
    DEAD_LETTERED,
    MERGED,
    REDRIVEN,
    REMOVED,
    SPLIT,
    Deaths,
    Listing,
    Published,
    Purge,
    Redrive,
    Step,
)

DEATHS_MAX = 32
NEW = "new"  # The state of a copy that has entered its queue in the present step.
_READY = ("ready", "blocked")
_BY_CONSUMER = ("discarded", "delivery_limit")


class Copy(NamedTuple):
    """A message in one queue."""

    queue: str
    id: int
    message: Published
    key: str  # The routing key that it keeps as a dead letter.
    expires_ms: float
    deaths: Deaths | None = ()  # None after a redrive, about whose history the manual is silent.
    state: str = NEW
    attempts: int = 0  # The deliveries that may have failed.
    deliveries: int = 0
    has_key: bool = True  # False once a delivery has freed its unique key (unique-jobs.md).
    lease: tuple[bytes, int] = (b"", 0)  # Its last consumer, and the earliest end of that lease.
    causes: tuple[str, ...] = ()  # The reasons that it may have been parked for.
    late_ms: int = 0  # How long after its delay it became ready. Its TTL may have started that much later.
    has_priority: bool = True  # False if it has moved on from a queue without priorities (queues.md).
    has_lapsed: bool = False  # It may expire whatever the clock says, which may have jumped back since.
    hops: int = 0  # Its moves in the present step.
    has_cc: bool = True  # False once a queue has replaced its routing keys (routing.md).
    owed: frozenset[str] = frozenset()  # The targets that it is parked for, once others have it (dead-letters.md).
    # A target may drop a dead letter at once, which only its counters show. These values of `owed` fit them as well.
    also_owed: frozenset[frozenset[str]] = frozenset()

    def variants(self) -> list["Copy"]:
        """Return this copy once for each set of targets that it may be parked for."""
        if not self.also_owed:
            return [self]
        return [
            self._replace(owed=each, also_owed=frozenset()) for each in (self.owed, *sorted(self.also_owed, key=sorted))
        ]

    def __str__(self) -> str:
        return f"{self.state} in {self.queue} (key {self.key!r}, expires {self.expires_ms}, deaths {self.deaths})"


class Exit(NamedTuple):
    """One way to leave a queue."""

    queue: str
    counter: str
    reason: str = ""
    arrivals: tuple[Copy, ...] = ()


class World(NamedTuple):
    """The topology and the queues between two steps."""

    topology: Topology
    queues: Mapping[str, Listing]


def dead_letter_targets(copy: Copy, options: Options, topology: Topology) -> tuple[frozenset[str], str]:
    """Return the queues that a dead letter is routed to, and its routing key (dead-letters.md)."""
    if options.dead_letter_exchange is None:
        return topology.queues & {options.dead_letter_queue}, copy.key
    key = options.dead_letter_routing_key or copy.key
    if copy.owed:
        return topology.queues & copy.owed, key
    cc = copy.message.cc if copy.has_cc and not options.dead_letter_routing_key else ()
    targets = topology.route(options.dead_letter_exchange, key, *cc)
    if not options.dead_letter_exchange and (options.is_from_amqp or not targets):  # The key may name a queue.
        targets |= topology.queues & {key}
    return targets, key


def expiry_ms(message: Published, options: Options) -> float:
    """Return when a published message expires. The shorter TTL applies, and starts after the delay (queues.md)."""
    return message.ready_ms + min(max(message.ttl_ms, TTL_MS_MIN), options.message_ttl_ms)


def usage(listing: Listing) -> tuple[int, int]:
    """Return the messages and the bytes that count toward the limits of a queue (queues.md)."""
    excluded = "leased" if listing.options.limits_exclude_unacked else ""
    sizes = [each.size for each in listing.messages if each.state != excluded]
    return len(sizes), sum(sizes)


def _selects(request: Purge | Redrive, copy: Copy) -> bool:
    return request.queue == copy.queue and copy.state != NEW and (not request.ids or copy.id in request.ids)


def _with_death(deaths: Deaths, queue: str, reason: str) -> Deaths:
    count = sum(each[2] for each in deaths if each[:2] == (queue, reason))
    return ((queue, reason, count + 1), *(each for each in deaths if each[:2] != (queue, reason)))[:DEATHS_MAX]


def _left_unasked(deaths: Deaths) -> Iterator[str]:
    """Yield the queues that a message has left since a consumer last failed on it. It does not return to them."""
    for queue, reason, _ in deaths:
        if reason in _BY_CONSUMER:
            return
        yield queue


class Rules:
    """What one step allows."""

    def __init__(
        self,
        step: Step,
        before: World,
        after: World,
        held: Mapping[str, Mapping[int, Copy]],
        stored_ms: Mapping[tuple[str, str], int],
    ) -> None:
        """`held` has the copies before the step by queue and id, in the order of each queue."""
        self._step, self._before, self._after, self._held = step, before, after, held
        self._stored_ms = stored_ms  # By queue and unique key.
        self._largest = max((each.size for each in step.published), default=0)
        self._survivors: dict[str, dict[int, int]] = {}
        self._crowded: dict[str, bool] = {}
        self.ended: dict[str, str] = {}  # The queues that the step deleted: "asked", "consumers" or "idle".

    def options(self, queue: str) -> Options:
        return (self._after.queues.get(queue) or self._before.queues[queue]).options

    # --- entering ---
    def publish(self, message: Published) -> list[Copy]:
        """Return the copies of a confirmed message (routing.md)."""
        routed = self._before.topology.route(message.exchange, message.key, *message.cc)
        queues = sorted(routed - message.skipped_by - message.duplicate_in)
        return [Copy(each, message.id, message, message.key, expiry_ms(message, self.options(each))) for each in queues]

    def _move(self, copy: Copy, queue: str, key: str, deaths: Deaths | None) -> Copy:
        expires_ms = self._step.now_ms + self.options(queue).message_ttl_ms
        has_priority = copy.has_priority and self.options(copy.queue).max_priority > 0
        return Copy(
            queue, copy.id, copy.message, key, expires_ms, deaths, has_priority=has_priority, hops=copy.hops + 1
        )

    # --- leaving ---
    def exits(self, copy: Copy) -> Iterator[Exit]:
        """Yield each way in which this copy may have left its queue."""
        step, queue = self._step, copy.queue
        if self._may_be_acked(copy):
            yield Exit(queue, ACKED)
        if (queue, copy.id) in step.cancelled_jobs and copy.state != NEW:
            yield Exit(queue, REMOVED, "cancelled")
        purge, redrive = step.purge, step.redrive
        if purge and _selects(purge, copy) and (copy.state != "leased" or purge.includes_leased):
            yield Exit(queue, REMOVED, "purged")
        if redrive and _selects(redrive, copy) and copy.state in _READY:
            target = redrive.target or self.options(queue).source or (copy.deaths[0][0] if copy.deaths else "")
            if target in self._after.queues:
                yield Exit(queue, REDRIVEN, arrivals=(self._move(copy, target, copy.message.key, None),))
        if queue in self.ended and not self._is_owed(copy):
            yield Exit(queue, REMOVED, "queue_deleted")
        yield from self._exits_by_key(copy)
        if self._may_merge(copy):
            yield Exit(queue, MERGED)
        for reason in copy.causes or self.causes(copy):
            yield from self.dead_letter(copy, reason)

    def _may_be_acked(self, copy: Copy) -> bool:
        """An ack also deletes the dead letter that its expired lease has made (delivery.md)."""
        if (copy.queue, copy.id) in self._step.acked and self._may_be_answered(copy):
            return True
        if not copy.deaths or copy.state in (NEW, "leased"):
            return False
        source, reason, _ = copy.deaths[0]
        return reason != "discarded" and (source, copy.id) in self._step.acked

    def _may_be_answered(self, copy: Copy) -> bool:
        """Return whether a consumer can have had this copy. One that has just arrived may share the id of another."""
        deliveries = len(self._step.delivered.get((copy.queue, copy.id), ()))
        return copy.state != NEW or max(copy.hops, 1) <= deliveries

    def _may_merge(self, copy: Copy) -> bool:
        """Return whether a copy has been redriven, or moved to its own DLQ, and meets itself (dead-letters.md)."""
        if copy.state != NEW or not copy.hops:
            return False
        if copy.deaths is not None and self.options(copy.deaths[0][0]).dead_letter_queue != copy.queue:
            return False
        listings = (world.queues.get(copy.queue) for world in (self._before, self._after))
        return any(each.message == copy.message.id for one in listings if one for each in one.messages)

    def _is_owed(self, copy: Copy) -> bool:
        """Return whether a copy is due at a dead-letter target, and must outlive its queue (queues.md)."""
        is_overdue = copy.expires_ms + copy.late_ms <= self._step.now_ms and copy.state not in ("leased", "scheduled")
        why, options = self.ended[copy.queue], self.options(copy.queue)
        is_due = (is_overdue and not options.keeps_only_failures) or copy.state == "parked"
        if why == "asked" or not (is_due and options.has_target):
            return False
        if why == "idle":
            return True
        # A queue that ends with its consumers takes along what is parked, and what waits behind that.
        if any(each.state == "parked" for each in self._held[copy.queue].values()):
            return False
        routes = [
            dead_letter_targets(each, options, self._after.topology)[0] for each in self._held[copy.queue].values()
        ]
        return all(targets and not any(map(self.was_full, targets)) for targets in routes) and copy.state != NEW

    def causes(self, copy: Copy) -> Iterator[str]:
        """Yield the reasons for which this copy may have become a dead letter (dead-letters.md)."""
        step, options, place = self._step, self.options(copy.queue), (copy.queue, copy.id)
        deliveries = len(step.delivered.get(place, ()))
        if self._may_be_answered(copy):
            if place in step.rejected:
                yield "discarded"
            consumer, lease_end_ms = copy.lease
            is_released = consumer in step.closed and step.uptime_ms < lease_end_ms and not deliveries
            may_time_out = (copy.state == "leased" or deliveries) and options.has_target and not is_released
            if copy.attempts + deliveries >= options.max_attempts and (place in step.nacked or may_time_out):
                yield "delivery_limit"
        if (copy.expires_ms <= step.now_ms or copy.has_lapsed) and not self._stays_leased(copy):
            yield "expired"
        # A redrive never makes its target drop. Parked dead letters may move into its source meanwhile.
        is_spared = step.redrive is not None and step.redrive.queue != copy.queue
        if options.overflow == "drop_oldest" and not is_spared and self._may_drop(copy):
            yield "overflow"

    def _stays_leased(self, copy: Copy) -> bool:
        """Return whether nothing in this step can have ended the lease of a copy, which then does not expire."""
        step = self._step
        is_running = copy.state == "leased" and step.uptime_ms < copy.lease[1]
        return is_running and bool(step.published or step.purge or step.redrive)

    def dead_letter(self, copy: Copy, reason: str) -> Iterator[Exit]:
        """Yield where a dead letter goes. The step may have changed options or routes before or after it went."""
        worlds = [world for world in (self._before, self._after) if copy.queue in world.queues]
        for way in dict.fromkeys(filter(None, (self._dead_letter_in(world, copy, reason) for world in worlds))):
            yield way
            yield from self._without_duplicates(copy, way)
            missable = [each for each in way.arrivals if self._may_miss(each.queue)]
            for size in range(1, min(len(missable), len(way.arrivals) - 1) + 1):
                for missed in combinations(missable, size):
                    yield way._replace(arrivals=tuple(each for each in way.arrivals if each not in missed))
        if reason in _BY_CONSUMER and any(world.queues[copy.queue].options.keeps_only_failures for world in worlds):
            yield Exit(copy.queue, REMOVED, reason)  # Its consumer may have used AMQP, or have fetched it.

    def splits(self, copy: Copy) -> Iterator[tuple[Copy, Exit]]:
        """Yield each way in which a parked copy may have reached some targets, and stayed for the full ones."""
        others = (each for each in self._held.get(copy.queue, {}).values() if each.id != copy.id)
        is_behind = any(each.owed or each.also_owed for each in others)
        for way in (each for reason in copy.causes for each in self.dead_letter(copy, reason)):
            full = [
                each.queue
                for each in way.arrivals
                if is_behind or each.queue == copy.queue or self.was_full(each.queue)
            ]
            for size in range(1, min(len(full), len(way.arrivals) - 1) + 1):
                for owed in map(frozenset, combinations(full, size)):
                    taken = tuple(each for each in way.arrivals if each.queue not in owed)
                    if all(each.queue != copy.queue for each in taken):  # Its own queue gets its copy last.
                        split = way._replace(counter=SPLIT, arrivals=taken)
                        yield copy._replace(owed=owed, causes=(way.reason,)), split

    def _may_miss(self, queue: str) -> bool:
        """Return whether a queue may miss a dead letter that another one takes."""
        options = self.options(queue)
        return (options.exclusive or options.auto_delete) and options.overflow == "skip" and self.was_full(queue)

    def _dead_letter_in(self, world: World, copy: Copy, reason: str) -> Exit | None:
        options = world.queues[copy.queue].options
        if not options.has_target or (options.keeps_only_failures and reason not in _BY_CONSUMER):
            return Exit(copy.queue, REMOVED, reason)
        targets, key = dead_letter_targets(copy, options, world.topology)
        if not targets:
            return (
                Exit(copy.queue, REMOVED, "unroutable") if options.drop_unroutable_dead_letters or copy.owed else None
            )
        deaths = _with_death(copy.deaths or (), copy.queue, reason)
        targets = targets.difference(_left_unasked(deaths))
        if not targets:
            return Exit(copy.queue, REMOVED, "cycle")
        has_cc = copy.has_cc and not options.dead_letter_routing_key
        arrivals = tuple(self._move(copy, each, key, deaths)._replace(has_cc=has_cc) for each in sorted(targets))
        return Exit(copy.queue, DEAD_LETTERED, reason, arrivals)

    # --- unique keys (reference/unique-jobs.md) ---
    def may_be_duplicate(self, message: Published, queue: str, new: list[Copy]) -> bool:
        """Return whether a queue may drop a message. `new` may have entered it earlier in this step."""
        options, key = self.options(queue), message.unique_key
        held = [each for each in self._held.get(queue, {}).values() if each.has_key and each.state != "parked"]
        holders = [each.message for each in held + new if each.message.unique_key == key]
        is_held = any(options.unique_until or each.unique_until or each.replaces for each in holders)
        is_new = any(each.message.unique_key == key for each in new)
        since_ms = self._step.now_ms - self._stored_ms.get((queue, key), -math.inf)
        is_recent = options.unique_for_ms and (is_new or since_ms < options.unique_for_ms)
        is_unique = message.unique_until or options.unique_until or options.unique_for_ms
        return bool(message.may_be_duplicate and is_unique and (is_held or is_recent))

    def _without_duplicates(self, copy: Copy, way: Exit) -> Iterator[Exit]:
        """A message that has only expired so far is a publish to its targets."""
        is_new = not copy.deliveries and all(each[1] == "expired" for each in copy.deaths or ())
        if not (is_new and way.reason == "expired" and copy.message.may_be_duplicate):
            return
        after = {(name, each.id, each.deaths) for name, one in self._after.queues.items() for each in one.messages}
        others = [each for held in self._held.values() for each in held.values() if each is not copy]
        moving = [each for each in others if (each.queue, each.id, each.deaths) not in after]
        dropping = [each for each in way.arrivals if self.may_be_duplicate(copy.message, each.queue, moving)]
        for size in range(1, len(dropping) + 1):
            for dropped in combinations(dropping, size):
                rest = tuple(each for each in way.arrivals if each not in dropped)
                yield way._replace(arrivals=rest) if rest else Exit(copy.queue, REMOVED, "duplicate")

    def _exits_by_key(self, copy: Copy) -> Iterator[Exit]:
        """A waiting message is cancelled, or replaced by a later one that its queue has stored."""
        key = copy.message.unique_key
        if not key or copy.state in ("leased", "parked"):
            return
        if (copy.queue, key) in self._step.cancelled:
            yield Exit(copy.queue, REMOVED, "cancelled")
        later = [m for m in self._step.published if m.replaces and m.unique_key == key and m.id > copy.message.id]
        if any(each.queue == copy.queue for message in later for each in self.publish(message)):
            yield Exit(copy.queue, REMOVED, "replaced")

    # --- full queues (queues.md) ---
    def was_full(self, queue: str) -> bool:
        """Return whether a queue can have lacked room at some moment of the step."""
        if queue not in self._crowded:
            self._crowded[queue] = queue not in self._after.queues or self._exceeds_limits(queue)
        return self._crowded[queue]

    def _exceeds_limits(self, queue: str) -> bool:
        step, listing = self._step, self._after.queues[queue]
        messages, size = usage(listing)
        largest = max((each.size for one in self._before.queues.values() for each in one.messages), default=0)
        largest = max(largest, self._largest)
        # These may have made room afterwards.
        ids = {id_ for name, id_ in (*step.acked, *step.nacked, *step.rejected, *step.delivered) if name == queue}
        left = {each.id for each in listing.messages}
        for copy in self._held.get(queue, {}).values():
            if copy.id not in left and (copy.state in ("leased", "parked") or copy.expires_ms <= step.now_ms):
                ids.add(copy.id)
        keys = {each.unique_key for each in step.published if each.replaces}
        ids |= {each.id for each in step.published if each.unique_key in keys}
        ids |= {each.id for each in self._held.get(queue, {}).values() if each.message.unique_key in keys}
        options = listing.options
        return messages + len(ids) >= options.max_messages or size + (len(ids) + 1) * largest > options.max_bytes

    def _may_drop(self, copy: Copy) -> bool:
        """Return whether a full queue may drop this copy: it is ready, and none that stayed ranks before it."""
        step = self._step
        if copy.state not in (*_READY, NEW) and step.published:  # In other steps, it may have become ready first.
            return False
        if not copy.deaths and copy.message.ready_ms > step.now_ms and copy.state in (NEW, "scheduled"):
            return False
        if not self.was_full(copy.queue):
            return False
        level, oldest = self._level(copy) if copy.has_priority else 0, self._oldest_survivors(copy.queue)
        order = list(self._held[copy.queue]).index(copy.id) if copy.state in _READY else math.inf
        if copy.state not in (*_READY, NEW):
            order = -1
        return not any((each, first) < (level, order) for each, first in oldest.items())

    def _level(self, copy: Copy) -> int:
        return min(copy.message.priority, self.options(copy.queue).max_priority)

    def _oldest_survivors(self, queue: str) -> dict[int, int]:
        """Return, by priority level, the place of the oldest message that was ready before and after the step."""
        if queue not in self._survivors:
            listed = self._after.queues[queue].messages if queue in self._after.queues else ()
            ready = {(each.id, each.deaths) for each in listed if each.state in _READY}
            oldest = self._survivors[queue] = {}
            for order, copy in enumerate(self._held.get(queue, {}).values()):
                if copy.state in _READY and (copy.id, copy.deaths) in ready:
                    oldest.setdefault(self._level(copy), order)
        return self._survivors[queue]
