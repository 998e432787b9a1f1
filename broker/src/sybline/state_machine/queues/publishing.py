"""Publishing: Enqueue stores a batch in every queue of its keys, or in none (P-1 to P-8, R-1).

The cost grows with the number of runs, not of messages. Bodies stay in the log entry.
"""

from array import array
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from types import MappingProxyType
from typing import Final, NamedTuple

from sybline import limits
from sybline.state_machine.access import authenticate, authorise, forbidden, may_produce
from sybline.state_machine.actions import Action
from sybline.state_machine.commands import Caller, Enqueue, EnqueueFrame, EnqueueRun
from sybline.state_machine.meta import Decision, Effect, Meta
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.replies import AnyReply, Enqueued, KeyRejected, PartlyEnqueued, Reason, Rejected
from sybline.state_machine.sizes import has_own_sizes
from sybline.state_machine.state import State
from sybline.util.binary import NUMBERS, column_from

_KEYS_NAMED_MAX = 10
_ALL: Final = MappingProxyType[int, int]({})
_SIZES_PER_RUN: Final = 16  # This many sizes cost a queue about as much as one run.
WITHOUT_ROOM = (Reason.QUEUE_FULL, Reason.QUEUE_BYTES_FULL, Reason.BATCH_NEVER_FITS)


class _Part(NamedTuple):
    """A run of a batch, with the sizes that a frame gives for it."""

    run: EnqueueRun
    body_bytes: int
    own_sizes: "array[int] | None"  # The size of each message, unless all are equal.


class _Load:
    """The messages and bytes that a batch adds to one queue."""

    __slots__ = ("bytes", "messages")

    def __init__(self) -> None:
        self.messages = 0
        self.bytes = 0

    def add(self, messages: int, body_bytes: int) -> None:
        self.messages += messages
        self.bytes += body_bytes


def action_of(command: Enqueue) -> Action:
    """Return the permission that a publish needs."""
    is_batch = command.batch or type(command) is EnqueueFrame
    return Action.SUBMIT_BATCHED_MESSAGES if is_batch else Action.SUBMIT_MESSAGE


def decide_enqueue(state: State, meta: Meta, command: Enqueue) -> Decision:
    """Decide SubmitMessage and SubmitBatchedMessages; the order of the checks is P-1."""
    caller = command.caller
    action = action_of(command)
    rejected = authorise(state, caller, action, command.routing_keys)
    if rejected is not None:
        return rejected
    _check_runs(command)
    if command.idempotency_key:
        earlier = reply_to_duplicate(state, command)
        if earlier is not None:
            return earlier
    keys = state.routing.keys
    if any(key not in keys for key in command.routing_keys):
        unknown = [key for key in command.routing_keys if key not in keys]
        return Rejected(Reason.KEY_NOT_FOUND, unknown[0], tuple(unknown[:_KEYS_NAMED_MAX]))
    rejected = check_run_count(_count_runs(state, command))
    if rejected is not None:
        return rejected
    loads = _loads(state, command)
    for queue in loads:
        if not may_produce(state, queue, caller.user):
            return forbidden(action, queue.name)
    for queue, load in loads.items():
        rejected = _no_room(queue, load)
        if rejected is not None:
            return _count_rejection(state, queue, load, rejected)
    return lambda: _store(state, meta, command)


def decide_enqueue_frame(state: State, meta: Meta, command: EnqueueFrame) -> Decision:
    """Decide a frame of a publish stream. Each message goes to all queues of its key, or is rejected alone."""
    rejected = authenticate(state, command.caller)
    if rejected is not None:
        return rejected
    parts = _read_parts(command)
    user, producer = command.caller.user, command.producer
    if producer:
        last = state.producers.last_sequence(user, producer)
        if last and command.sequence <= last:
            return state.producers.reply_to(user, producer, command.sequence)
        if command.after != last:
            return Rejected(Reason.FRAME_MISSING, values=(last, command.after))
    rejections = _reject_keys(state, command, parts)

    def change() -> AnyReply:
        _store_runs(state, meta, command, parts, first={number: each.stored for number, each in rejections.items()})
        reply: AnyReply = Enqueued(meta.index)
        if rejections:
            _count_full_queues(state, command, rejections)
            reply = PartlyEnqueued(meta.index, tuple(rejections[number] for number in sorted(rejections)))
        if producer:
            state.producers.remember(user, producer, command.sequence, reply, state.now_ms)
        return reply

    return change


