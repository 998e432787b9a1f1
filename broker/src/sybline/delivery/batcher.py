"""Packs the commands of many callers into log entries, and passes each reply back to its caller."""

import asyncio
import math
from collections.abc import Callable, Sequence
from functools import lru_cache, partial
from typing import Any, Final, TypeAlias, cast

import structlog

from sybline import limits
from sybline.errors import SyblineError
from sybline.replication.interface import AddProposal
from sybline.state_machine.commands import AnyCommand, ConsumerBatch, EnqueueBatch
from sybline.state_machine.replies import AnyReply, Reason, Rejected, Replies

log = structlog.get_logger(__name__)

Outcome: TypeAlias = AnyReply | SyblineError  # An error says whether the command may have been applied.
OnOutcome: TypeAlias = Callable[[Outcome], None]  # It is called exactly once, and must be quick.

# Applying an entry cannot be interrupted. A unit of weight is one run or range, about 10 us of work.
BATCH_WEIGHT_MAX: Final = 2_000
# A consumer reads the whole entry for one message of it.
BATCH_BYTES_MAX: Final = 256 * limits.KIB
# An entry has the shortest deadline of its commands. So commands share one only if their deadlines differ by less
# than this factor, and an impatient caller cannot fail the others.
_DEADLINE_FACTOR: Final = 1.25


class _Batch:
    __slots__ = ("bytes", "callbacks", "commands", "deadline_s", "weight")

    def __init__(self, deadline_s: float) -> None:
        self.commands: list[Any] = []
        self.callbacks: list[OnOutcome] = []
        self.deadline_s = deadline_s
        self.weight = self.bytes = 0

    def sort_by_destination(self) -> None:
        """Sort publishes by destination, so that a queue can store its messages as one contiguous range.

        Each caller's publishes keep their order.
        """
        destinations: dict[object, int] = {}
        ranks = [
            destinations.setdefault(
                (each.caller.principal, each.routing_keys, getattr(each, "exchanges", None)), len(destinations)
            )
            for each in self.commands
        ]
        if not 1 < len(destinations) < len(ranks):
            return
        latest: dict[bytes, int] = {}
        for at, each in enumerate(self.commands):
            ranks[at] = latest[each.caller.consumer] = max(ranks[at], latest.get(each.caller.consumer, 0))
        order = sorted(range(len(ranks)), key=ranks.__getitem__)
        self.commands, self.callbacks = [self.commands[at] for at in order], [self.callbacks[at] for at in order]


class Batcher:
    """Collects commands of one kind until the next flush. Within an entry, a caller's commands keep their order."""

    def __init__(self, kind: type[EnqueueBatch | ConsumerBatch]) -> None:
        self._kind = kind
        self._batches: list[_Batch] = []
        self._open: dict[int, _Batch] = {}  # The last batch of each deadline class.
        self._in_flight: dict[object, Sequence[OnOutcome]] = {}  # By the future of the reply.

    def add(self, command: AnyCommand, on_outcome: OnOutcome, deadline_s: float, weight: int, size: int = 0) -> None:
        """Add a command to a batch. `weight` estimates its apply cost; an oversized command gets its own entry."""
        deadline_class = _deadline_bucket(deadline_s)
        batch = self._open.get(deadline_class)
        if batch is None or batch.weight + weight > BATCH_WEIGHT_MAX or batch.bytes + size > BATCH_BYTES_MAX:
            batch = self._open[deadline_class] = _Batch(deadline_s)
            self._batches.append(batch)
        elif deadline_s < batch.deadline_s:
            batch.deadline_s = deadline_s
        batch.commands.append(command)
        batch.callbacks.append(on_outcome)
        batch.weight += weight
        batch.bytes += size

    def flush(self, add: AddProposal) -> None:
        """Propose all batches. One with a single command is proposed as that command."""
        batches, self._batches = self._batches, []
        self._open.clear()
        for batch in batches:
            if len(batch.commands) > 1:
                if self._kind is EnqueueBatch:
                    batch.sort_by_destination()
                self._propose(add, self._kind(tuple(batch.commands)), batch.deadline_s, batch.callbacks)
            else:
                self._propose(add, batch.commands[0], batch.deadline_s, batch.callbacks)

    def _propose(
        self, add: AddProposal, command: AnyCommand, deadline_s: float, callbacks: Sequence[OnOutcome]
    ) -> None:
        try:
            reply = add(command, deadline_s=deadline_s)
        except ValueError, OverflowError:
            # An adapter let through what cannot be encoded. That is a bug, but it must not stop the member (C-9).
            log.exception("command_not_encoded", command=type(command).__name__)
            reply = asyncio.get_running_loop().create_future()
            reply.set_result(Rejected(Reason.INTERNAL, "the command cannot be encoded"))
        self._in_flight[reply] = callbacks
        reply.add_done_callback(self.complete)

    @property
    def has_in_flight(self) -> bool:
        return bool(self._in_flight)

    def complete(self, reply: object) -> None:
        """Run the callbacks of a completed proposal's future. This is a no-op if it is unknown or already handled."""
        callbacks = self._in_flight.pop(reply, None)
        if callbacks is not None:
            _distribute_outcome(callbacks, cast("asyncio.Future[AnyReply]", reply))


@lru_cache(maxsize=1)  # All streams have the same deadline.
def _deadline_bucket(deadline_s: float) -> int:
    return math.floor(math.log(max(deadline_s, 1e-9), _DEADLINE_FACTOR))


def forward_outcome(reply: "asyncio.Future[AnyReply]", on_outcome: OnOutcome) -> None:
    """Call `on_outcome` with the reply or error of a command that was proposed without batching."""
    reply.add_done_callback(partial(_distribute_outcome, (on_outcome,)))


def _distribute_outcome(callbacks: Sequence[OnOutcome], future: "asyncio.Future[AnyReply]") -> None:
    if future.cancelled():  # The event loop is shutting down.
        return
    error = future.exception()
    outcome = error if isinstance(error, SyblineError) else future.result()
    if isinstance(outcome, Replies):
        for on_outcome, reply in zip(callbacks, outcome.replies, strict=True):
            on_outcome(reply)
    else:
        for on_outcome in callbacks:
            on_outcome(outcome)
