"""Handles the stream commands: named readers, replay, retention grace periods, and size caps on low disk space."""

from functools import partial
from typing import Final

from msgspec import structs

from sybline import limits
from sybline.state_machine.accounts import lineage
from sybline.state_machine.commands import (
    Caller,
    DeleteReader,
    EndGracePeriods,
    OpenReader,
    ReleaseReader,
    Replay,
    ReplayedMessage,
    ResetReader,
    SetLowDiskCaps,
    StoreOffset,
    StreamCall,
    TrimStream,
)
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.permissions.access import authorise, decide
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.messages import AddToQueue, Consume, PerformAction
from sybline.state_machine.queues import options
from sybline.state_machine.queues.dead_lettering import moving
from sybline.state_machine.queues.leases import subscriptions
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures.groups import hash_group_name
from sybline.state_machine.queues.structures.marks import MessageAttributes
from sybline.state_machine.queues.structures.subscribers import PROCESS_BYTES
from sybline.state_machine.replies import AnyReply, Done, Moved, Reason, Rejected, Reply
from sybline.state_machine.state import State
from sybline.state_machine.streams.history import NamedReader, StreamHistory
from sybline.state_machine.streams.retention import end_grace_period, may_grow
from sybline.state_machine.vhosts import shares

_VACANT_FROM_BYTES: Final = 8  # A released name has a log time behind its lineage, and so is shorter than any token.
_HELD_PER_COMMAND_MAX: Final = 500  # The leader repeats the command for further streams.


def find_stream(state: State, caller: Caller, name: str, action: Action, number: int = 0) -> Queue | Rejected:
    """Return a stream if the caller may perform `action` on it. `number`, if given, must match its queue number."""
    vhost = state.vhosts.get(caller.vhost)
    stream = None if vhost is None else vhost.queues.get(name)
    if stream is None or number not in (0, stream.number):
        return authorise(state, caller, action, (name,)) or Rejected(Reason.QUEUE_NOT_FOUND, name)
    is_reading = action in (Action.GET_MESSAGES, Action.REDRIVE_QUEUE)
    if rejected := decide(state, caller, Consume(name, action) if is_reading else PerformAction(action, (name,))):
        return rejected
    return Rejected(Reason.NOT_A_STREAM, name) if stream.history is None else stream


def _find_history(state: State, command: StreamCall, *actions: Action) -> StreamHistory | Rejected:
    for action in actions:
        stream = find_stream(state, command.caller, command.queue, action, command.number)
        if isinstance(stream, Rejected):
            return stream
    history = state.numbers[command.number].history
    assert history is not None
    return history


# --- named readers ---
def decide_open_reader(state: State, meta: Meta, command: OpenReader) -> Decision:
    """Handle OpenReader, which makes the caller the only active consumer of a named stream reader."""
    if isinstance(history := _find_history(state, command, Action.GET_MESSAGES, Action.BATCH_ACK), Rejected):
        return history
    known = history.readers.get(command.name)
    if command.is_reconnect and (known is None or known.instance != command.instance):
        return Rejected(Reason.READER_FENCED, command.queue, (command.name,))
    offset = (known or command).offset
    if command.replaces is not None:
        if known is None or lineage.consumer_id_prefix(known.holder) != command.replaces:
            return Rejected(Reason.READER_FENCED, command.queue, (command.name,))
        offset = max(offset, command.offset)
    put = _decide_put_reader(
        state, command, history, NamedReader(offset, state.now_ms, command.holder, command.instance)
    )
    if isinstance(put, Reply) or not command.is_renewed:
        return put

    def change() -> AnyReply:
        subscriptions.renew_process_lease(state, command.holder[-PROCESS_BYTES:])
        return put()

    return change


def decide_release_reader(state: State, meta: Meta, command: ReleaseReader) -> Decision:
    """Handle ReleaseReader, which lets a standby consumer take over a named reader.

    The previous consumer can still resume it.
    """
    stream = state.streams.get(command.number)
    if stream is None or (history := stream.history) is None:
        return Done(changed=False)
    if (known := history.readers.get(command.name)) is None or known.holder != command.holder:
        return Done(changed=False)
    released = lineage.consumer_id_prefix(known.holder) + (state.now_ms + command.linger_ms).to_bytes(
        _VACANT_FROM_BYTES
    )

    def change() -> AnyReply:
        stream.mark_dirty()
        history.readers.put(command.name, structs.replace(known, holder=released))
        return Done()

    return change


