"""Finds the duplicates in a publish with unique keys, and the messages that it replaces (F-19, F-22, F-23).

Whether a message is a duplicate depends on whether an earlier one was stored, and whether that one fits depends on the
duplicates before it. So such a publish is decided while it is stored, one stretch of messages after the other.
"""

from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from itertools import starmap
from typing import Final, NamedTuple, TypeAlias

from sybline import limits
from sybline.state_machine.commands import EnqueueFrame, EnqueueMigrated
from sybline.state_machine.metadata.headers import HeaderRows
from sybline.state_machine.metadata.unique_rules import UniqueRule, has_unique_keys
from sybline.state_machine.permissions.access import decide
from sybline.state_machine.permissions.messages import ReplaceJob
from sybline.state_machine.queues import removal, uniqueness, waiting_jobs
from sybline.state_machine.queues.enqueue import overflow, retries
from sybline.state_machine.queues.enqueue.delayed_routes import find_delayed_routes
from sybline.state_machine.queues.enqueue.filling import accept_what_fits
from sybline.state_machine.queues.enqueue.parts import SameKeyMessages, count_messages_and_bytes
from sybline.state_machine.queues.enqueue.writer import PublishWriter
from sybline.state_machine.queues.queue import Queue, add_count
from sybline.state_machine.queues.routing.destinations import Destinations
from sybline.state_machine.queues.structures.ranges import MessageRange
from sybline.state_machine.replies import KeyRejected, Reason, Rejected
from sybline.state_machine.state import State

Routes: TypeAlias = Mapping[int, tuple[Queue, ...]]  # By key number.
# Whether each queue has stored messages, or only dropped them as duplicates. A full one that skips them is missing.
Outcomes: TypeAlias = dict[Queue, bool]
_ROWS_PER_RUN: Final = 16  # This many neighbours that each get a row for one key cost about as much as one run.


class _Stretch(NamedTuple):
    """Consecutive messages that enter the same queues."""

    part: SameKeyMessages
    queues: tuple[Queue, ...]  # Those of the route for which the messages are no duplicates.
    unique_keys: uniqueness.KeyedMessages
    replaced: Mapping[Queue, list[MessageRange]] | None = None  # Only for a replacement, which is a stretch of its own.


class _StretchCutter:
    """Cuts a part into stretches, each by the state of the queues when it is asked for.

    Invariant: storing a message of a stretch cannot change whether a later one of it is a duplicate. So a stretch ends
    before a key that it has already, before a taken key, which a drop could free, and at the limit of keys. The cuts
    end the runs of a queue, so another cut needs a new state version.
    """

    def __init__(self, state: State, part: SameKeyMessages, queues: tuple[Queue, ...], *, drops: bool) -> None:
        self._state, self._part, self._queues, self._drops = state, part, queues, drops
        self._keyed: deque[tuple[int, int, UniqueRule]] = deque()  # The places [first, end) of neighbours with one key.
        self._free_keys: dict[Queue, int] = {}  # Before the first key of the latest stretch.
        self.start = 0  # The place of the next stretch.

    def read_keys(self, header_runs: Iterable[tuple[int, UniqueRule | None]]) -> None:
        """Read the count and the rule of each run of messages with the same headers."""
        at = 0
        for messages, rule in header_runs:
            if rule is not None and any(uniqueness.reads(queue, rule) for queue in self._queues):
                self._keyed.append((at, at + messages, rule))
            at += messages

    def cut_next(self) -> _Stretch:
        keys: dict[bytes, tuple[int, int, UniqueRule]] = {}
        at = self.start
        while self._keyed:
            first, end, rule = self._keyed[0]
            if (at := max(at, first)) >= end:
                self._keyed.popleft()
                continue
            unique = [each for each in self._queues if uniqueness.applies(each, rule)]
            drops = self._drops and rule.may_be_dropped and bool(unique)
            taken = [each for each in unique if drops and uniqueness.is_duplicate(self._state, each, rule)]
            if self.start < at and (taken or self._must_begin_stretch(rule, unique, keys)):
                return self._cut(at, keys)
            if not keys:
                self._free_keys = {each: uniqueness.count_free_keys(each) for each in self._queues}
            # The rest of a run shares one fate, even if a full queue has dropped its first message at once.
            is_rest = drops and (len(taken) == len(unique) or at > first)
            messages = end - at if is_rest or rule.is_retry or not unique else 1
            keys[rule.digest] = at - self.start, messages, rule
            at += messages
            if is_rest:
                return self._cut(at, keys, taken + [each for each in unique if each.options.overflow == "drop_oldest"])
            if taken:
                return self._cut(at, keys, taken)
            if rule.replaces and self._drops:
                replaced = {each: waiting_jobs.find_waiting(each, rule) for each in unique}
                return self._cut(at, keys)._replace(replaced=replaced)
        return self._cut(self._part.run.count, keys)

    def _must_begin_stretch(self, rule: UniqueRule, unique: list[Queue], keys: uniqueness.KeyedMessages) -> bool:
        if rule.replaces or rule.digest in keys:
            return True
        return any(len(keys) >= self._free_keys.get(each, 0) for each in unique)

    def _cut(self, end: int, keys: uniqueness.KeyedMessages, without: Sequence[Queue] = ()) -> _Stretch:
        part, self.start = self._part.cut(self.start, end), end
        return _Stretch(
            part, tuple([each for each in self._queues if each not in without]) if without else self._queues, keys
        )


