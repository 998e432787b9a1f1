"""Acks, nacks and rejects of leased messages (N-1 to N-8, B-1 to B-4, L-6, G-4).

Each message is first classified: leased by the caller, requeued after the caller's lease expired, already handled by an
earlier call, leased by another session, or unknown. The valid messages are processed, and the reply lists the others
(B-4). A late ack also deletes the dead letter that the caller's expired lease has made, whether that has moved or still
waits for room in its target (L-6, D-4).
"""

from bisect import bisect_right
from collections.abc import Callable
from functools import partial
from typing import TypeAlias

from sybline import limits
from sybline.state_machine import versions
from sybline.state_machine.commands import (
    Ack,
    FreeUniqueKeys,
    Nack,
    NackUnsent,
    NackWithError,
    PositionRange,
    Reject,
    RejectWithError,
)
from sybline.state_machine.dedup.retries import Outcome, outcome_key_prefix
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.queues import error_budget, removal
from sybline.state_machine.queues.dead_lettering import dead_letters, failures
from sybline.state_machine.queues.dead_lettering.deaths import DISCARDED
from sybline.state_machine.queues.leases import late_acks, requeuing
from sybline.state_machine.queues.leases.consumed_queue import find_consumed_queue
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures import group_slots
from sybline.state_machine.queues.structures.ranges import MessageRange
from sybline.state_machine.replies import AckFailure, AckResult, AnyReply, Done, Reason, Rejected
from sybline.state_machine.state import State
from sybline.util.ranges import join_ranges, subranges_not_in_set

_Step: TypeAlias = Callable[[MessageRange], None]


class _AckClassifier:
    """Classifies the messages of a command by whether the consumer may ack, nack or reject them."""

    __slots__ = (
        "_consumer",
        "_failed",
        "_letters",
        "_named",
        "_queue",
        "_repeated",
        "_scope",
        "_state",
        "former",
        "leased",
    )

    def __init__(self, state: State, queue: Queue, consumer: bytes, outcome: Outcome) -> None:
        self._state = state
        self._queue = queue
        self._consumer = consumer
        self._scope = outcome_key_prefix(queue.number, outcome)
        self.leased: list[MessageRange] = []  # leased by the consumer
        self.former: list[MessageRange] = []  # requeued since the consumer's lease expired (L-6)
        self._named: list[tuple[int, int]] = []  # positions and counts of both, and of `_letters`
        self._letters: list[late_acks.DeadLetter] = []
        self._repeated = 0  # Duplicates of the consumer's recent calls (G-4).
        self._failed: list[AckFailure] = []

    def add(self, key: int, position: int, messages: int) -> None:
        """Classify a range of messages whose sort keys and log positions are both consecutive."""
        shift, end = position - key, key + messages
        while key < end:
            stop, span = self._queue.leased.range_or_gap_at(key, end)
            if span is None:
                self._add_unleased(key, stop, shift)
            elif span.holder == self._consumer:
                self.leased.append(span)
                self._named.append((key + shift, stop - key))
            else:
                self._classify_as_retry_or_failure(key + shift, stop - key, Reason.LEASE_LOST)
            key = stop

    def _add_unleased(self, key: int, end: int, shift: int) -> None:
        while key < end:
            stop, span = late_acks.find_formerly_held(self._state, self._queue, self._consumer, key, end)
            if span is None:
                self._classify_as_retry_or_failure(key + shift, stop - key, Reason.MESSAGE_NOT_FOUND)
            else:
                self.former.append(span)
                self._named.append((key + shift, stop - key))
            key = stop

    def _classify_as_retry_or_failure(self, position: int, messages: int, reason: Reason) -> None:
        state = self._state
        for part in state.retries.split_by_recent_outcome(
            self._consumer, self._scope, position, messages, state.now_ms
        ):
            if part.recent:
                self._repeated += part.messages
            else:
                self._failed.append(AckFailure(part.position, part.messages, reason))

    def add_dead_letters(self) -> None:
        """Accept the ack of messages that are missing because the consumer's expired lease has dead-lettered them."""
        missing = [
            PositionRange(each.position, each.count) for each in self._failed if each.reason is Reason.MESSAGE_NOT_FOUND
        ]
        self._letters = late_acks.find_dead_letters(self._state, self._queue, self._consumer, missing)
        if found := join_ranges((each.position, each.position + 1) for each in self._letters):
            self._named = sorted((*self._named, *((start, end - start) for start, end in found)))
            self._failed = [
                AckFailure(start, end - start, each.reason)
                for each in self._failed
                for start, end in subranges_not_in_set(found, each.position, each.position + each.count)
            ]

    def decision(self, *, leased: _Step, former: _Step, is_final: bool = False) -> Decision:
        """Return a function that applies the ack, nack or reject, or just the reply if nothing changes.

        The function calls `leased` for messages that the consumer still leases, and `former` for those whose lease has
        expired.
        """
        reply = AckResult(self._repeated + sum(n for _, n in self._named), tuple(self._failed))
        if not self._named:
            return reply

        def change() -> AnyReply:
            state, queue = self._state, self._queue
            for span in self.former:
                group_slots.retake_slots(queue, span)
            # A dead letter that returns to its full queue makes it drop ready messages, which must not be these.
            for span in self.former if state.version >= versions.DROPS_SPARE_LATE_NACKS else ():
                queue.detach_range(span)
            for span in self.leased:
                queue.end_lease(span)
                leased(span)
            for span in self.former:
                if state.version < versions.DROPS_SPARE_LATE_NACKS:
                    queue.detach_range(span)
                former(span)
            if self._letters:
                _delete_dead_letters(state, self._letters)
            if not is_final:
                state.retries.remember(self._consumer, self._scope, self._named, state.now_ms)
            dead_letters.on_space_freed(state, queue)
            return reply

        return change


