"""Replays a publish after a gap in the log, and keeps each of its messages that a queue does not take (C-12).

The log has no replies. So a rejection may be the one that the publisher got, or it may be new, because the gap had the
queue, the permission, or the ack that made room or freed a unique key.
"""

from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain, product, repeat
from typing import Final, cast

from msgspec import structs

from sybline import limits
from sybline.state_machine.commands import Enqueue, EnqueueFrame, EnqueueNumbered, PositionRange, uniform_size_runs
from sybline.state_machine.dedup.outcomes import list_rejections
from sybline.state_machine.meta import Meta
from sybline.state_machine.metadata.headers import NO_HEADERS, HeaderRows
from sybline.state_machine.metadata.occurrences import read_occurrence
from sybline.state_machine.metadata.routing import delivery_options_of
from sybline.state_machine.queues import recovered, removal, schedules
from sybline.state_machine.queues.enqueue.parts import count_messages
from sybline.state_machine.queues.enqueue.periodic import has_occurrences
from sybline.state_machine.queues.enqueue.publishing import record_for_resends
from sybline.state_machine.queues.routing.destinations import find_destinations
from sybline.state_machine.queues.structures.groups import hash_group_name
from sybline.state_machine.queues.structures.marks import MessageAttributes
from sybline.state_machine.replies import (
    AnyReply,
    Enqueued,
    KeyRejected,
    Reason,
    Rejected,
)
from sybline.state_machine.state import State
from sybline.state_machine.vhosts.vhost import Vhost

_CERTAIN: Final = (Reason.INTERNAL, Reason.IDEMPOTENCY_CONFLICT)  # No lost entry can have prevented these.
_WHOLE: Final = Rejected(Reason.INTERNAL)  # Stands for any reason for which no queue has a message.
_OF_KEPT: Final = "\1"  # Before a user, it gives the scope of the idempotency keys of publishes that were kept.


def replay_publish(state: State, meta: Meta, command: Enqueue, execute: Callable[[], AnyReply]) -> AnyReply:
    """Apply a publish with `execute`, whether or not its producer's previous frame is known."""
    vhost = state.vhosts.get(command.caller.vhost)
    if vhost is None or vhost.is_deleted or not _is_well_formed(command):
        return execute()
    user, publish = state.accounts.dedup_namespace_of(command.caller), _Publish(state, meta, command)
    frame = command if isinstance(command, EnqueueFrame) and command.producer else None
    if frame is not None:
        if not isinstance(frame, EnqueueNumbered):  # Those may always skip numbers.
            state.producers.skip_missing_frames(user, frame, state.now_ms)
        if (earlier := state.producers.check_sequence(user, frame)) is not None:
            # A resend with other bounds than the lost original may have new messages at its end.
            publish.keep(publish.reject_all(), start=state.producers.last_sequence(user, frame.producer) - frame.after)
            return earlier
    reply = execute()
    if not isinstance(reply, Rejected):
        rejections = list_rejections(command, reply)
    elif reply.reason in _CERTAIN:
        return reply
    else:
        rejections = publish.reject_all()
        if frame is not None:  # A resend must not be kept again.
            record_for_resends(state, meta, user, frame, Enqueued(meta.index))
    if not (command.idempotency_key and _join_retry(state, publish, user, reply, is_stored=not rejections)):
        publish.keep(rejections)
    return reply


def _is_well_formed(command: Enqueue) -> bool:
    try:
        count_messages(command)
    except ValueError:
        return False
    return True


def _join_retry(state: State, publish: "_Publish", user: str, reply: AnyReply, *, is_stored: bool) -> bool:
    """Return whether an earlier attempt with this idempotency key was kept. A stored retry replaces that one."""
    command = publish.command
    row = _OF_KEPT + user, command.idempotency_key, command.digest
    if not isinstance(position := state.idempotency.find(*row, state.now_ms), int):
        if not is_stored:
            state.idempotency.store(*row, publish.position, state.now_ms)
        return False
    if is_stored and not (isinstance(reply, Enqueued) and reply.duplicate):
        drop_kept(state, state.vhost_of(command.caller), PositionRange(position, count_messages(command)))
    return True