def _read_parts(command: EnqueueFrame) -> list[_Part]:
    """Return the runs of a frame. Raise ValueError unless they describe the bodies exactly."""
    sizes, parts = column_from(NUMBERS, command.sizes), []
    messages = total = at = 0
    for run in command.runs:
        own = None
        if has_own_sizes(run.size_bytes):
            own = sizes[at : at + run.count]
            at += run.count
        body_bytes = run.count * run.size_bytes if own is None else sum(own)
        if run.count <= 0 or run.size_bytes < 0 or not 0 <= run.key_number < len(command.routing_keys):
            raise ValueError("malformed run")
        parts.append(_Part(run, body_bytes, own))
        messages += run.count
        total += body_bytes
    if total != len(command.bodies) or messages > limits.BATCH_MESSAGES_MAX or at != len(sizes):
        raise ValueError("runs and bodies differ")
    return parts


def _reject_keys(state: State, command: EnqueueFrame, parts: Sequence[_Part]) -> dict[int, KeyRejected]:
    """Return the rejections of a frame, by routing key number.

    The first messages of a key are stored if they fit. Otherwise a queue with room for only some would reject a frame
    that batches many callers, however often they retry.
    """
    rejections: dict[int, KeyRejected] = {}
    messages: dict[int, int] = defaultdict(int)  # These three are per key.
    body_bytes: dict[int, int] = defaultdict(int)
    runs: dict[int, int] = defaultdict(int)
    for run, run_bytes, own_sizes in parts:
        messages[run.key_number] += run.count
        body_bytes[run.key_number] += run_bytes
        runs[run.key_number] += 1 if own_sizes is None else 1 + run.count // _SIZES_PER_RUN
    loads: dict[Queue, _Load] = {}
    stored_runs = 0
    for number in messages:
        key = command.routing_keys[number]
        rejected = check_key(state, command.caller, key, Action.SUBMIT_BATCHED_MESSAGES)
        queues = state.routing.keys.get(key) or ()
        stored_runs += runs[number] * len(queues)
        rejected = rejected or check_run_count(stored_runs)
        if rejected is not None:
            rejections[number] = KeyRejected(number, rejected)
            continue
        for queue in queues:
            loads.setdefault(queue, _Load()).add(messages[number], body_bytes[number])
        if any(_no_room(queue, loads[queue]) for queue in queues):
            for queue in queues:
                loads[queue].add(-messages[number], -body_bytes[number])
            rejections[number] = _fill(_single_sizes(number, parts), number, {queue: loads[queue] for queue in queues})
    return rejections


def _single_sizes(number: int, parts: Iterable[_Part]) -> Iterator[tuple[int, int]]:
    """Yield the messages of a key as (count, size) pairs."""
    for run, _, own_sizes in parts:
        if run.key_number != number:
            continue
        if own_sizes is None:
            yield run.count, run.size_bytes
        else:
            yield from ((1, size_bytes) for size_bytes in own_sizes)


def _fill(sizes: Iterable[tuple[int, int]], number: int, loads: Mapping[Queue, _Load]) -> KeyRejected:
    """Accept as many leading messages of a key as fit all its queues, and reject the rest."""
    stored = 0
    for messages, size_bytes in sizes:
        fits = min(messages, *(queue.room(size_bytes, load.messages, load.bytes) for queue, load in loads.items()))
        for load in loads.values():
            load.add(fits, fits * size_bytes)
        stored += fits
        if fits < messages:
            rejected = next(filter(None, (_full(queue, load, size_bytes) for queue, load in loads.items())))
            return KeyRejected(number, rejected, stored)
    raise AssertionError("all messages of the key have room")


def _full(queue: Queue, load: _Load, size_bytes: int) -> Rejected | None:
    """Return why the queue cannot take one more message besides the load, or None if it can."""
    config = queue.config
    if queue.total + load.messages >= config.size:
        return Rejected(Reason.QUEUE_FULL, queue.name, (config.size, queue.total + load.messages, 1))
    if config.max_bytes and queue.bytes + load.bytes + size_bytes > config.max_bytes:
        return Rejected(Reason.QUEUE_BYTES_FULL, queue.name, (config.max_bytes, queue.bytes + load.bytes, size_bytes))
    return None


def _count_full_queues(state: State, command: EnqueueFrame, rejections: Mapping[int, KeyRejected]) -> None:
    """Count the messages rejected by full queues, which shows an operator that a queue is too small."""
    messages = Counter[int]()
    for run in command.runs:
        if run.key_number in rejections:
            messages[run.key_number] += run.count
    for number, key in rejections.items():
        rejected = key.refused
        if rejected.reason in WITHOUT_ROOM:
            queue = state.queues[rejected.subject]
            queue.count_rejected(rejected.reason.value, messages[number] - key.stored, state.now_ms)


def check_key(state: State, caller: Caller, key: str, action: Action) -> Rejected | None:
    """Return a rejection unless the key exists and the caller may publish to it and to all its queues."""
    rejected = authorise(state, caller, action, (key,))
    if rejected is not None:
        return rejected
    queues = state.routing.keys.get(key)
    if queues is None:
        return Rejected(Reason.KEY_NOT_FOUND, key, (key,))
    for queue in queues:
        if not may_produce(state, queue, caller.user):
            return forbidden(action, queue.name)
    return None