def can_take_over_reader(state: State, reader: NamedReader, now_ms: int) -> bool:
    """Return whether a standby consumer may take over a named reader.

    It may once the active consumer has released the reader and its time to resume has passed, or once no broker process
    renews the reader and it has not been updated for SUBSCRIPTION_MS (T-13).
    """
    vacant_from = reader.holder.removeprefix(lineage.consumer_id_prefix(reader.holder))
    if len(vacant_from) == _VACANT_FROM_BYTES:
        return int.from_bytes(vacant_from) <= now_ms
    # No member renews a reader that polls, or one that was reset.
    is_renewed = reader.holder[-PROCESS_BYTES:] in state.subscribing
    return not is_renewed and reader.updated_ms + limits.SUBSCRIPTION_MS <= now_ms


def decide_store_offset(state: State, meta: Meta, command: StoreOffset) -> Decision:
    """Handle StoreOffset, which commits a named reader's offset. Only ResetReader can lower an offset."""
    if isinstance(history := _find_history(state, command, Action.BATCH_ACK), Rejected):
        return history
    known = history.readers.get(command.name)
    if known is None or not known.holder or known.holder != command.holder:
        return Rejected(Reason.READER_FENCED, command.queue, (command.name,))
    if command.offset <= known.offset:
        return Done(changed=False)
    return _decide_put_reader(
        state, command, history, structs.replace(known, offset=command.offset, updated_ms=state.now_ms)
    )


def decide_reset_reader(state: State, meta: Meta, command: ResetReader) -> Decision:
    """Handle ResetReader. The active consumer is fenced, and continues at the new offset if it reconnects."""
    if isinstance(history := _find_history(state, command, Action.PURGE_QUEUE), Rejected):
        return history
    if (known := history.readers.get(command.name)) is None:
        return Rejected(Reason.READER_NOT_FOUND, command.queue, (command.name,))
    return _decide_put_reader(state, command, history, NamedReader(command.offset, state.now_ms, b"", known.instance))


def _decide_put_reader(
    state: State, command: OpenReader | StoreOffset | ResetReader, history: StreamHistory, reader: NamedReader
) -> Decision:
    if not 0 <= reader.offset <= history.next_offset:
        raise ValueError(f"reader offset {reader.offset} is outside the stream's range, 0 to {history.next_offset}")
    if command.name not in history.readers:
        if len(history.readers) >= limits.READERS_PER_STREAM_MAX:
            return Rejected(Reason.LIMIT, "named readers of a stream", (limits.READERS_PER_STREAM_MAX,))
        if (rejected := shares.NAMED_READERS.check(state, command.caller)) is not None:
            return rejected

    def change() -> AnyReply:
        state.numbers[command.number].mark_dirty()
        history.readers.put(command.name, reader)
        return Done()

    return change


def decide_delete_reader(state: State, meta: Meta, command: DeleteReader) -> Decision:
    """Handle the deletion of a named reader. Its active consumer can no longer commit offsets."""
    if isinstance(history := _find_history(state, command, Action.PURGE_QUEUE), Rejected):
        return history
    if command.name not in history.readers:
        return Done(changed=False)

    def change() -> AnyReply:
        state.numbers[command.number].mark_dirty()
        history.readers.remove(command.name)
        return Done()

    return change


# --- replay ---
def decide_replay(state: State, meta: Meta, command: Replay) -> Decision:
    """Handle Replay, which copies stream messages into a queue. It stops when the queue is full, and drops nothing."""
    if (
        rejected := authorise(state, command.caller, Action.REDRIVE_QUEUE, (command.queue, command.target))
    ) is not None:
        return rejected
    if isinstance(history := _find_history(state, command, Action.REDRIVE_QUEUE), Rejected):
        return history
    if (target := state.find_queue(command.caller, command.target)) is None:
        return Rejected(Reason.QUEUE_NOT_FOUND, command.target)
    if target.delays_for:
        return Rejected(Reason.HOLDING_QUEUE, target.name, (target.delays_for,))
    if rejected := decide(state, command.caller, AddToQueue(target.name, Action.REDRIVE_QUEUE)):
        return rejected
    if target.history is not None:
        return Rejected(Reason.NOT_FOR_STREAMS, target.name, ("being the target of a replay",))
    if len(command.messages) > limits.MOVES_PER_COMMAND_MAX:
        raise ValueError(f"the replay command has more than {limits.MOVES_PER_COMMAND_MAX} messages")
    if command.offset < history.first_offset or not command.messages:  # A dead body must never become live again.
        return Moved(0)
    return _check_room(state, target, command.messages[0]) or partial(_replay, state, target, command)


