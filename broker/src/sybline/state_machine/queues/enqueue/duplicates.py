"""Finds the duplicates in a publish to queues with unique jobs (F-19).

Whether a message is a duplicate depends on whether an earlier one was stored, and whether that one fits depends on the
duplicates before it. So such a publish is decided while it is stored, one stretch of messages after the other.
"""

from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple, TypeAlias

from sybline import limits
from sybline.state_machine.commands import EnqueueFrame, EnqueueMigrated
from sybline.state_machine.metadata.header_values import UNIQUE_KEY_NAME, hash_unique_key
from sybline.state_machine.metadata.headers import HeaderRows
from sybline.state_machine.queues import uniqueness
from sybline.state_machine.queues.enqueue import overflow
from sybline.state_machine.queues.enqueue.filling import accept_what_fits
from sybline.state_machine.queues.enqueue.parts import SameKeyMessages, count_messages_and_bytes
from sybline.state_machine.queues.enqueue.writer import PublishWriter
from sybline.state_machine.queues.queue import Queue, add_count
from sybline.state_machine.replies import KeyRejected, Reason, Rejected
from sybline.state_machine.state import State

_Routes: TypeAlias = Mapping[int, tuple[Queue, ...]]  # By key number.


class _Stretch(NamedTuple):
    """Consecutive messages that enter the same queues."""

    part: SameKeyMessages
    queues: tuple[Queue, ...]  # Those of the route for which the messages are no duplicates.
    unique_keys: Mapping[bytes, int]  # The place of each message that has one, by its digest.


class _StretchCutter:
    """Cuts a part into stretches, each by the state of the queues when it is asked for.

    Invariant: storing a message of a stretch cannot change whether a later one of it is a duplicate. So a stretch ends
    before a key that it has already, before a taken key, which a drop could free, and at the limit of keys. The cuts
    end the runs of a queue, so another cut needs a new state version.
    """

    def __init__(self, state: State, part: SameKeyMessages, queues: tuple[Queue, ...], *, drops: bool) -> None:
        self._state, self._part, self._queues, self._drops = state, part, queues, drops
        self._unique = [queue for queue in queues if queue.options.is_unique]
        self._keyed: deque[tuple[int, int, bytes]] = deque()  # The places [first, end) of neighbours with one key.
        self._free_keys = 0  # Before the first key of the latest stretch.
        self.start = 0  # The place of the next stretch.

    def read_keys(self, header_runs: Iterable[tuple[int, bytes]]) -> None:
        """Read the count and the digest of each run of messages with the same headers."""
        at = 0
        for messages, digest in header_runs:
            if digest and self._unique:
                self._keyed.append((at, at + messages, digest))
            at += messages

    def cut_next(self) -> _Stretch:
        keys: dict[bytes, int] = {}
        at = self.start
        while self._keyed:
            first, end, digest = self._keyed[0]
            if (at := max(at, first)) >= end:
                self._keyed.popleft()
                continue
            taken = [
                each for each in self._unique if self._drops and uniqueness.is_duplicate(self._state, each, digest)
            ]
            if self.start < at and (taken or digest in keys or len(keys) >= self._free_keys):
                return self._cut(at, keys)
            if not keys:
                self._free_keys = min(map(uniqueness.count_free_keys, self._unique))
            keys[digest] = at - self.start
            if self._drops and (len(taken) == len(self._unique) or at > first):
                # The rest of the run shares one fate, even if a full queue has dropped its first message at once.
                dropping = [each for each in self._unique if each.options.overflow == "drop_oldest"]
                return self._cut(end, keys, taken + dropping)
            at += 1
            if taken:
                return self._cut(at, keys, taken)
        return self._cut(self._part.run.count, keys)

    def _cut(self, end: int, keys: Mapping[bytes, int], without: Sequence[Queue] = ()) -> _Stretch:
        part, self.start = self._part.cut(self.start, end), end
        return _Stretch(
            part, tuple([each for each in self._queues if each not in without]) if without else self._queues, keys
        )


class DuplicateFilter:
    """The unique keys of one publish, and the duplicates that were found among them."""

    @classmethod
    def of(cls, state: State, command: EnqueueFrame, routes: _Routes) -> "DuplicateFilter | None":
        """Return the filter, or None unless the publish may have a unique key for a queue that reads it."""
        is_read = any(queue.options.is_unique for queues in routes.values() for queue in queues)
        has_keys = is_read and any(UNIQUE_KEY_NAME in stored for stored in command.headers.sets)
        return cls(state, command, routes) if has_keys else None

    def __init__(self, state: State, command: EnqueueFrame, routes: _Routes) -> None:
        self._state = state
        self._routes = routes
        self._rows = HeaderRows(command.headers)
        self._digests = {stored: hash_unique_key(stored) for stored in command.headers.sets}
        self._drops = type(command) is not EnqueueMigrated  # Those were accepted by their first broker.
        self._duplicates: dict[tuple[int, Queue], list[int]] = {}  # See `Reason.DUPLICATE`.

    def count_runs(self, parts: Sequence[SameKeyMessages]) -> int:
        """Return about how many runs the queues get if every unique key ends one."""
        first = runs = 0
        for part in parts:
            queues = self._routes.get(part.run.key_number, ())
            if any(queue.options.is_unique for queue in queues):
                runs += len(queues) * len(list(self._rows.header_runs(first, part.run.count)))
            first += part.run.count
        return runs

    def store_all(self, parts: Sequence[SameKeyMessages], writer: PublishWriter) -> None:
        """Store the whole publish without its duplicates. What does not fit is added to the writer's rejections."""
        first = 0
        for part in parts:
            queues = self._routes.get(part.run.key_number, ())
            cutter = _StretchCutter(self._state, part, queues, drops=self._drops)
            cutter.read_keys(
                (count, self._digests[each]) for count, each in self._rows.header_runs(first, part.run.count)
            )
            while cutter.start < part.run.count:
                self._store(cutter.cut_next(), queues, writer)
            first += part.run.count

    def _store(self, stretch: _Stretch, routed: tuple[Queue, ...], writer: PublishWriter) -> None:
        number, fits = stretch.part.run.key_number, stretch.part.run.count
        if not writer.is_rest_rejected(number):
            before = writer.stored.get(number, 0)
            if (rejection := self._check_room(stretch)) is not None:
                fits = rejection.stored
                writer.rejections[number] = KeyRejected(number, rejection.refused, before + fits)
            if fits and stretch.queues is not routed:
                for queue in routed:
                    if queue not in stretch.queues:
                        self._count_duplicates(number, queue, before, fits)
        writer.store(*stretch)

    def _check_room(self, stretch: _Stretch) -> KeyRejected | None:
        part, queues, unique_keys = stretch
        load, rejection = count_messages_and_bytes((part,)), None
        if not all(overflow.can_accept(self._state, queue, load) for queue in queues):
            rejection = accept_what_fits(self._state, (part,), dict.fromkeys(queues, overflow.NO_LOAD))
        first_keyed = next(iter(unique_keys.values()), part.run.count)
        if first_keyed >= (part.run.count if rejection is None else rejection.stored):
            return rejection
        for queue in queues:
            if queue.options.is_unique and uniqueness.count_free_keys(queue) <= 0:
                full = Rejected(Reason.UNIQUE_KEYS_FULL, queue.name, (limits.UNIQUE_KEYS_MAX,))
                return KeyRejected(part.run.key_number, full, first_keyed)
        return rejection

    def _count_duplicates(self, number: int, queue: Queue, first: int, messages: int) -> None:
        add_count(queue.counters.refused, uniqueness.DUPLICATE, messages)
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