def check_run_count(runs: int) -> Rejected | None:
    """Return a rejection if a batch has too many runs.

    The API checks first, counting each run once. Apply counts it once for each queue that it enters.
    """
    if runs <= limits.PUBLISHED_RUNS_MAX:
        return None
    return Rejected(Reason.BATCH_TOO_MIXED, values=(runs, limits.PUBLISHED_RUNS_MAX))


def count_messages(command: Enqueue) -> int:
    """Return the number of messages in a publish. Raise ValueError unless its runs describe the bodies exactly."""
    if isinstance(command, EnqueueFrame):
        _read_parts(command)
    else:
        _check_runs(command)
    return sum(run.count for run in command.runs)


def _check_runs(command: Enqueue) -> None:
    """Raise ValueError unless the runs, which the API has made, describe the bodies exactly."""
    messages = total = 0
    for run in command.runs:
        if run.count <= 0 or not 0 <= run.size_bytes <= limits.BODY_BYTES_MAX:
            raise ValueError("malformed run")
        if not 0 <= run.key_number < len(command.routing_keys):
            raise ValueError("run without key")
        messages += run.count
        total += run.count * run.size_bytes
    if total != len(command.bodies) or messages > limits.BATCH_MESSAGES_MAX:
        raise ValueError("runs and bodies differ")


def reply_to_duplicate(state: State, command: Enqueue) -> AnyReply | None:
    """Return the reply to a publish whose idempotency key is a duplicate or unusable, or None if the key is new."""
    found = state.idempotency.find(command.caller.user, command.idempotency_key, command.digest, state.now_ms)
    return Enqueued(found, duplicate=True) if isinstance(found, int) else found


def _count_runs(state: State, command: Enqueue) -> int:
    """Return how many runs all queues would store, which is the cost of this uninterruptible command."""
    queues = [len(state.routing.keys[key]) for key in command.routing_keys]
    return sum(queues[run.key_number] for run in command.runs)


def _loads(state: State, command: Enqueue) -> dict[Queue, _Load]:
    """Return the messages that each queue would get, in the order in which the batch meets the queues."""
    loads: dict[Queue, _Load] = {}
    for run in command.runs:
        for queue in state.routing.keys[command.routing_keys[run.key_number]]:
            load = loads.get(queue)
            if load is None:
                load = loads[queue] = _Load()
            load.messages += run.count
            load.bytes += run.count * run.size_bytes
    return loads


def _no_room(queue: Queue, load: _Load) -> Rejected | None:
    config = queue.config
    if queue.total + load.messages > config.size:
        if load.messages > config.size:
            return Rejected(Reason.BATCH_NEVER_FITS, queue.name, (config.size, load.messages))
        return Rejected(Reason.QUEUE_FULL, queue.name, (config.size, queue.total, load.messages))
    if config.max_bytes and queue.bytes + load.bytes > config.max_bytes:
        return Rejected(Reason.QUEUE_BYTES_FULL, queue.name, (config.max_bytes, queue.bytes, load.bytes))
    return None


def _count_rejection(state: State, queue: Queue, load: _Load, rejected: Rejected) -> Effect:
    """Return an effect that counts the rejection, which shows an operator that the queue is too small."""

    def change() -> AnyReply:
        queue.count_rejected(rejected.reason.value, load.messages, state.now_ms)
        return rejected

    return change


def _store(state: State, meta: Meta, command: Enqueue) -> AnyReply:
    _store_runs(state, meta, command, [_Part(run, 0, None) for run in command.runs])
    if command.idempotency_key:
        state.idempotency.store(command.caller.user, command.idempotency_key, command.digest, meta.index, state.now_ms)
    return Enqueued(meta.index)


def _store_runs(
    state: State, meta: Meta, command: Enqueue, parts: Iterable[_Part], *, first: Mapping[int, int] = _ALL
) -> None:
    """Append the messages to the queues of their keys. `first` limits the count for some key numbers."""
    position = meta.index * limits.BATCH_MESSAGES_MAX + meta.first_number
    keys = state.routing.keys
    left = dict(first)
    for run, _, own_sizes in parts:
        messages = run.count
        if run.key_number in left:
            messages = min(messages, left[run.key_number])
            left[run.key_number] -= messages
        if messages:
            own_sizes = own_sizes[:messages] if own_sizes is not None else None
            for queue in keys[command.routing_keys[run.key_number]]:
                queue.enter(position, messages, run.size_bytes, state.now_ms, own_sizes)
                queue.counters.published += messages
        position += run.count
