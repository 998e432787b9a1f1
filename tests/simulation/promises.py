"""The promises of the delivery features, checked against the committed log and its replies.

No reply says when a message expired or was dropped. So this follows what clients can know, as bounds on each message,
and finds the messages that left without an ack among the dead letters at the end.
"""

from collections import Counter
from dataclasses import dataclass, field

from sybline import limits
from sybline.state_machine.commands import (
    Ack,
    CloseSession,
    DeclareQueue,
    DeliveryOptions,
    EnqueueFrame,
    LeaseMessages,
    Nack,
    OpenSession,
    Reject,
    SetClock,
    Tick,
)
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.queues.peeking import PeekedMessage
from sybline.state_machine.replies import AckResult, Done, Enqueued, Leased, PartlyEnqueued, Reason, Rejected
from tests.simulation.features import ATTEMPTS, GRAVES, ROUTES
from tests.simulation.history import Applied
from tests.simulation.streams import positions_of
from tests.simulation.violation import Violation

_NEVER = 1 << 62


@dataclass
class _Message:
    """One message of one queue. Times are timer time, except for that of the lease."""

    position: int
    marks: DeliveryOptions
    ttl_ms: int
    ready_ms: int  # It must not be leased before this.
    reached_ms: int  # The highest timer time since `ready_ms` was set. A step back of the clock undoes nothing.
    expires_ms: int = _NEVER  # It must not be leased after this.
    is_scheduled: bool = False
    may_expire_ms: int = _NEVER
    holder: bytes = b""  # The last one, also after its lease has expired.
    lease_ends_ms: int = 0
    leases: int = 0
    nacks: int = 0
    is_discarded: bool = False
    is_overtaken: bool = False  # A later message of its group was delivered, so it must have left.


@dataclass
class _Queue:
    name: str
    options: QueueFeatures
    unacked: dict[int, _Message] = field(default_factory=dict)  # by position


