"""Batches: the commands of many callers in one log entry (ADR-0015).

A batch has the same effect as its commands applied one after the other, and each gets its own reply.
"""

from collections.abc import Callable, Iterator, Sequence
from itertools import chain
from operator import attrgetter
from typing import TypeAlias

from msgspec.structs import replace

from sybline import limits
from sybline.state_machine import versions
from sybline.state_machine.cancelling.arrivals import note_lineages
from sybline.state_machine.commands import (
    AnyCommand,
    ConsumerBatch,
    Enqueue,
    EnqueueBatch,
    EnqueueFrame,
    EnqueueRun,
)
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.metadata.headers import NO_HEADERS, HeaderColumns, HeaderRows, join_headers, shared_headers
from sybline.state_machine.metadata.routing import delivery_options_of, exchanges_of
from sybline.state_machine.queues.enqueue.appending import FastPathAppender, count_fast_path_messages
from sybline.state_machine.queues.enqueue.parts import count_messages
from sybline.state_machine.replies import AnyReply, Enqueued, Rejected, Replies
from sybline.state_machine.state import State

Execute: TypeAlias = Callable[[State, Meta, AnyCommand], AnyReply]  # Decides one command and carries it out.
_exchanges = attrgetter("exchanges")
_delivery_options = attrgetter("delivery_options")


def decide_consumer_batch(state: State, meta: Meta, batch: ConsumerBatch, *, execute: Execute) -> Decision:
    """Handle a batch of leases and acks. Its commands are validated and applied one by one."""
    return lambda: Replies(tuple([execute(state, meta, command) for command in batch.commands]))


def decide_enqueue_batch(state: State, meta: Meta, batch: EnqueueBatch, *, execute: Execute) -> Decision:
    """Handle a batch of publishes. They are validated and applied one by one."""
    counts = [count_fast_path_messages(command) or -count_messages(command) for command in batch.commands]
    if sum(map(abs, counts)) > limits.BATCH_MESSAGES_MAX:
        raise ValueError(f"the batch has more than {limits.BATCH_MESSAGES_MAX} messages")

    def change() -> AnyReply:
        appender, stored = FastPathAppender(state), Enqueued(meta.index)
        position = first = meta.index * limits.BATCH_MESSAGES_MAX
        replies: list[AnyReply] = []
        for command, count in zip(batch.commands, counts, strict=True):
            if count > 0 and appender.add(command, position):
                replies.append(stored)
            else:
                appender.flush()
                replies.append(execute(state, replace(meta, first_number=position - first), command))
            if state.cancellations and not isinstance(replies[-1], Rejected):
                note_lineages(state, command, position)
            position += abs(count)
        appender.flush()
        return Replies(tuple(replies))

    return change


def append_unbatched(state: State, meta: Meta, command: AnyCommand) -> Enqueued | None:
    """Store an unbatched publish by the fast path, or return None without changes if that does not apply."""
    if not isinstance(command, Enqueue) or state.version < versions.DELIVERY_FEATURES:
        return None
    appender, position = FastPathAppender(state), meta.index * limits.BATCH_MESSAGES_MAX + meta.first_number
    if not (0 < count_fast_path_messages(command) <= limits.BATCH_MESSAGES_MAX and appender.add(command, position)):
        return None
    appender.flush()
    return Enqueued(meta.index)


def count_published(command: AnyCommand) -> int:
    """Return how many messages a command publishes, including those that will be rejected."""
    commands = command.commands if isinstance(command, EnqueueBatch) else (command,)
    return sum(run.count for each in commands if isinstance(each, Enqueue) for run in each.runs)


def entry_as_single_publish(command: AnyCommand) -> Enqueue | None:
    """Return the messages of a log entry as one publish, or None if it has none.

    Use the result only to read messages. It cannot be applied, because it may list a routing key twice.
    """
    if not isinstance(command, EnqueueBatch):
        return command if isinstance(command, Enqueue) else None
    publishes = command.commands
    frames = [each for each in publishes if isinstance(each, EnqueueFrame)]
    has_exchanges = any(map(_exchanges, frames))
    keys: list[str] = []
    runs: list[EnqueueRun] = []
    numbers: dict[tuple[object, ...], int] = {}  # Where the keys of a publish begin. Most publishes have the same.
    exchanges: list[str] = []
    for each in publishes:
        destinations = (each.routing_keys, each.exchanges if isinstance(each, EnqueueFrame) else ())
        base = numbers.get(destinations)
        if base is None:
            base = numbers[destinations] = len(keys)
            keys += each.routing_keys
            exchanges += exchanges_of(each) if has_exchanges else ()
        runs += (
            [EnqueueRun(base + run.key_number, run.count, run.size_bytes) for run in each.runs] if base else each.runs
        )
    has_options = any(map(_delivery_options, frames))
    return EnqueueFrame(
        publishes[0].caller,
        tuple(keys),
        tuple(runs),
        memoryview(b"".join([each.bodies for each in publishes])),
        headers=_headers_of(publishes, frames),
        sizes=b"".join([each.sizes for each in frames]),
        exchanges=tuple(exchanges),
        delivery_options=tuple(chain.from_iterable(map(delivery_options_of, publishes))) if has_options else (),
    )


def _headers_of(publishes: Sequence[Enqueue], frames: Sequence[EnqueueFrame]) -> HeaderColumns:
    """Merge the header columns of a batch's publishes. Only those in `frames` can have headers."""
    distinct = {each.headers.sets for each in frames}
    if not any(distinct):
        return NO_HEADERS
    if len(distinct) == 1 and len(frames) == len(publishes) and len(sets := frames[0].headers.sets) == 1:
        return shared_headers(sets[0])
    return join_headers(_header_rows(publishes))


def _header_rows(publishes: Sequence[Enqueue]) -> Iterator[tuple[int, bytes]]:
    for each in publishes:
        runs = each.runs
        if messages := runs[0].count if len(runs) == 1 else sum([run.count for run in runs]):
            headers = each.headers if isinstance(each, EnqueueFrame) else NO_HEADERS
            if len(headers.sets) == 1:
                yield messages, headers.sets[0]
            else:
                yield from HeaderRows(headers).header_runs(0, messages)
