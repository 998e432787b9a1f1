"""Batches: the commands of many callers in one log entry (ADR-0015).

A batch has the same effect as its commands applied one after the other, and each gets its own reply.
"""

from collections.abc import Callable, Iterator, Sequence
from itertools import chain
from operator import attrgetter
from typing import Final, TypeAlias

from msgspec.structs import replace

from sybline import limits
from sybline.state_machine.access import authenticate, has_session
from sybline.state_machine.commands import (
    UNBATCHED_PUBLISHES,
    AnyCommand,
    ConsumerBatch,
    Enqueue,
    EnqueueBatch,
    EnqueueFrame,
    EnqueueRun,
)
from sybline.state_machine.header_values import COPIES_MARK
from sybline.state_machine.headers import NO_HEADERS, HeaderColumns, HeaderRows, join_headers, shared_headers
from sybline.state_machine.labels import delivery_options_of, exchanges_of
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.queues.enqueue.parts import count_messages
from sybline.state_machine.queues.enqueue.publishing import action_of, check_key
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.replies import AnyReply, Enqueued, Replies
from sybline.state_machine.state import State

Execute: TypeAlias = Callable[[State, Meta, AnyCommand], AnyReply]  # Decides one command and carries it out.
_COPIES_BYTE: Final = COPIES_MARK[0]
_exchanges = attrgetter("exchanges")
_delivery_options = attrgetter("delivery_options")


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


def store_if_plain(state: State, meta: Meta, command: AnyCommand) -> Enqueued | None:
    """Store a publish that is alone in its entry by the fast path, or return None and change nothing."""
    if not isinstance(command, Enqueue) or state.version < EnqueueBatch.since:
        return None
    appender = _Appender(state, meta.index)
    if not (0 < _plain_count(command) <= limits.BATCH_MESSAGES_MAX and appender.add(command, meta.first_number)):
        return None
    appender.end_run()
    return appender.stored


def _plain_count(command: Enqueue) -> int:
    """Return the number of messages if the publish is one well-formed run without special rules, or else 0."""
    if (
        len(command.runs) != 1
        or len(command.routing_keys) != 1
        or command.idempotency_key
        or type(command) in UNBATCHED_PUBLISHES
    ):
        return 0
    if type(command) is EnqueueFrame:
        if command.sizes or command.delivery_options or len(command.exchanges) > 1:
            return 0
        for stored in command.headers.sets:
            if stored and stored[0] == _COPIES_BYTE:  # `has_copies`, without a call per message.
                return 0
    run = command.runs[0]
    is_whole = 0 < run.size_bytes <= limits.BODY_BYTES_MAX and run.count * run.size_bytes == len(command.bodies)
    return run.count if is_whole and not run.key_number else 0


class _Appender:
    """The fast path of publishes: it stores consecutive ones with the same queues and size as one run.

    It only accepts. Whatever it declines goes to the rules of `publishing.py`, which decide every rejection.
    """

    __slots__ = ("_count", "_index", "_position", "_queues", "_room", "_routes", "_size_bytes", "_state", "stored")

    def __init__(self, state: State, index: int) -> None:
        self._state = state
        self._index = index
        self.stored = Enqueued(index)
        # Publishes change neither permissions nor bindings, so a batch checks each user and destination once.
        self._routes: dict[tuple[object, ...], tuple[str, Sequence[Queue]]] = {}
        self._queues: Sequence[Queue] = ()  # Those of the open run.
        self._position = self._count = self._size_bytes = self._room = 0

    def add(self, command: Enqueue, number: int) -> bool:
        """Store a plain publish whose first message has this number, or return False and change nothing."""
        state, caller, run = self._state, command.caller, command.runs[0]
        exchanges = command.exchanges if type(command) is EnqueueFrame else None
        key = (caller.principal, command.routing_keys, exchanges, command.batch)
        if (route := self._routes.get(key)) is None:
            if authenticate(state, caller) is not None:
                return False
            route = self._routes[key] = caller.user, _find_plain_queues(state, command)
        user, queues = route
        if not has_session(state, caller, user):
            return False
        if queues is not self._queues or run.size_bytes != self._size_bytes:
            self._begin_run(queues, run.size_bytes, number)
        if run.count > self._room:
            return False
        if type(command) is EnqueueFrame and command.producer:
            after, sequence = command.after, command.sequence
            if not state.producers.advance(
                state.accounts.scope_of(caller), command.producer, after, sequence, state.now_ms
            ):
                return False
        self._count += run.count
        self._room -= run.count
        state.sessions.use(caller.consumer, state.now_ms)
        return True

    def _begin_run(self, queues: Sequence[Queue], size_bytes: int, number: int) -> None:
        self.end_run()
        self._queues, self._size_bytes = queues, size_bytes
        self._position = self._index * limits.BATCH_MESSAGES_MAX + number
        if len(queues) == 1:
            self._room = queues[0].room(size_bytes)
        elif queues:
            self._room = min([queue.room(size_bytes) for queue in queues])

    def end_run(self) -> None:
        """Append the open run to its queues."""
        if self._count:
            for queue in self._queues:
                queue.enter(self._position, self._count, self._size_bytes, self._state.now_ms)
                queue.counters.published += self._count
        self._queues = ()
        self._count = self._room = 0


def _find_plain_queues(state: State, command: Enqueue) -> Sequence[Queue]:
    """Return the queues of a publish's only destination, or () if it is rejected or needs a further rule."""
    exchange, key = command.destination(0)
    if check_key(state, command.caller, key, action_of(command), exchange) is not None:
        return ()
    vhost = state.vhost_of(command.caller)
    if vhost.settings.max_bytes is not None or vhost.exchanges.reads_headers(exchange, key):
        return ()
    queues = vhost.route(exchange, key) or ()
    for queue in queues:
        if not queue.is_plain:
            return ()
    return queues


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
    """Return the headers of a batch. `frames` are those of its publishes that can have any."""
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
                yield from HeaderRows(headers).of(0, messages)