class Promises:
    """Follows the commands of `features.py` in log order."""

    def __init__(self, totals: "Counter[str]") -> None:
        self._totals = totals
        self._queues: dict[str, _Queue] = {}
        self._offsets_ms: list[int] = []
        self._now_ms = self._timer_ms = self._highest_timer_ms = 0

    def apply(self, applied: Applied) -> None:
        """Follow one command, and raise a Violation if its reply breaks a promise."""
        command, reply = applied.command, applied.reply
        # Two members may both try to open the one session of a run, with the same token.
        if isinstance(reply, Rejected) and reply.reason is Reason.INTERNAL and not isinstance(command, OpenSession):
            raise Violation("internal error", f"{reply.subject} in {command}")
        self._set_time(applied.now_ms)
        match command, reply:
            case SetClock(), Done():
                self._offsets_ms.append(command.offset_ms)
                self._set_time(applied.now_ms)
            case Tick(), _:
                self._start_ttls()
            case DeclareQueue(features=QueueFeatures() as features), Done(changed=True):
                self._queues[command.name] = _Queue(command.name, features)
            case EnqueueFrame(), Enqueued() | PartlyEnqueued() if command.delivery_options:
                self._publish(command, reply, applied.first_position)
            case LeaseMessages(), Leased() if command.queue in self._queues:
                for position in positions_of(reply.deliveries):
                    self._lease(self._queues[command.queue], position, command)
            case Ack() | Nack() | Reject(), AckResult() if command.queue in self._queues:
                self._settle(self._queues[command.queue], command, reply)
            case CloseSession(), Done():
                for message in self._messages():
                    # An expired lease is no longer the session's. A late ack with the same token counts (L-6).
                    if message.holder == command.caller.consumer and message.lease_ends_ms > self._now_ms:
                        message.holder, message.lease_ends_ms = b"", 0

    def _messages(self) -> list[_Message]:
        return [message for queue in self._queues.values() for message in queue.unacked.values()]

    def _set_time(self, now_ms: int) -> None:
        timer_ms = now_ms + (self._offsets_ms[-1] - self._offsets_ms[0] if self._offsets_ms else 0)
        if timer_ms < self._timer_ms:
            for message in self._messages():
                message.reached_ms = max(message.reached_ms, self._timer_ms)
        self._now_ms, self._timer_ms = now_ms, timer_ms
        self._highest_timer_ms = max(self._highest_timer_ms, timer_ms)

    def _has_reached(self, message: _Message, timer_ms: int) -> bool:
        return max(message.reached_ms, self._timer_ms) >= timer_ms

    def _start_ttls(self) -> None:
        """A tick makes all due messages ready, so their TTL starts now at the latest (F-2, F-3)."""
        for message in self._messages():
            if message.is_scheduled and message.ready_ms <= self._timer_ms:
                self._start_ttl(message)

    def _start_ttl(self, message: _Message) -> None:
        message.is_scheduled = False
        if message.ttl_ms:
            message.expires_ms = max(message.reached_ms, self._timer_ms) + message.ttl_ms

    # ------------------------------------------------------------------ commands

    def _publish(self, frame: EnqueueFrame, reply: Enqueued | PartlyEnqueued, position: int) -> None:
        rejections = reply.keys if isinstance(reply, PartlyEnqueued) else ()
        before = Counter[int]()  # The earlier messages of each key.
        for run, marks in zip(frame.runs, frame.delivery_options, strict=True):
            key = run.key_number
            for name in ROUTES[frame.exchanges[key], frame.routing_keys[key]]:
                stored = [
                    each.stored - before[key]
                    for each in rejections
                    if each.key_number == key
                    and (each.refused.reason is not Reason.SKIPPED or each.refused.subject == name)
                ]
                for number in range(min([run.count, *stored])):
                    self._enter(self._queues[name], position + number, marks)
            before[key] += run.count
            position += run.count

    def _enter(self, queue: _Queue, position: int, marks: DeliveryOptions) -> None:
        ready_ms = self._timer_ms + marks.delay_ms
        if marks.deliver_at_ms:
            ready_ms = max(ready_ms, marks.deliver_at_ms - (self._offsets_ms[0] if self._offsets_ms else 0))
        ttls = [max(ttl_ms, limits.TTL_MS_MIN) for ttl_ms in (marks.ttl_ms, queue.options.message_ttl_ms) if ttl_ms]
        message = _Message(position, marks, min(ttls, default=0), ready_ms, self._timer_ms, is_scheduled=True)
        if ttls:
            message.may_expire_ms = ready_ms + message.ttl_ms
        if ready_ms == self._timer_ms:
            self._start_ttl(message)
        queue.unacked[position] = message
        self._totals["messages with marks"] += 1

    def _lease(self, queue: _Queue, position: int, checkout: LeaseMessages) -> None:
        where = f"{position} of {queue.name} at {self._timer_ms}"
        message = queue.unacked.get(position)
        if message is None or message.is_discarded:
            raise Violation("delivered again", f"{where} was never stored, or is acked or rejected")
        if message.lease_ends_ms > self._now_ms:
            raise Violation("held twice", f"{where}: {message}")
        if not self._has_reached(message, message.ready_ms):
            raise Violation("delivered early", f"{where}: {message}")
        if self._timer_ms > message.expires_ms:
            raise Violation("expired but delivered", f"{where}: {message}")
        if message.is_overtaken:
            raise Violation("out of group order", f"{where}: {message}")
        for other in queue.unacked.values():
            is_held = other.lease_ends_ms > self._now_ms
            if is_held and queue.options.single_active_consumer and other.holder != checkout.caller.consumer:
                raise Violation("two active consumers", f"{where}, while another holds {other}")
            if other is not message and message.marks.group and other.marks.group == message.marks.group:
                if is_held:
                    raise Violation("out of group order", f"{where}, while {other} is leased")
                is_delayed = other.marks.delay_ms or other.marks.deliver_at_ms
                other.is_overtaken |= bool(other.leases) or (other.position < position and not is_delayed)
        if message.is_scheduled:
            self._start_ttl(message)
        message.holder, message.lease_ends_ms = checkout.caller.consumer, self._now_ms + checkout.lease_ms
        message.leases += 1
        self._totals["of them delivered"] += message.leases == 1

    def _settle(self, queue: _Queue, command: Ack | Nack | Reject, reply: AckResult) -> None:
        failed = set(positions_of(reply.failed))
        for position in positions_of(command.ranges):
            message = queue.unacked.get(position)
            if message is None or message.holder != command.caller.consumer:
                continue
            is_held = message.lease_ends_ms > self._now_ms
            if position in failed:
                if is_held and not queue.options.is_temporary:
                    raise Violation("lease lost", f"{position} of {queue.name} at {self._now_ms}: {message}")
                continue
            message.lease_ends_ms = 0
            if isinstance(command, Ack):
                del queue.unacked[position]
            elif isinstance(command, Reject):
                message.is_discarded = True
            elif is_held:  # Otherwise this may be a duplicate, which has no effect (G-4).
                self._delay(queue.options, message, command.delays_ms[0] if command.delays_ms else 0)

    def _delay(self, features: QueueFeatures, message: _Message, own_delay_ms: int) -> None:
        backoff_ms = min(features.retry_delay_ms * features.retry_factor**message.nacks, features.retry_delay_max_ms)
        message.nacks += 1
        message.ready_ms, message.reached_ms = self._timer_ms + (own_delay_ms or backoff_ms), 0

    # ------------------------------------------------------------------ the end

    def check_contents(self, machine: StateMachine) -> None:
        """Require that each unacked message is in its queue or, for a true reason, a dead letter, and nothing else."""
        letters: dict[str, dict[int, str]] = {name: {} for name in self._queues}  # The reasons by queue and position.
        for letter in _contents(machine, GRAVES):
            position = machine.body_position(GRAVES, letter.position)
            if (
                letter.dead_letter_info is None
                or position is None
                or position in letters[letter.dead_letter_info.queue]
            ):
                raise Violation("dead letter", f"{letter} has no origin or no body, or is a duplicate")
            letters[letter.dead_letter_info.queue][position] = letter.dead_letter_info.reason
        for reason, count in Counter(reason for each in letters.values() for reason in each.values()).items():
            self._totals[f"dead letters ({reason})"] = count
        for name, queue in self._queues.items():
            found = {each.position: each for each in _contents(machine, name)}
            if unknown := (found.keys() | letters[name].keys()) - queue.unacked.keys():
                raise Violation("message invented", f"{sorted(unknown)} of {name} were never stored, or are acked")
            for position, message in queue.unacked.items():
                self._check_message(queue, message, found.get(position), letters[name].get(position))

    def _check_message(self, queue: _Queue, message: _Message, found: PeekedMessage | None, reason: str | None) -> None:
        what = f"{message} of {queue.name}: {found}, dead-lettered as {reason}"
        if found is None and reason is None and queue.options.routes_dead_letters:
            raise Violation("message lost", what)
        if found is not None and found.state != "parked":
            if reason is not None or message.is_discarded or message.is_overtaken:
                raise Violation("message kept", what)
            if found.state == "scheduled" and not message.is_scheduled:
                raise Violation("delivered late", what)
        is_justified = {
            None: True,
            "expired": message.may_expire_ms <= self._highest_timer_ms,
            "discarded": message.is_discarded,
            "delivery_limit": message.leases >= ATTEMPTS,
            "overflow": queue.options.overflow == "drop_oldest",
        }
        if not is_justified[reason]:
            raise Violation("dead letter", what)


def _contents(machine: StateMachine, queue: str) -> list[PeekedMessage]:
    return [] if machine.queue(queue) is None else list(machine.peek(queue, 0))
