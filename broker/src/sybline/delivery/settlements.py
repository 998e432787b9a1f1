"""The acks and nacks of one consumer, from their arrival until they are committed (T-5)."""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from operator import attrgetter

from sybline import limits
from sybline.clock import Clock
from sybline.delivery.batcher import BATCH_WEIGHT_MAX, OnOutcome, Outcome
from sybline.delivery.cutting import Settling, split_by_messages
from sybline.delivery.multiplexer import Multiplexer
from sybline.errors import NoLeader, Overloaded
from sybline.jobs.endings import Ending
from sybline.state_machine.commands import Ack, Caller, MarkEnding, Nack, PositionRange, Reject
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.replies import AckResult, Done

_position = attrgetter("position")


class _Flush:
    """The acks and nacks that were submitted in one flush."""

    __slots__ = ("pending", "ranges", "retry_until_s", "tag")

    def __init__(self, tag: int, commands: int, ranges: int) -> None:
        self.tag = tag
        self.pending = commands
        self.ranges = ranges
        self.retry_until_s = 0.0


class Settlements:
    """Buffers acks and nacks, proposes them in commands of bounded cost, and tracks which are committed."""

    def __init__(
        self,
        multiplexer: Multiplexer,
        machine: Callable[[], StateMachine],
        clock: Clock,
        holder: Caller,
        queue: str,
        retry_s: float,
        retry_for_s: float,
    ) -> None:
        self._multiplexer, self._machine, self._clock = multiplexer, machine, clock
        self._holder, self._queue, self._key = holder, queue, holder.queue_key(queue)
        self._retry_s, self._retry_for_s = retry_s, retry_for_s
        self.last_tag = 0  # Of the last call of `Consumer.settle`.
        self.committed_tag = 0  # Everything up to this tag is committed.
        self.too_late = 0  # Messages that were acked or nacked after their lease was lost.
        self.pending_ranges = 0  # Ranges whose ack or nack is not committed. The adapter bounds them.
        self.acked: list[PositionRange] = []  # Not yet proposed.
        self._others: list[Nack | Reject] = []
        self._endings: dict[int, Ending] = {}  # By id, until the message is acked or nacked.
        self._flushes: deque[_Flush] = deque()

    @property
    def is_buffering(self) -> bool:
        """Return whether something waits for `submit`."""
        return bool(self.acked or self._others)

    def note_ending(self, position: int, ending: Ending) -> None:
        """Note how a job has ended, for its ack or reject."""
        self._endings[position] = self._endings.get(position, Ending.USUAL) | ending

    def add(self, acked: Sequence[PositionRange], others: Sequence[Nack | Reject], ranges: int) -> None:
        """Buffer acks, and nacks or rejects. `ranges` counts the ranges of both."""
        self.acked += acked
        self._others += others
        self.pending_ranges += ranges

    def submit(self, on_outcome: OnOutcome) -> None:
        """Propose what was added. `on_outcome` gets the final outcome of each command."""
        acked, self.acked = self.acked, []
        commands: list[Ack | Nack | Reject] = [*self._others]
        self._others.clear()
        ranges = len(acked) + sum([len(each.ranges) for each in commands])
        if acked:
            commands.insert(0, Ack(self._holder, self._queue, merge_ranges(acked), batch=True, is_final=True))
        if commands:
            marks = self._take_endings(commands) if self._endings else ()
            weighed = [part for command in (*marks, *commands) for part in self._split_commands(command)]
            flush = _Flush(self.last_tag, len(weighed), ranges)
            self._flushes.append(flush)
            for command, weight in weighed:
                self._propose(flush, command, weight, on_outcome)

    def _take_endings(self, commands: Sequence[Ack | Nack | Reject]) -> list[MarkEnding]:
        """Return the marks that must precede these commands. So each delivery returns its tokens at most once."""
        found: dict[tuple[bool, bool], list[PositionRange]] = {}
        for command in commands:
            for at in (at for each in command.ranges for at in range(each.position, each.position + each.count)):
                if (ending := self._endings.pop(at, None)) and not isinstance(command, Nack):
                    flags = Ending.UNSTARTED in ending, Ending.UNSTORED in ending and isinstance(command, Reject)
                    found.setdefault(flags, []).append(PositionRange(at, 1))
        return [MarkEnding(self._holder, self._queue, merge_ranges(ranges), *flags) for flags, ranges in found.items()]

    def _split_commands(self, command: Settling) -> list[tuple[Settling, int]]:
        """Split an ack or nack into commands of bounded cost, and return (command, extra batch weight) pairs."""
        if sum([each.count for each in command.ranges]) <= BATCH_WEIGHT_MAX:
            return [(command, 0)]
        held = len(self._machine().leased_keys(self._key, self._holder.consumer))
        if type(command) is Ack and max(held, len(command.ranges)) <= BATCH_WEIGHT_MAX:  # Long runs are cheap to ack.
            return [(command, held)]
        return [(each, BATCH_WEIGHT_MAX) for each in split_by_messages(command)]

    def _propose(self, flush: _Flush, command: Settling, weight: int, on_outcome: OnOutcome) -> None:
        self._multiplexer.submit(command, partial(self._on_outcome, flush, command, weight, on_outcome), weight=weight)

    def _on_outcome(
        self, flush: _Flush, command: Settling, weight: int, on_outcome: OnOutcome, outcome: Outcome
    ) -> None:
        if isinstance(outcome, AckResult | Done):  # The latter is the reply to a Nack of undelivered messages.
            if type(outcome) is AckResult and outcome.failed:
                self.too_late += sum(each.count for each in self._machine().without_deleted(self._key, outcome.failed))
            flush.pending -= 1
            flushes = self._flushes
            while flushes and not flushes[0].pending:
                done = flushes.popleft()
                self.committed_tag = done.tag
                self.pending_ranges -= done.ranges
        elif isinstance(outcome, NoLeader | Overloaded) and self._may_retry(flush):
            asyncio.get_running_loop().call_later(self._retry_s, self._propose, flush, command, weight, on_outcome)
            return
        on_outcome(outcome)

    def _may_retry(self, flush: _Flush) -> bool:
        """Return whether to retry a failed ack or nack.

        Retries continue for a lease's time, so that a brief cluster stall does not close every consumer.
        """
        now_s = self._clock.monotonic_s()
        flush.retry_until_s = flush.retry_until_s or now_s + self._retry_for_s
        return now_s < flush.retry_until_s


def merge_ranges(ranges: list[PositionRange]) -> tuple[PositionRange, ...]:
    """Return the ranges sorted and disjoint. Adjacent ones are joined, but never across log entries."""
    if len(ranges) == 1:
        return (ranges[0],)
    ranges.sort(key=_position)
    merged: list[PositionRange] = []
    start = end = ranges[0].position
    for each in ranges:
        position = each.position
        if position > end or (position == end != start and not position % limits.BATCH_MESSAGES_MAX):
            merged.append(PositionRange(start, end - start))
            start = position
        end = max(end, position + each.count)
    return (*merged, PositionRange(start, end - start))