def _check_room(state: State, target: Queue, message: ReplayedMessage) -> Rejected | None:
    if target.holds_position(message.position):
        return None
    vhost, (used, used_bytes) = state.vhosts[target.vhost], target.usage
    if used >= target.config.size:
        return Rejected(Reason.QUEUE_FULL, target.name, (target.config.size, used, 1))
    if not target.has_room(message.size_bytes):
        return Rejected(Reason.QUEUE_BYTES_FULL, target.name, (target.config.max_bytes, used_bytes, message.size_bytes))
    most, added = vhost.settings.max_bytes, message.size_bytes + message.header_bytes
    if most is not None and vhost.stored.bytes + added > most:
        return Rejected(Reason.VHOST_FULL, values=(most, vhost.stored.bytes, added))
    return None


def _replay(state: State, target: Queue, command: Replay) -> AnyReply:
    for done, each in enumerate(command.messages):
        if _check_room(state, target, each) is not None:
            return Moved(done)
        if target.holds_position(each.position):  # A queue never holds a message twice (P-6).
            target.counters.merged += 1
            continue
        marks = MessageAttributes(0, each.priority, hash_group_name(each.group), None, each.header_bytes)
        moving.append_moved_message(state, target, each.position, each.size_bytes, marks, None)
        if target.options.keeps_routing_keys:
            target.keys_kept_from = max(target.keys_kept_from, each.position + 1)
    return Moved(len(command.messages))


# --- grace periods ---
def decide_trim_stream(state: State, meta: Meta, command: TrimStream) -> Decision:
    """Handle TrimStream, which applies a lowered retention now. The reply counts the messages to be deleted."""
    if isinstance(history := _find_history(state, command, Action.PURGE_QUEUE), Rejected):
        return history
    if history.grace is None:
        return Moved(0)

    def change() -> AnyReply:
        stream = state.numbers[command.number]
        end_grace_period(state, stream)
        if state.is_expiry_suspended:
            return Moved(0)
        return Moved(history.count_beyond_retention(history.retention_of(stream.options), state.timer_ms))

    return change


def decide_end_grace_periods(state: State, meta: Meta, command: EndGracePeriods) -> Decision:
    """Handle EndGracePeriods: end the delay that protects messages after a stream's retention limit was reduced."""
    streams = [
        each
        for each in map(state.streams.get, command.numbers)
        if each is not None
        and each.history is not None
        and each.history.grace is not None
        and (each.history.grace.since_ms or 0) <= command.began_by_ms
    ]

    def change() -> AnyReply:
        for stream in streams:
            end_grace_period(state, stream)
        return Done(changed=bool(streams))

    return change


# --- low disk space ---
def streams_needing_low_disk_cap_change(state: State, *, is_held: bool) -> list[Queue]:
    """Return the streams whose low-disk size cap must be set (`is_held`) or lifted."""
    if is_held:
        return [each for each in state.streams.values() if may_grow(state, each)]
    return [each for each in state.streams.values() if each.is_capped_by_low_disk]


def decide_set_low_disk_caps(state: State, meta: Meta, command: SetLowDiskCaps) -> Decision:
    """Handle SetLowDiskCaps, which caps growing streams at their current size on low disk space, or lifts the caps."""
    streams = streams_needing_low_disk_cap_change(state, is_held=command.is_held)[:_HELD_PER_COMMAND_MAX]

    def change() -> AnyReply:
        for stream in streams:
            assert stream.history is not None
            stream.mark_dirty()
            # A limit of 0 would mean something else.
            stream.history.held_at = (max(1, stream.total), max(1, stream.bytes)) if command.is_held else None
            options.recompute_options(state, stream)
        return Done(changed=bool(streams))

    return change
