"""Acks, nacks and rejects of leased messages (N-1 to N-8, B-1 to B-4, L-6, G-4).

Each message is classified first: leased by the caller, leased by it until the lease expired, a duplicate of its earlier
call, leased to another session, or unknown. Whatever can be applied is, and the reply names the rest (B-4). A parked
dead letter counts as moved, so that the reply to a late ack does not depend on how full the dead-letter queue is (L-6,
D-4).
"""

from bisect import bisect_right
from collections.abc import Callable
from typing import TypeAlias

from sybline import limits
from sybline.state_machine.access import authorise
from sybline.state_machine.actions import Action
from sybline.state_machine.commands import Discard, PositionRange, Return, Settle
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.queues import dead_letters, leasing
from sybline.state_machine.queues.pieces import Piece
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.repeats.retries import Settlement, scope_of
from sybline.state_machine.replies import AnyReply, Done, Reason, Refused, Settled, SettleFailure
from sybline.state_machine.state import State

_Step: TypeAlias = Callable[[Piece], None]


class _Judgement:
    """Classifies the messages of a command by whether the consumer may ack, nack or reject them."""

    __slots__ = ("_consumer", "_failed", "_named", "_repeated", "_scope", "_state", "former", "leased", "queue")

    def __init__(self, state: State, queue: Queue, consumer: bytes, settlement: Settlement) -> None:
        self._state = state
        self.queue = queue
        self._consumer = consumer
        self._scope = scope_of(queue.number, settlement)
        self.leased: list[Piece] = []  # leased by the consumer
        self.former: list[Piece] = []  # ready again since the consumer's lease expired (L-6)
        self._named: list[tuple[int, int]] = []  # positions and counts of both
        self._repeated = 0  # Duplicates of the consumer's recent calls (G-4).
        self._failed: list[SettleFailure] = []

    def add(self, key: int, position: int, messages: int) -> None:
        """Classify messages with consecutive keys and positions."""
        shift, end = position - key, key + messages
        while key < end:
            stop, piece = self.queue.leased.part(key, end)
            if piece is None:
                self._add_unleased(key, stop, shift)
            elif piece.holder == self._consumer:
                self.leased.append(piece)
                self._named.append((key + shift, stop - key))
            else:
                self._miss(key + shift, stop - key, Reason.LEASE_LOST)
            key = stop

    def _add_unleased(self, key: int, end: int, shift: int) -> None:
        while key < end:
            stop, piece = self.queue.returned.part(key, end)
            if piece is None or piece.holder != self._consumer or piece.avoid_until_ms:
                self._miss(key + shift, stop - key, Reason.MESSAGE_NOT_FOUND)
            else:
                self.former.append(piece)
                self._named.append((key + shift, stop - key))
            key = stop

    def _miss(self, position: int, messages: int, reason: Reason) -> None:
        state = self._state
        for part in state.retries.cut(self._consumer, self._scope, position, messages, state.now_ms):
            if part.lately:
                self._repeated += part.messages
            else:
                self._failed.append(SettleFailure(part.position, part.messages, reason))

    def decision(self, *, leased: _Step, former: _Step) -> Decision:
        """Return the reply, or an effect that applies `leased` or `former` to each accepted range."""
        reply = Settled(self._repeated + sum(n for _, n in self._named), tuple(self._failed))
        if not self._named:
            return reply

        def change() -> AnyReply:
            state, queue = self._state, self.queue
            for piece in self.leased:
                queue.end_lease(piece)
                leased(piece)
            for piece in self.former:
                queue.returned.remove(piece)
                former(piece)
            state.retries.remember(self._consumer, self._scope, self._named, state.now_ms)
            dead_letters.room_made(state, queue)
            return reply

        return change


def decide_settle(state: State, meta: Meta, command: Settle) -> Decision:
    """Decide Ack and BatchAck."""
    action = Action.BATCH_ACK if command.batch else Action.ACK
    judged = _judge(state, command, action, Settlement.SETTLED)
    if isinstance(judged, Refused):
        return judged
    queue = judged.queue

    def settle(piece: Piece) -> None:
        queue.counters.settled += piece.count
        queue.leave(piece.key, piece.count, piece.size_bytes)

    return judged.decision(leased=settle, former=settle)


