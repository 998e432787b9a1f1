"""Finds the message that kills its workers, by keeping the suspects apart (N-11, N-12, ADR-0060)."""

import math
from functools import cached_property
from itertools import islice
from typing import Final

from sybline.state_machine.queues.leases import workers
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures.ranges import MessageRange
from sybline.state_machine.queues.structures.suspects import ALONE, Suspects
from sybline.state_machine.state import State

WORKER_LOST: Final = "WorkerLost: its worker died, lost its connection or timed out while it had only this message"
SMALLER_GROUPS: Final = 10  # Messages that were lost together are tried again in groups of a tenth of their number.
PASSED_MAX: Final = 1_000  # The ranges of suspects that one lease command looks past.
_WAIT_PER_DRAIN: Final = 10  # A suspect waits this many times as long as a worker is drained for it.
_PROBATION_GROWTH_MAX: Final = 10  # At one loss, which may have come long after the suspect was delivered.
_RESERVED_MS: Final = 2_000  # A waiting consumer asks again well within this time.


def note_lost_consumer(state: State, consumer: bytes) -> bool:
    """Return whether a lost consumer's worker had a single running message.

    A worker's consumers end one by one, so the first marks the others. The last would otherwise seem to be alone.
    """
    if (own := state.sessions.get(consumer)) is not None and own.link.shares_loss:
        return False
    sessions = workers.list_sessions(state, consumer)
    running = workers.list_running(state, workers.list_leases(state, sessions))
    if sum([each.messages for each in islice(running, 2)]) > 1:
        for session in sessions:
            if not session.link.shares_loss:
                state.sessions.update_link(session, shares_loss=True)
    return not any(each.link.shares_loss for each in sessions if each.consumer == consumer)


def ensure_suspects(queue: Queue) -> Suspects:
    """Return a queue's table of suspects, creating it if needed."""
    if queue.suspects is None:
        queue.suspects = Suspects(queue)
    return queue.suspects


