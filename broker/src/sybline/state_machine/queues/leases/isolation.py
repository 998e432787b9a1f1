"""Finds the message that kills its workers, by keeping the suspects apart (N-11, ADR-0060)."""

from collections.abc import Iterator
from functools import cached_property
from typing import Final

from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures.ranges import MessageRange
from sybline.state_machine.queues.structures.suspects import ALONE, Suspects
from sybline.state_machine.state import State

WORKER_LOST: Final = "WorkerLost: its worker died, lost its connection or timed out while it had only this message"
SMALLER_GROUPS: Final = 10  # Messages that were lost together are tried again in groups of a tenth of their number.
_PASSED_MAX: Final = 1_000  # The ranges of suspects that one lease command looks past.


def note_loss(queue: Queue, span: MessageRange, together: int) -> None:
    """Narrow down the messages of a lost consumer, which had `together` in all. One loss is ordinary, and is free."""
    if (suspects := queue.suspects) is None:
        suspects = queue.suspects = Suspects(queue)
    limit = suspects.limit_of(span.key)
    if limit is None:
        limit = None if suspects.lost_once.at(span.key) is None else max(1, together // SMALLER_GROUPS)
    elif limit > 1:
        limit = max(1, limit // SMALLER_GROUPS)
    elif together > 1:
        limit = ALONE
    suspects.put(span, limit)


def has_suspects(queue: Queue) -> bool:
    """Return whether a consumer may get fewer messages than are ready."""
    return queue.suspects is not None and queue.suspects.limited.messages > 0


def _list_held(queue: Queue, consumer: bytes) -> Iterator[tuple[int, int]]:
    """Yield the count and the limit of each range of suspects that a consumer has."""
    if queue.suspects is not None and consumer in queue.holdings:
        for key in queue.holdings[consumer].deadlines:
            if (limit := queue.suspects.limit_of(key)) is not None and (span := queue.leased.at(key)) is not None:
                yield span.count, limit


def _identify_worker(state: State, consumer: bytes) -> object:
    """Return what the consumers of one AMQP worker share, or None. A name like `celery@host` joins connections."""
    session = state.sessions.get(consumer)
    if session is not None and session.parent:
        session = state.sessions.get(session.parent)
    if session is None or (connection := session.connection) is None:
        return None
    return (connection.address.rpartition(":")[0], connection.client) if "@" in connection.client else session.consumer


class SuspectAllowance:
    """Which suspects one lease command may give to its consumer."""

    def __init__(self, state: State, queue: Queue, consumer: bytes, login: bytes) -> None:
        """`login` is the client's session, if the consumer has none yet."""
        assert queue.suspects is not None
        self._state, self._queue, self._consumer, self._login = state, queue, consumer, login
        self._limit_of = queue.suspects.limit_of
        self._messages = queue.holdings[consumer].messages if consumer in queue.holdings else 0
        # Where groups take turns, messages have no common order that overtaking would break.
        self._passes_left = 0 if queue.turns is None else _PASSED_MAX

    @property
    def allows_nothing(self) -> bool:
        return self._messages == 1 and (1, ALONE) in _list_held(self._queue, self._consumer)

    @cached_property
    def _held(self) -> list[tuple[int, int]]:
        """The suspects of the whole worker, because a job of another queue dies with it too."""
        state, own = self._state, self._queue
        if own.turns is None or (worker := _identify_worker(state, self._login or self._consumer)) is None:
            return list(_list_held(own, self._consumer))
        return [
            held
            for queue in filter(has_suspects, state.vhosts[own.vhost].queues.values())
            for consumer in queue.holdings
            if consumer == self._consumer or _identify_worker(state, consumer) == worker
            for held in _list_held(queue, consumer)
        ]

    def count_allowed(self, span: MessageRange) -> int:
        """Return how many messages of a ready range the consumer may get."""
        if (limit := self._limit_of(span.key)) is None:
            return span.count
        if not self._held:
            return int(not self._messages) if limit == ALONE else min(limit, span.count)
        counts, limits = zip(*self._held, strict=True)
        held, lowest = sum(counts), min(limits)
        self._held[:] = [(held, lowest)]  # The next range need not add them up again.
        return int(max(0, min(span.count, min(limit, lowest) - held)))

    def try_passing(self, span: MessageRange) -> bool:
        """Return whether later messages may overtake a range, which has to wait for another suspect."""
        if not self._passes_left or self.count_allowed(span) or not self._held:
            return False
        self._passes_left -= 1
        return True

    def take(self, span: MessageRange, messages: int) -> None:
        """Note that the consumer gets the first messages of a range."""
        self._messages += messages
        if messages and (limit := self._limit_of(span.key)) is not None:
            self._held.append((messages, limit))