def drop_kept(state: State, vhost: Vhost, bodies: PositionRange, meant_for: str | None = None) -> None:
    """Delete the kept messages with these bodies, or only those that were meant for one queue."""
    if (queue := recovered.find_queue(vhost)) is None:
        return
    for key, name in recovered.list_kept(queue, bodies.position, bodies.position + bodies.count):
        if meant_for in (None, name):
            span = structs.replace(next(queue.ranges(key, key + 1)), key=key, count=1)
            removal.detach_in_any_state(state, queue, span)
            removal.remove(state, queue, span, removal.ACKED)


class _Publish:
    """A publish that is about to be applied."""

    def __init__(self, state: State, meta: Meta, command: Enqueue) -> None:
        self.command = command
        self.position = meta.index * limits.BATCH_MESSAGES_MAX + meta.first_number
        self._state, self._vhost = state, state.vhost_of(command.caller)
        self._repeats = set(self._find_repeated_occurrences())

    def _list_queues(self) -> list[list[str]]:
        """Return the queues of each routing key. If it has none, the best guess is a queue of its name."""
        destinations = find_destinations(self._vhost, self.command, self._state.version)
        found = map(destinations.of, range(len(self.command.routing_keys)))
        return [[queue.name for queue in self._vhost.route(*each) or ()] or [each[1] or each[0]] for each in found]

    def _find_repeated_occurrences(self) -> Iterator[tuple[str, bytes]]:
        """Yield each queue and header set that is only a claim of a periodic job, or a run that the queue has had."""
        state, command = self._state, self.command
        if not (isinstance(command, EnqueueFrame) and has_occurrences(state, command)):
            return
        now_ms = state.calendar.wall_ms_at(state.now_ms)
        for name, stored in product(set(chain.from_iterable(self._list_queues())), command.headers.sets):
            if (sent := read_occurrence(stored, with_claims=True)) is not None:
                row = schedules.find(self._vhost.queues[name], sent.name) if name in self._vhost.queues else None
                row = row.extra if row is not None and sent.is_extra else row
                if not sent.due_ms or (row is not None and sent.due_ms <= row.due_ms and not row.accepts(sent, now_ms)):
                    yield name, stored

    def reject_all(self) -> list[KeyRejected]:
        return [KeyRejected(number, _WHOLE) for number in range(len(self.command.routing_keys))]

    def keep(self, rejections: Sequence[KeyRejected], start: int = 0) -> None:
        """Keep the messages from `start` on, once for each queue that they have missed."""
        if not rejections:
            return
        queues, seen = self._list_queues(), Counter[int]()
        by_key: defaultdict[int, list[KeyRejected]] = defaultdict(list)
        for each in rejections:
            by_key[each.key_number].append(each)
        for at, (number, size_bytes, marks, headers) in enumerate(_list_messages(self.command)):
            for name in _list_missed_queues(by_key[number], seen[number], queues[number]) if at >= start else ():
                if (name, headers) not in self._repeats:
                    recovered.keep(self._state, self._vhost, name, self.position + at, size_bytes, marks)
            seen[number] += 1


def _list_messages(command: Enqueue) -> Iterator[tuple[int, int, MessageAttributes, bytes]]:
    """Yield the number of each message's routing key, its size, its priority and group, and its headers."""
    sizes = chain.from_iterable(repeat(run.size_bytes, run.count) for run in uniform_size_runs(command))
    rows = HeaderRows(command.headers if isinstance(command, EnqueueFrame) else NO_HEADERS)
    headers = chain.from_iterable(repeat(each, count) for count, each in rows.header_runs(0, count_messages(command)))
    for run, options in zip(command.runs, delivery_options_of(command), strict=True):
        marks = MessageAttributes(priority=options.priority, group=hash_group_name(options.group))
        for _ in range(run.count):
            yield run.key_number, next(sizes), marks, next(headers, b"")


def _list_missed_queues(rejections: Sequence[KeyRejected], at: int, routed: list[str]) -> Iterable[str]:
    """Return the queues that have not stored the message with this place among those of its routing key."""
    missed: dict[str, None] = {}
    for each in rejections:
        refused = each.refused
        if refused.reason is Reason.DUPLICATE:
            if bisect_right(cast("Sequence[int]", refused.values), at) % 2:
                missed[refused.subject] = None
        elif each.stored <= at:
            missed |= dict.fromkeys([refused.subject] if refused.reason is Reason.SKIPPED else routed)
    return missed