def note_loss(state: State, queue: Queue, span: MessageRange, together: int, *, was_alone: bool) -> None:
    """Narrow down leased messages of a lost consumer that ran `together` in all. One loss is ordinary, and is free."""
    suspects, running = ensure_suspects(queue), workers.read_running(state, queue, span.key)
    limit, probation_ms = suspects.limit_of(span.key), suspects.probation_ms(span.key)
    if limit == ALONE and running.is_survived:  # It may be a poison message that kills slowly.
        probation_ms = min(2 * running.age_ms, _PROBATION_GROWTH_MAX * probation_ms)
    if limit is None:
        limit = None if suspects.lost_once.at(span.key) is None else max(1, together // SMALLER_GROUPS)
    elif limit > 1:
        limit = max(1, limit // SMALLER_GROUPS)
    elif not was_alone:
        limit = ALONE
    suspects.put(span, limit, state.now_ms, probation_ms)


def acquit_all(state: State) -> None:
    """Forget the suspects of state version 9, which has also blamed held jobs and the deaths of members."""
    for queue in state.queues.values():
        if queue.suspects:
            for table in queue.suspects.tables:
                table.clear()


def has_suspects(queue: Queue) -> bool:
    """Return whether a consumer may get fewer messages than are ready."""
    return queue.suspects is not None and queue.suspects.limited.messages > 0


def is_holding_back(state: State, queue: Queue) -> bool:
    """Return whether ready messages wait although the queue has consumers: suspects, or others beside one of them."""
    if queue.suspects is None or not queue.holdings or not workers.isolates_suspects(state, queue):
        return False
    for row in islice(queue.suspects.limited, PASSED_MAX):
        last = row.end - 1
        if queue.level_of(last).returned.at(last) or (queue.turns and queue.marked and queue.marked.blocked.at(last)):
            return True
        if queue.leased.at(last) and _runs_alone([workers.read_running(state, queue, last)]):
            return True
    return False


def _has_survived_suspect(running: list[workers.Running]) -> bool:
    return any(each.is_survived and each.limit is not None for each in running)


def _runs_alone(running: list[workers.Running]) -> bool:
    return any((each.messages, each.limit) == (1, ALONE) for each in running) and not _has_survived_suspect(running)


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
    leases = [each for each in workers.list_leases(state, reserved) if has_suspects(each[0])]
    return workers.isolates_suspects(state, queue) and (
        any(each.link.reserved_until_ms > state.now_ms and each.link.reserved_for != queue.number for each in reserved)
        or _runs_alone(list(workers.list_running(state, leases)))
    )


class SuspectAllowance:
    """Which suspects one lease command may give to its consumer."""

    def __init__(self, state: State, queue: Queue, consumer: bytes, login: bytes) -> None:
        """`login` is the client's session, if the consumer has none yet."""
        assert queue.suspects is not None
        self._state, self._queue = state, queue
        self._limit_of, self._lost_at_ms = queue.suspects.allowance_of, queue.suspects.lost_at_ms
        self._leases = workers.list_leases(state, workers.list_sessions(state, consumer, login))
        self._has_taken = self._is_unlimited = False
        self._passes_left = PASSED_MAX
        self.awaits_alone = self.runs_alone = False  # With either, the command must call `reserve_worker`.

    @cached_property
    def _running(self) -> list[workers.Running]:
        return list(workers.list_running(self._state, self._leases))

    @cached_property
    def _on_probation(self) -> list[tuple[int, int]]:
        """The count and the limit of each range of suspects that restricts the worker."""
        return [(each.messages, each.limit) for each in self._running if not (each.limit is None or each.is_survived)]

    @cached_property
    def _drain_ms(self) -> float:
        """How long the worker may need to finish all its messages. It may keep a survived suspect for any time."""
        return math.inf if _has_survived_suspect(self._running) else max([0, *(each.age_ms for each in self._running)])

    def count_allowed(self, span: MessageRange) -> int:
        """Return how many messages of a ready range the consumer may get."""
        if (limit := self._limit_of(span.key)) is None or self._is_unlimited:
            return span.count
        if not self._on_probation:
            return int(not (self._has_taken or self._running)) if limit == ALONE else min(limit, span.count)
        counts, limits = zip(*self._on_probation, strict=True)
        held, lowest = sum(counts), min(limits)
        self._on_probation[:] = [(held, lowest)]  # The next range need not add them up again.
        return int(max(0, min(span.count, min(limit, lowest) - held)))

    def try_passing(self, span: MessageRange) -> bool:
        """Return whether the consumer may not have a range yet, and gets later messages instead."""
        if self.count_allowed(span):
            return False
        options = self._queue.options
        may_pass = self._queue.turns is not None  # Groups that take turns have no common order to break.
        if is_alone := self._limit_of(span.key) == ALONE:
            # Under a backlog no worker becomes idle by itself, so passing for ever would starve the suspect.
            self.awaits_alone = self._drain_ms * _WAIT_PER_DRAIN < self._state.now_ms - self._lost_at_ms(span.key)
            is_serial = options.single_active_consumer or options.max_unacked == 1
            may_pass = (may_pass or not is_serial) and not self.awaits_alone
        self._passes_left -= 1
        if may_pass and self._passes_left >= 0:
            return True
        # The whole queue waits behind this range, so it must not wait for a message that may never end (N-12).
        awaited = (each for each in self._running if is_alone or each.limit is not None)
        self._is_unlimited = not self.awaits_alone and any(each.is_survived for each in awaited)
        return False

    def take(self, span: MessageRange, messages: int) -> None:
        """Note that the consumer gets the first messages of a range."""
        if not messages:
            return
        self._has_taken = True
        if (limit := self._limit_of(span.key)) is not None:
            self._on_probation.append((messages, limit))
            self.runs_alone = limit == ALONE