class DuplicateFilter:
    """The unique keys of one publish, and the duplicates that were found among them."""

    @classmethod
    def of(
        cls, state: State, command: EnqueueFrame, destinations: Destinations, routes: Routes
    ) -> "DuplicateFilter | None":
        """Return the filter, or None unless the publish may have a unique key for a queue that reads it."""
        if not has_unique_keys(command.headers.sets):
            return None
        found = cls(state, command, destinations, routes)
        is_listed = any(rule.is_listed for rule in found._kinds)
        return found if is_listed or any(map(found._is_read_by, routes.values())) else None

    def __init__(self, state: State, command: EnqueueFrame, destinations: Destinations, routes: Routes) -> None:
        self._state = state
        self._routes = routes
        self._command, self._caller = command, command.caller
        self._delayed = find_delayed_routes(state.vhost_of(command.caller), destinations, routes)
        self._rows = HeaderRows(command.headers)
        self._rules = {stored: uniqueness.read_rule(state, stored) for stored in command.headers.sets}
        runs = command.headers.rows + sum([run.count for run in command.runs]) // _ROWS_PER_RUN
        if runs * max(map(len, routes.values()), default=0) > limits.PUBLISHED_RUNS_MAX:
            # Listing all keys would stall the member, and a rejection would break a program that never cancels.
            self._rules = {k: r and r._replace(is_listed=r.is_listed and r.replaces) for k, r in self._rules.items()}
        self._retries = retries.find_in_bodies(state, command)
        # One rule of each kind, because thousands differ only in their keys and times.
        self._kinds = {(r.until, bool(r.for_ms), r.replaces): r for r in self._rules.values() if r}.values()
        self._drops = type(command) is not EnqueueMigrated  # Those were accepted by their first broker.
        self._duplicates: dict[tuple[int, Queue], list[int]] = {}  # See `Reason.DUPLICATE`.

    def _is_read_by(self, queues: Iterable[Queue]) -> bool:
        return any(
            queue.options.is_unique or any(uniqueness.needs(queue, rule) for rule in self._kinds) for queue in queues
        )

    def _other_queues(self, number: int) -> tuple[Queue, ...]:
        return self._delayed[number].other_queues if number in self._delayed else ()

    def _count_stretches(self, messages: int, stored: bytes) -> int:
        rule = self._rules[stored]
        if rule is None or rule.may_be_dropped:
            return 1
        return messages * limits.REPLACEMENT_RUNS if rule.replaces else 1 + messages // _ROWS_PER_RUN

    def count_runs(self, parts: Sequence[SameKeyMessages]) -> int:
        """Return about how many runs the queues get if every unique key ends one."""
        first = runs = 0
        replaces = any(rule.replaces for rule in self._kinds)
        for part in parts:
            queues = self._routes.get(part.run.key_number, ())
            if self._is_read_by(queues):
                width = max(len(queues), len(self._other_queues(part.run.key_number)) if replaces else 0)
                runs += width * sum(starmap(self._count_stretches, self._rows.header_runs(first, part.run.count)))
            first += part.run.count
        return runs

    def store_all(self, parts: Sequence[SameKeyMessages], writer: PublishWriter) -> None:
        """Store the whole publish without its duplicates. What does not fit is added to the writer's rejections."""
        first = 0
        for part in parts:
            self._store_part(part, first, self._routes.get(part.run.key_number, ()), writer)
            first += part.run.count

    def _store_part(self, part: SameKeyMessages, first: int, queues: tuple[Queue, ...], writer: PublishWriter) -> None:
        self._store_unique(part, first, queues, writer)

    def _store_unique(
        self, part: SameKeyMessages, first: int, queues: tuple[Queue, ...], writer: PublishWriter
    ) -> Outcomes:
        outcomes: Outcomes = {}
        cutter = _StretchCutter(self._state, part, queues, drops=self._drops)
        rules = ((count, self._rules[each]) for count, each in self._rows.header_runs(first, part.run.count))
        if (route := self._delayed.get(part.run.key_number)) is not None:
            rules = ((count, rule and route.extend(rule)) for count, rule in rules)
        cutter.read_keys(retries.mark(rules, first, self._retries) if self._retries else rules)
        while cutter.start < part.run.count:
            stretch = cutter.cut_next()
            if stretch.queues is not queues:
                outcomes = {each: False for each in queues if each not in stretch.queues} | outcomes
            outcomes |= dict.fromkeys(self._store(stretch, queues, writer), True)
        return outcomes

    def _store(self, stretch: _Stretch, routed: tuple[Queue, ...], writer: PublishWriter) -> list[Queue]:
        number, fits = stretch.part.run.key_number, stretch.part.run.count
        if not writer.is_rest_rejected(number):
            before = writer.stored.get(number, 0)
            if (rejection := self._check_permission(stretch) or self._check_room(stretch)) is not None:
                fits = rejection.stored
                writer.rejections[number] = KeyRejected(number, rejection.refused, before + fits)
            if fits and stretch.queues is not routed:
                for queue in routed:
                    if queue not in stretch.queues:
                        add_count(queue.counters.refused, uniqueness.DUPLICATE, fits)
                        self._report_duplicates(number, queue, before, fits)
        if stretch.replaced and number in self._delayed:
            return self._replace_along_route(stretch, writer)
        return writer.store(*stretch)

    def _replace_along_route(self, stretch: _Stretch, writer: PublishWriter) -> list[Queue]:
        """Also delete the job on the other side of a delayed exchange, if no queue misses its replacement."""
        number, (_, _, rule) = stretch.part.run.key_number, next(iter(stretch.unique_keys.values()))
        takers = writer.store(*stretch)
        if set(takers).issuperset(self._routes[number]):
            for queue in self._other_queues(number):
                waiting = waiting_jobs.find_waiting(queue, rule)
                waiting_jobs.delete_waiting(self._state, queue, waiting, removal.REPLACED)
                if queue.unique is not None:
                    queue.unique.end_windows(rule.digest)
        return takers

    def _check_permission(self, stretch: _Stretch) -> KeyRejected | None:
        """A replacement needs the permission to delete even if nothing waits, so that a missing one shows at once."""
        if not stretch.replaced:
            return None
        for queue in (*stretch.replaced, *self._other_queues(stretch.part.run.key_number)):
            if (rejected := decide(self._state, self._caller, ReplaceJob(queue))) is not None:
                return KeyRejected(stretch.part.run.key_number, rejected)
        return None

    def _check_room(self, stretch: _Stretch) -> KeyRejected | None:
        part, queues, unique_keys, replaced = stretch
        load, rejection = count_messages_and_bytes((part,)), None
        if replaced:
            queues = tuple(
                each for each in queues if not waiting_jobs.fits_instead(each, replaced.get(each, []), load.body_bytes)
            )
        limited = [each for each in queues if not overflow.waives_limits(self._state, each, self._command)]
        if not all(overflow.can_accept(self._state, queue, load) for queue in limited):
            rejection = accept_what_fits(self._state, (part,), dict.fromkeys(limited, overflow.NO_LOAD))
        if not unique_keys:
            return rejection
        place, _, rule = next(iter(unique_keys.values()))
        if rejection is not None and place >= rejection.stored:
            return rejection
        for queue in () if rule.is_retry else queues:
            if uniqueness.applies(queue, rule) and uniqueness.count_free_keys(queue) <= 0:
                full = Rejected(Reason.UNIQUE_KEYS_FULL, queue.name, (limits.UNIQUE_KEYS_MAX,))
                return KeyRejected(part.run.key_number, full, place)
        return self._check_windows(stretch, part.run.count if rejection is None else rejection.stored) or rejection

    def _check_windows(self, stretch: _Stretch, fits: int) -> KeyRejected | None:
        """The keys of a stretch are taken together, so the last stretch that is accepted may exceed the share."""
        for place, _, rule in stretch.unique_keys.values():
            for queue in stretch.queues if place < fits else ():
                if (full := uniqueness.check_window(self._state, queue, rule)) is not None:
                    return KeyRejected(stretch.part.run.key_number, full, place)
        return None

    def _report_duplicates(self, number: int, queue: Queue, first: int, messages: int) -> None:
        bounds = self._duplicates.setdefault((number, queue), [])
        if bounds and bounds[-1] == first:
            bounds[-1] += messages
        else:
            bounds += first, first + messages

    def list_duplicates(self) -> list[KeyRejected]:
        """Return the records of the reply that name the duplicates."""
        return [
            KeyRejected(number, Rejected(Reason.DUPLICATE, queue.name, tuple(bounds)))
            for (number, queue), bounds in self._duplicates.items()
        ]
