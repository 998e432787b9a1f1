"""Finds the message that kills its workers, by keeping the suspects apart (N-11, ADR-0060)."""

from collections.abc import Iterable, Iterator
from functools import cached_property
from typing import Final

from sybline.state_machine.queues.leases import workers
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures.holding import ConsumerLeases
from sybline.state_machine.queues.structures.ranges import MessageRange
from sybline.state_machine.queues.structures.suspects import ALONE, Suspects
from sybline.state_machine.state import State

WORKER_LOST: Final = "WorkerLost: its worker died, lost its connection or timed out while it had only this message"
SMALLER_GROUPS: Final = 10  # Messages that were lost together are tried again in groups of a tenth of their number.
PASSED_MAX: Final = 1_000  # The ranges of suspects that one lease command looks past.
_WAIT_PER_DRAIN: Final = 10  # A suspect waits this many times as long as a worker is drained for it.
_RESERVED_MS: Final = 2_000  # A waiting consumer asks again well within this time.


def note_lost_consumer(state: State, consumer: bytes) -> bool:
    """Return whether a lost consumer's worker had a single message.

    A worker's consumers end one by one, so the first marks the others. The last would otherwise seem to be alone.
    """
    if (own := state.sessions.get(consumer)) is not None and own.link.shares_loss:
        return False
    sessions = workers.list_sessions(state, consumer)
    if sum([holding.messages for _, holding in workers.list_leases(state, sessions)]) > 1:
        for session in sessions:
            if not session.link.shares_loss:
                state.sessions.update_link(session, shares_loss=True)
    return not any(each.link.shares_loss for each in sessions if each.consumer == consumer)


def note_loss(state: State, queue: Queue, span: MessageRange, together: int, *, was_alone: bool) -> None:
    """Narrow down the messages of a lost consumer, which had `together` in all. One loss is ordinary, and is free."""
    if (suspects := queue.suspects) is None:
        suspects = queue.suspects = Suspects(queue)
    limit = suspects.limit_of(span.key)
    if limit is None:
        limit = None if suspects.lost_once.at(span.key) is None else max(1, together // SMALLER_GROUPS)
    elif limit > 1:
        limit = max(1, limit // SMALLER_GROUPS)
    elif not was_alone:
        limit = ALONE
    suspects.put(span, limit, state.now_ms)


def has_suspects(queue: Queue) -> bool:
    """Return whether a consumer may get fewer messages than are ready."""
    return queue.suspects is not None and queue.suspects.limited.messages > 0


def _list_held(leases: Iterable[tuple[Queue, ConsumerLeases]]) -> Iterator[tuple[int, int]]:
    """Yield the count and the limit of each range of suspects among leases."""
    for queue, holding in leases:
        if queue.suspects is None or not has_suspects(queue):
            continue
        for key in holding.deadlines:
            if (limit := queue.suspects.limit_of(key)) is not None and (span := queue.leased.at(key)) is not None:
                yield span.count, limit


def reserve_worker(state: State, queue: Queue, consumer: bytes, *, is_waiting: bool) -> None:
    """Keep other messages from the worker of a consumer that awaits, or may have, a suspect that runs alone."""
    session = state.sessions.get(consumer)
    assert session is not None, "leases belong to a session"
    until_ms = state.now_ms + _RESERVED_MS if is_waiting else 0
    state.sessions.update_link(session, reserved_for=queue.number, reserved_until_ms=until_ms)


def is_worker_reserved(state: State, queue: Queue, consumer: bytes, login: bytes) -> bool:
    """Return whether a consumer gets nothing, as its worker runs a suspect alone or awaits one of another queue."""
    if not (known := state.sessions.reserved_workers) or workers.identify(state, consumer, login) not in known:
        return False
    reserved = [each for each in workers.list_sessions(state, consumer, login) if each.link.reserved_for]
    return workers.isolates_suspects(state, queue) and (
        any(each.link.reserved_until_ms > state.now_ms and each.link.reserved_for != queue.number for each in reserved)
        or (1, ALONE) in _list_held(workers.list_leases(state, reserved))
    )


class SuspectAllowance:
    """Which suspects one lease command may give to its consumer."""

    def __init__(self, state: State, queue: Queue, consumer: bytes, login: bytes) -> None:
        """`login` is the client's session, if the consumer has none yet."""
        assert queue.suspects is not None
        self._queue, self._now_ms = queue, state.now_ms
        self._limit_of, self._lost_at_ms = queue.suspects.limit_of, queue.suspects.lost_at_ms
        self._leases = workers.list_leases(state, workers.list_sessions(state, consumer, login))
        self._is_idle = not self._leases
        self._passes_left = PASSED_MAX
        self.awaits_alone = self.runs_alone = False  # With either, the command must call `reserve_worker`.

    @cached_property
    def _held(self) -> list[tuple[int, int]]:
        return list(_list_held(self._leases))

    @cached_property
    def _busy_ms(self) -> int:
        """The age of the worker's oldest lease, as an estimate of how long it needs to finish all its messages."""
        starts = (span.since_ms for queue, holding in self._leases for span in queue.leased_ranges(holding))
        return self._now_ms - min(starts, default=self._now_ms)

    def count_allowed(self, span: MessageRange) -> int:
        """Return how many messages of a ready range the consumer may get."""
        if (limit := self._limit_of(span.key)) is None:
            return span.count
        if not self._held:
            return int(self._is_idle) if limit == ALONE else min(limit, span.count)
        counts, limits = zip(*self._held, strict=True)
        held, lowest = sum(counts), min(limits)
        self._held[:] = [(held, lowest)]  # The next range need not add them up again.
        return int(max(0, min(span.count, min(limit, lowest) - held)))

    def try_passing(self, span: MessageRange) -> bool:
        """Return whether the consumer may not have a range yet, and gets later messages instead."""
        if self.count_allowed(span):
            return False
        options = self._queue.options
        may_pass = self._queue.turns is not None  # Groups that take turns have no common order to break.
        if self._limit_of(span.key) == ALONE:
            # Under a backlog no worker becomes idle by itself, so passing for ever would starve the suspect.
            self.awaits_alone = self._busy_ms * _WAIT_PER_DRAIN < self._now_ms - self._lost_at_ms(span.key)
            is_serial = options.single_active_consumer or options.max_unacked == 1
            may_pass = (may_pass or not is_serial) and not self.awaits_alone
        self._passes_left -= 1
        return may_pass and self._passes_left >= 0

    def take(self, span: MessageRange, messages: int) -> None:
        """Note that the consumer gets the first messages of a range."""
        if not messages:
            return
        self._is_idle = False
        if (limit := self._limit_of(span.key)) is not None:
            self._held.append((messages, limit))
            self.runs_alone = limit == ALONE