def _delete_dead_letters(state: State, letters: list[late_acks.DeadLetter]) -> None:
    for _, queue, key in letters:
        span = next(queue.ranges(key, key + 1))
        span.key, span.count = key, 1
        removal.detach_in_any_state(state, queue, span)
        removal.remove(state, queue, span, removal.ACKED)
    for queue in dict.fromkeys(each.queue for each in letters):
        dead_letters.retry_parked(state, queue)
        dead_letters.on_space_freed(state, queue)


def decide_ack(state: State, meta: Meta, command: Ack) -> Decision:
    """Handle Ack and BatchAck."""
    queue = _find_queue(state, command, Action.BATCH_ACK if command.batch else Action.ACK)
    if isinstance(queue, Rejected):
        return queue
    # An ack that is not remembered needs no classification if its consumer leases all messages, as is usual.
    if command.is_final and (spans := _find_all_leased(queue, command)):
        return partial(_ack_leased, state, queue, spans)
    settle = partial(removal.remove, state, queue, reason=removal.ACKED)
    classified = _classify(state, queue, command, Outcome.ACKED)
    classified.add_dead_letters()
    return classified.decision(leased=settle, former=settle, is_final=command.is_final)


def _find_all_leased(queue: Queue, command: Ack) -> list[MessageRange] | None:
    """Return the messages in key order, or None unless the caller leases them all."""
    if not queue.moves:
        bounds = [(each.position, each.position + each.count) for each in command.ranges]
    elif sum([each.count for each in command.ranges]) <= queue.leased.messages:
        # Moved messages have scattered positions and consecutive keys, so there are far fewer ranges of keys.
        positions = [at for each in command.ranges for at in range(each.position, each.position + each.count)]
        bounds = queue.moves.key_ranges_of_positions(positions)
    else:
        return None
    spans = []
    for first, end in bounds:
        key = first
        while key < end:
            key, span = queue.leased.range_or_gap_at(key, end)
            if span is None or span.holder != command.caller.consumer:
                return None
            spans.append(span)
    return spans


def find_leased(queue: Queue, ranges: tuple[PositionRange, ...]) -> list[MessageRange]:
    """Return the parts of `ranges` that are leased, to any consumer."""
    _check_ranges(ranges)
    spans = []
    for first, _, messages in (
        each for item in ranges for each in queue.moves.ranges_for_positions(item.position, item.count)
    ):
        key = first
        while key < first + messages:
            key, span = queue.leased.range_or_gap_at(key, first + messages)
            if span is not None:
                spans.append(span)
    return spans


def _ack_leased(state: State, queue: Queue, spans: list[MessageRange]) -> AnyReply:
    messages = 0
    for span in spans:
        messages += span.count
        queue.end_lease(span)
        removal.remove(state, queue, span, removal.ACKED)
    dead_letters.on_space_freed(state, queue)
    return AckResult(messages, ())