def decide_return(state: State, meta: Meta, command: Return) -> Decision:
    """Decide Nack and BatchNack, and the requeuing of messages that never reached the consumer."""
    if command.undelivered:
        return _decide_undelivered(state, command)
    action = Action.BATCH_ACK if command.batch else Action.ACK
    judged = _judge(state, command, action, Settlement.RETURNED)
    if isinstance(judged, Refused):
        return judged
    queue = judged.queue
    if command.delays_ms and not (len(command.delays_ms) == len(command.ranges) and min(command.delays_ms) >= 0):
        raise ValueError("malformed delays")

    def delay_ms(piece: Piece) -> int:
        """Return the delay of the range that the messages were named in."""
        if not command.delays_ms:
            return 0
        position = queue.moves.position(piece.key)
        return command.delays_ms[bisect_right(command.ranges, position, key=_position) - 1]

    def withhold(piece: Piece) -> None:
        """Withhold the messages from the consumer that nacked them for a while, if others poll the queue (N-6).

        The number of withheld messages is bounded, because each poll of that consumer skips all of them.
        """
        has_place = queue.returned.messages < limits.RETURNED_AVOIDING_MAX
        if command.others_polling and has_place and not delay_ms(piece):
            piece.avoid_until_ms = state.now_ms + limits.AVOID_NACKER_MS
        else:
            piece.holder = b""

    def fail(piece: Piece) -> None:
        withhold(piece)
        dead_letters.fail(state, queue, piece, by_client=True, delay_ms=delay_ms(piece))

    def give_back(piece: Piece) -> None:
        withhold(piece)  # The expired lease was already counted as a failed attempt (L-6).
        dead_letters.put_back(state, queue, piece, delay_ms(piece))

    return judged.decision(leased=fail, former=give_back)


def _decide_undelivered(state: State, command: Return) -> Decision:
    judged = _judge(state, command, Action.GET_MESSAGES, Settlement.RETURNED)
    if isinstance(judged, Refused):
        return judged
    if not judged.leased:
        return Done(changed=False)

    def change() -> AnyReply:
        for piece in judged.leased:
            judged.queue.end_lease(piece)
            piece.holder = b""
            leasing.give_back(judged.queue, piece)
        return Done()

    return change


def decide_discard(state: State, meta: Meta, command: Discard) -> Decision:
    """Decide Discard, which dead-letters the messages, or drops them if there is no dead-letter queue (N-8)."""
    judged = _judge(state, command, Action.BATCH_ACK, Settlement.DISCARDED)
    if isinstance(judged, Refused):
        return judged
    queue = judged.queue

    def discard(piece: Piece) -> None:
        if state.version >= 2:
            piece.last_failed_ms = state.now_ms
        if queue.dead_letters is None:
            dead_letters.remove(state, queue, piece, dead_letters.DISCARDED)
        else:
            dead_letters.dead_letter(state, queue, piece, dead_letters.DISCARDED)

    return judged.decision(leased=discard, former=discard)


def _judge(
    state: State, command: Settle | Return | Discard, action: Action, settlement: Settlement
) -> Refused | _Judgement:
    refused = authorise(state, command.caller, action, (command.queue,))
    if refused is not None:
        return refused
    queue = state.queues.get(command.queue)
    if queue is None:
        return Refused(Reason.QUEUE_NOT_FOUND, command.queue)
    _check_ranges(command.ranges)
    judgement = _Judgement(state, queue, command.caller.consumer, settlement)
    for item in command.ranges:
        for key_range in queue.moves.by_position(item.position, item.count):
            judgement.add(*key_range)
    return judgement


def _position(range_: PositionRange) -> int:
    return range_.position


def _check_ranges(ranges: tuple[PositionRange, ...]) -> None:
    """Raise ValueError unless the API has sorted the ranges, made them disjoint, and cut them at entries of the log."""
    end = 0
    for item in ranges:
        number = item.position % limits.BATCH_MESSAGES_MAX
        if item.position < end or not 0 < item.count <= limits.BATCH_MESSAGES_MAX - number:
            raise ValueError(f"range of {item.count} at {item.position}")
        end = item.position + item.count
