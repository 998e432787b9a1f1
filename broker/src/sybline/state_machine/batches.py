"""Batches: the commands of many callers in one log entry (ADR-0015).

A batch has the same effect as its commands applied one after the other, and each gets its own reply.
"""

from collections.abc import Callable, Iterator, Sequence
from itertools import chain
from typing import Final, TypeAlias

from msgspec.structs import replace

from sybline import limits
from sybline.state_machine.access import authenticate
from sybline.state_machine.accounts.login import record_use
from sybline.state_machine.commands import AnyCommand, ConsumerBatch, Enqueue, EnqueueBatch, EnqueueFrame, EnqueueRun
from sybline.state_machine.headers import NO_HEADERS, HeaderRows, join_headers
from sybline.state_machine.labels import exchanges_of, marks_of
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.queues.parts import count_messages
from sybline.state_machine.queues.publishing import action_of, check_key
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.replies import AnyReply, Enqueued, Replies
from sybline.state_machine.state import State

Execute: TypeAlias = Callable[[State, Meta, AnyCommand], AnyReply]  # Decides one command and carries it out.
_NO_RUN: Final = ()


def decide_consumer_batch(state: State, meta: Meta, batch: ConsumerBatch, *, execute: Execute) -> Decision:
    """Decide a batch of leases and acks. Each of its commands is decided when its turn comes."""
    return lambda: Replies(tuple([execute(state, meta, command) for command in batch.commands]))


def decide_enqueue_batch(state: State, meta: Meta, batch: EnqueueBatch, *, execute: Execute) -> Decision:
    """Decide a batch of publishes. Each of them is decided when its turn comes."""
    counts = [_plain_count(command) or -count_messages(command) for command in batch.commands]
    if sum(map(abs, counts)) > limits.BATCH_MESSAGES_MAX:
        raise ValueError("too many messages")

    def change() -> AnyReply:
        appender, number = _Appender(state, meta.index), 0
        replies: list[AnyReply] = []
        for command, count in zip(batch.commands, counts, strict=True):
            if count > 0 and appender.add(command, number):
                replies.append(appender.stored)
            else:
                appender.end_run()
                replies.append(execute(state, replace(meta, first_number=number), command))
            number += abs(count)
        appender.end_run()
        return Replies(tuple(replies))

    return change


def _plain_count(command: Enqueue) -> int:
    """Return the number of messages if the publish is one well-formed run without special rules, or else 0."""
    if len(command.runs) != 1 or len(command.routing_keys) != 1 or command.idempotency_key:
        return 0
    run = command.runs[0]
    is_whole = 0 < run.size_bytes <= limits.BODY_BYTES_MAX and run.count * run.size_bytes == len(command.bodies)
    has_columns = type(command) is EnqueueFrame and (
        command.sizes or command.marks or len(command.exchanges) not in (0, len(command.routing_keys))
    )
    return run.count if is_whole and not run.key_number and not has_columns else 0


class _Appender:
    """The fast path of a batch: it stores consecutive publishes with the same user, key and size as one run.

    It only accepts. Whatever it declines goes to the rules of `publishing.py`, which decide every rejection.
    """

    __slots__ = ("_count", "_index", "_kind", "_position", "_queues", "_room", "_size_bytes", "_state", "stored")

    def __init__(self, state: State, index: int) -> None:
        self._state = state
        self._index = index
        self.stored = Enqueued(index)
        self._kind: tuple[object, ...] = _NO_RUN  # What all publishes of the open run have in common.
        self._queues: Sequence[Queue] = ()
        self._position = self._count = self._size_bytes = self._room = 0

    def add(self, command: Enqueue, number: int) -> bool:
        """Store a plain publish whose first message has this number, or return False and change nothing."""
        state, caller, run = self._state, command.caller, command.runs[0]
        if authenticate(state, caller) is not None:
            return False
        kind = (caller.user, command.destination(0), run.size_bytes, command.batch, type(command))
        if kind != self._kind:
            self._begin_run(command, number)
            self._kind = kind
        if run.count > self._room:
            return False
        if type(command) is EnqueueFrame and command.producer:
            producers = state.producers
            if not command.sequence > command.after == producers.last_sequence(caller.user, command.producer):
                return False
            producers.remember(caller.user, command.producer, command.sequence, self.stored, state.now_ms)
        self._count += run.count
        self._room -= run.count
        record_use(state, caller)
        return True

    def _begin_run(self, command: Enqueue, number: int) -> None:
        self.end_run()
        (exchange, key), size_bytes = command.destination(0), command.runs[0].size_bytes
        if check_key(self._state, command.caller, key, action_of(command), exchange) is None:
            self._queues = self._state.route(exchange, key) or ()
            self._room = min([queue.room(size_bytes) if queue.is_plain else 0 for queue in self._queues], default=0)
            self._position, self._size_bytes = self._index * limits.BATCH_MESSAGES_MAX + number, size_bytes

    def end_run(self) -> None:
        """Append the open run to its queues."""
        if self._count:
            for queue in self._queues:
                queue.enter(self._position, self._count, self._size_bytes, self._state.now_ms)
                queue.counters.published += self._count
        self._kind, self._count, self._room = _NO_RUN, 0, 0


def count_published(command: AnyCommand) -> int:
    """Return how many positions the messages of a log entry have."""
    commands = command.commands if isinstance(command, EnqueueBatch) else (command,)
    return sum(run.count for each in commands if isinstance(each, Enqueue) for run in each.runs)


def messages_of(command: AnyCommand) -> Enqueue | None:
    """Return the messages of a log entry as one publish, or None if it has none.

    It is for reading, not applying: its routing keys may repeat.
    """
    if not isinstance(command, EnqueueBatch):
        return command if isinstance(command, Enqueue) else None
    publishes = command.commands
    frames = [each for each in publishes if isinstance(each, EnqueueFrame)]
    has_exchanges = any(each.exchanges for each in frames)
    keys: list[str] = []
    runs: list[EnqueueRun] = []
    numbers: dict[tuple[object, ...], int] = {}  # Where the keys of a publish begin. Most publishes have the same.
    exchanges: list[str] = []
    for each in publishes:
        destinations = (each.routing_keys, exchanges_of(each)) if has_exchanges else each.routing_keys
        base = numbers.get(destinations)
        if base is None:
            base = numbers[destinations] = len(keys)
            keys += each.routing_keys
            exchanges += exchanges_of(each) if has_exchanges else ()
        runs += (
            [EnqueueRun(base + run.key_number, run.count, run.size_bytes) for run in each.runs] if base else each.runs
        )
    has_headers = any(each.headers.sets for each in frames)
    has_marks = any(each.marks for each in frames)
    return EnqueueFrame(
        publishes[0].caller,
        tuple(keys),
        tuple(runs),
        memoryview(b"".join([each.bodies for each in publishes])),
        headers=join_headers(_header_rows(publishes)) if has_headers else NO_HEADERS,
        sizes=b"".join([each.sizes for each in frames]),
        exchanges=tuple(exchanges),
        marks=tuple(chain.from_iterable(map(marks_of, publishes))) if has_marks else (),
    )


def _header_rows(publishes: Sequence[Enqueue]) -> Iterator[tuple[int, bytes]]:
    for each in publishes:
        if messages := sum(run.count for run in each.runs):
            headers = each.headers if isinstance(each, EnqueueFrame) else NO_HEADERS
            if len(headers.sets) == 1:
                yield messages, headers.sets[0]
            else:
                yield from HeaderRows(headers).of(0, messages)