def decide_nack(state: State, meta: Meta, command: Nack) -> Decision:
    """Handle Nack and BatchNack, including the requeue of messages that never reached the consumer."""
    if command.undelivered:
        return _decide_requeue_undelivered(state, command)
    queue = _find_queue(state, command, Action.BATCH_ACK if command.batch else Action.ACK)
    if isinstance(queue, Rejected):
        return queue
    classified = _classify(state, queue, command, Outcome.NACKED)
    if command.delays_ms and not (len(command.delays_ms) == len(command.ranges) and min(command.delays_ms) >= 0):
        raise ValueError("a nack with delays needs one non-negative delay per range of message ids")

    def delay_ms(span: MessageRange) -> int:
        """Return the requeue delay that the nack specifies for these messages."""
        if not command.delays_ms:
            return 0
        position = queue.moves.message_id_of(span.key)
        return command.delays_ms[bisect_right(command.ranges, position, key=_position) - 1]

    def withhold(span: MessageRange) -> None:
        """Briefly avoid redelivering nacked messages to the same consumer, if other consumers poll the queue (N-6).

        The number of such messages is limited, because each poll by that consumer has to scan past all of them.
        """
        has_place = queue.level_of(span.key).returned.messages < limits.RETURNED_AVOIDING_MAX
        if command.others_polling and has_place and not (delay_ms(span) or queue.options.retry_delay_ms):
            span.avoid_until_ms = state.now_ms + limits.AVOID_NACKER_MS
        else:
            span.holder = b""

    def fail(span: MessageRange) -> None:
        _keep_error(state, queue, span, command)
        withhold(span)
        requeuing.handle_failed_attempt(state, queue, span, nacker=command.caller, delay_ms=delay_ms(span))

    def requeue(span: MessageRange) -> None:
        _keep_error(state, queue, span, command)
        withhold(span)  # The expired lease was already counted as a failed attempt (L-6).
        backoff_left_ms, span.deadline_ms = max(0, span.deadline_ms - state.timer_ms), 0
        requeuing.requeue_after(state, queue, span, delay_ms(span) or backoff_left_ms)

    return classified.decision(leased=fail, former=requeue)


def _decide_requeue_undelivered(state: State, command: Nack) -> Decision:
    queue = _find_queue(state, command, Action.GET_MESSAGES)
    if isinstance(queue, Rejected):
        return queue
    classified = _classify(state, queue, command, Outcome.NACKED)
    if not classified.leased:
        return Done(changed=False)

    def change() -> AnyReply:
        for span in classified.leased:
            queue.end_lease(span)
            span.holder = b""
            if type(command) is NackUnsent:
                span.acquired_count -= 1
            requeuing.requeue(state, queue, span)
        return Done()

    return change


def decide_reject(state: State, meta: Meta, command: Reject) -> Decision:
    """Handle Reject, which dead-letters the messages, or drops them if their queue keeps none (N-8, D-13)."""
    queue = _find_queue(state, command, Action.BATCH_ACK)
    if isinstance(queue, Rejected):
        return queue

    def discard(span: MessageRange) -> None:
        _keep_error(state, queue, span, command)
        failures.give_up(state, queue, span, DISCARDED, command.caller)

    return _classify(state, queue, command, Outcome.DISCARDED).decision(leased=discard, former=discard)


def decide_free_unique_keys(state: State, meta: Meta, command: FreeUniqueKeys) -> Decision:
    """Handle FreeUniqueKeys. A message that the caller could not ack keeps its key."""
    queue = _find_queue(state, command, Action.BATCH_ACK)
    if isinstance(queue, Rejected):
        return queue
    classified = _classify(state, queue, command, Outcome.ACKED)

    def change() -> AnyReply:
        if queue.unique is not None:
            queue.unique.free(classified.leased + classified.former)
        return Done()

    return change


def _keep_error(state: State, queue: Queue, span: MessageRange, command: Nack | Reject) -> None:
    if isinstance(command, NackWithError | RejectWithError) and command.error:
        error_budget.set_error(state, queue, span.key, span.count, command.error)


def _find_queue(state: State, command: Ack | Nack | Reject | FreeUniqueKeys, action: Action) -> Queue | Rejected:
    """Return the command's queue after checking permissions and validating the command."""
    queue = find_consumed_queue(state, command.caller, command.queue, action)
    if not isinstance(queue, Rejected):
        _check_ranges(command.ranges)
    return queue


def _classify(
    state: State, queue: Queue, command: Ack | Nack | Reject | FreeUniqueKeys, outcome: Outcome
) -> _AckClassifier:
    classification = _AckClassifier(state, queue, command.caller.consumer, outcome)
    for item in command.ranges:
        for key_range in queue.moves.ranges_for_positions(item.position, item.count):
            classification.add(*key_range)
    return classification


def _position(range_: PositionRange) -> int:
    return range_.position


def _check_ranges(ranges: tuple[PositionRange, ...]) -> None:
    """Raise ValueError unless the ranges are sorted, disjoint, non-empty, and each within one log entry."""
    end = 0
    for item in ranges:
        number = item.position % limits.BATCH_MESSAGES_MAX
        if item.position < end or not 0 < item.count <= limits.BATCH_MESSAGES_MAX - number:
            raise ValueError(
                f"invalid range of {item.count} messages at position {item.position}: ranges must be sorted, "
                "disjoint, non-empty and each within one log entry"
            )
        end = item.position + item.count
