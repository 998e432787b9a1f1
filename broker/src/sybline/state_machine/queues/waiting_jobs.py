"""Changes jobs that wait: replaces or cancels them by their unique key, frees a key, and moves delays (F-23, F-24)."""

from collections.abc import Iterator
from itertools import islice

from sybline import limits
from sybline.state_machine import versions
from sybline.state_machine.commands import CancelByKey, FreeKey, FreeLeasedKey, Reschedule, RunNow
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.metadata.unique_rules import UniqueRule
from sybline.state_machine.permissions.access import authorise
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.queues import peeking, removal, uniqueness
from sybline.state_machine.queues.dead_lettering import dead_letters
from sybline.state_machine.queues.enqueue import storing
from sybline.state_machine.queues.leases import requeuing
from sybline.state_machine.queues.leases.consumed_queue import find_consumed_queue
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures.ranges import MessageRange
from sybline.state_machine.replies import AnyReply, Moved, Reason, Rejected
from sybline.state_machine.state import State


def find_waiting(queue: Queue, rule: UniqueRule) -> list[MessageRange]:
    """Return the newest messages that have a key, and are neither leased nor parked."""
    return list(islice(_waiting_holders(queue, rule), limits.KEY_HOLDERS_PER_COMMAND_MAX))


def _waiting_holders(queue: Queue, rule: UniqueRule) -> Iterator[MessageRange]:
    for key in uniqueness.find_listed(queue, rule):
        if queue.leased.at(key) is None and queue.parked.spans.at(key) is None:
            span = next(queue.ranges(key, key + 1))
            span.key, span.count = key, 1
            yield span


def fits_instead(queue: Queue, waiting: list[MessageRange], size_bytes: int) -> bool:
    """Return whether deleting these messages makes enough room for their replacement."""
    if not (waiting and queue.config.max_bytes):
        return bool(waiting)
    freed = sum([queue.body_bytes(span.key, 1, span.size_bytes) for span in waiting])
    return size_bytes <= freed + max(0, queue.config.max_bytes - queue.usage[1])


def delete_waiting(state: State, queue: Queue, waiting: list[MessageRange], reason: str) -> None:
    """Remove what `find_waiting` has returned."""
    for span in waiting:
        queue.detach_range(span)
        removal.remove(state, queue, span, reason)


def _find_queue(state: State, command: CancelByKey | FreeKey | RunNow | Reschedule, feature: str) -> Queue | Rejected:
    if (rejected := authorise(state, command.caller, Action.PURGE_QUEUE, (command.queue,))) is not None:
        return rejected
    if (queue := state.find_queue(command.caller, command.queue)) is None:
        return Rejected(Reason.QUEUE_NOT_FOUND, command.queue)
    return queue if queue.history is None else Rejected(Reason.NOT_FOR_STREAMS, queue.name, (feature,))


def decide_cancel_by_key(state: State, meta: Meta, command: CancelByKey) -> Decision:
    """Handle CancelByKey. The reply counts the deleted messages."""
    if isinstance(queue := _find_queue(state, command, "unique keys"), Rejected):
        return queue
    rule = UniqueRule(command.digest, is_listed=state.version >= versions.LISTED_KEYS)
    if not (waiting := find_waiting(queue, rule)):
        return Moved(0)

    def change() -> AnyReply:
        delete_waiting(state, queue, waiting, removal.CANCELLED)
        queue.ensure_unique_keys().end_windows(command.digest)  # The job has not run, so it may be sent again.
        dead_letters.on_space_freed(state, queue)
        return Moved(len(waiting))

    return change


def decide_free_key(state: State, meta: Meta, command: FreeKey) -> Decision:
    """Handle FreeKey. The reply counts the messages that took the key, and is at least 1 if it was taken."""
    if isinstance(queue := _find_queue(state, command, "unique keys"), Rejected):
        return queue
    if not uniqueness.is_duplicate(state, queue, UniqueRule(command.digest)):
        return Moved(0)

    def change() -> AnyReply:
        unique = queue.ensure_unique_keys()
        rows = list(islice(unique.of_messages.find_all(command.digest), limits.KEY_HOLDERS_PER_COMMAND_MAX))
        unique.free(MessageRange(key, 1, 0, 0) for key, _, _ in rows)
        unique.end_windows(command.digest)
        return Moved(max(1, len(rows)))

    return change


def decide_free_leased_key(state: State, meta: Meta, command: FreeLeasedKey) -> Decision:
    """Handle FreeLeasedKey. The reply is 1 if a leased message took the key."""
    if isinstance(queue := find_consumed_queue(state, command.caller, command.queue, Action.BATCH_ACK), Rejected):
        return queue
    holders = islice(uniqueness.find_holders(queue, UniqueRule(command.digest)), limits.KEY_HOLDERS_PER_COMMAND_MAX)
    if not (leased := [key for key, _, _ in holders if queue.leased.at(key) is not None]):
        return Moved(0)

    def change() -> AnyReply:
        queue.ensure_unique_keys().free([MessageRange(min(leased), 1, 0, 0)])
        return Moved(1)

    return change


def decide_reschedule(state: State, meta: Meta, command: Reschedule) -> Decision:
    """Handle Reschedule. The reply counts the messages whose due time it has set."""
    if isinstance(queue := _find_queue(state, command, "rescheduling"), Rejected):
        return queue

    def change() -> AnyReply:
        due_ms, changed = state.timer_ms + min(max(1, command.delay_ms), limits.DELAY_MS_MAX), 0
        for span in peeking.messages_at(queue, command.positions):
            if queue.delayed.at(span.key) is not None:
                queue.delayed.remove(span)
                span.deadline_ms = due_ms
                queue.delayed.add(span)
                state.timers.delays.arm(queue, due_ms)
                changed += 1
            elif queue.marked is not None and queue.marked.schedule.set_due_time(span.key, due_ms):
                state.timers.schedules.arm(queue, due_ms)
                changed += 1
        return Moved(changed)

    return change


def decide_run_now(state: State, meta: Meta, command: RunNow) -> Decision:
    """Handle RunNow. The reply counts the messages whose delay it has ended."""
    if isinstance(queue := _find_queue(state, command, "run-now"), Rejected):
        return queue

    def change() -> AnyReply:
        started = 0
        for span in peeking.messages_at(queue, command.positions):
            if queue.delayed.at(span.key) is not None:
                requeuing.end_delay(state, queue, span)
                started += 1
            else:
                started += storing.release_early(state, queue, span.key)
        return Moved(started)

    return change
