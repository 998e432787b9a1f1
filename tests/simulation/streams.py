"""Programs that publish and consume by streams, as the state machine meets them (T-1 to T-5), and what must come of it.

A program uses one member at a time. When that member dies, refuses or cannot tell an outcome, or when the program moves
on, it begins a stream on another one: a producer sends again what has no confirm, and a consumer opens a new session.
What was proposed before may still be on its way, so the log has the same frames several times.

The commands that programs submit at the same moment share log entries, as in a member (ADR-0015).
"""

import random
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable
from functools import partial
from typing import NamedTuple, Protocol

from sybline import limits
from sybline.state_machine.commands import (
    Ack,
    AnyCommand,
    Caller,
    CloseSession,
    Enqueue,
    EnqueueFrame,
    EnqueueRun,
    LeaseMessages,
    Nack,
    PositionRange,
    Reject,
    RenewAll,
)
from sybline.state_machine.replies import (
    AckFailure,
    AckResult,
    Delivery,
    Done,
    Enqueued,
    Leased,
    Rejected,
    Reply,
)
from tests.simulation.history import Applied
from tests.simulation.violation import Violation

FRAMES_UNDER_WAY_MAX = 8
LEASE_MS = 600_000  # leases end with their sessions: no run lasts so long
PROCESS = b"process1"
MOVE_RATE = 0.2  # of the times that another member is asked
Heard = Callable[[object], None]  # gets the reply to a command, or why there is none


class Member(Protocol):
    """A member, in one life of its process."""

    def submit(self, command: AnyCommand, rng: random.Random, heard: Heard) -> None: ...


class Program(ABC):
    """A program with one stream at a time."""

    def __init__(self) -> None:
        self._member: Member | None = None  # None: the stream has ended
        self._stream = 0

    def ask(self, member: Member, rng: random.Random) -> None:
        """Let the program do something on this member, unless it stays with another one."""
        if member is not self._member:
            if self._member is not None and rng.random() > MOVE_RATE:
                return
            self._member = member
            self._stream += 1
            self._begin(rng)
        self._go_on(rng)

    @abstractmethod
    def _begin(self, rng: random.Random) -> None: ...

    @abstractmethod
    def _go_on(self, rng: random.Random) -> None: ...

    def _propose(self, command: AnyCommand, rng: random.Random, heard: Heard) -> None:
        stream = self._stream

        def heard_in_time(outcome: object) -> None:
            if stream == self._stream and self._member is not None:
                heard(outcome)

        if self._member is not None:
            self._member.submit(command, rng, heard_in_time)


class _Frame(NamedTuple):
    first: int  # sequence of its first message
    messages: int
    size: int  # of each body


class Producer(Program):
    """Sends frames without waiting for confirms, which come in order."""

    def __init__(self, caller: Caller, key: str, name: bytes) -> None:
        super().__init__()
        self._caller, self._key, self._name = caller, key, name
        self._frames: list[_Frame] = []  # all that it ever sent
        self._confirmed = 0  # frames
        self._outcomes: dict[int, object] = {}  # of this stream's frames, by their places

    def _begin(self, rng: random.Random) -> None:
        self._outcomes = {}
        for place in range(self._confirmed, len(self._frames)):
            self._send(place, rng, is_first=place == self._confirmed)

    def _go_on(self, rng: random.Random) -> None:
        for _ in range(rng.choice((1, 1, 3))):
            if len(self._frames) - self._confirmed < FRAMES_UNDER_WAY_MAX:
                last = self._frames[-1] if self._frames else _Frame(1, 0, 0)
                self._frames.append(_Frame(last.first + last.messages, rng.choice((1, 2, 20)), rng.choice((1, 10))))
                self._send(len(self._frames) - 1, rng, is_first=len(self._frames) - 1 == self._confirmed)

    def _send(self, place: int, rng: random.Random, *, is_first: bool) -> None:
        first, messages, size = self._frames[place]
        command = EnqueueFrame(
            self._caller,
            (self._key,),
            (EnqueueRun(0, messages, size),),
            bytes(messages * size),
            producer=self._name,
            sequence=first + messages - 1,
            after=first - 1,
        )
        self._propose(command, rng, partial(self._heard, place, is_first))

    def _heard(self, place: int, is_first: bool, outcome: object) -> None:
        if is_first and isinstance(outcome, Rejected):
            raise Violation("frame refused", f"{outcome}, although all before it are confirmed")
        self._outcomes[place] = outcome
        while self._confirmed in self._outcomes:
            if not isinstance(self._outcomes.pop(self._confirmed), Enqueued):
                self._member = None
                return
            self._confirmed += 1


class Consumer(Program):
    """Leases messages and answers them by ranges. The first lease of each stream opens its session."""

    def __init__(self, login: Caller, queue: str, number: int) -> None:
        super().__init__()
        self._login, self._queue, self._number = login, queue, number
        self._caller: Caller | None = None
        self._has_session = False
        self._held: list[Delivery] = []

    def _begin(self, rng: random.Random) -> None:
        if self._caller is not None and rng.random() < 0.8:  # otherwise the member of the old stream is gone, too
            self._propose(CloseSession(self._caller, is_broken=rng.random() < 0.5), rng, lambda _: None)
        self._has_session, self._held = False, []
        self._caller = Caller(self._login.user, b"%2d%6d" % (self._number, self._stream) + PROCESS)

    def _go_on(self, rng: random.Random) -> None:
        for _ in range(rng.choice((1, 2))):
            self._propose(self._next(rng), rng, self._heard)

    def _next(self, rng: random.Random) -> AnyCommand:
        assert self._caller is not None
        if not self._held or rng.random() < 0.4:
            login = b"" if self._has_session else self._login.consumer
            return LeaseMessages(self._caller, self._queue, rng.choice((1, 5, 50)), limits.MIB, LEASE_MS, login=login)
        if rng.random() < 0.1:
            return RenewAll(PROCESS, b"", self._caller.consumer, LEASE_MS)
        rng.shuffle(self._held)
        answered = [self._held.pop() for _ in range(rng.randint(1, len(self._held)))]
        ranges = tuple(PositionRange(first, count) for first, count in sorted((a.position, a.count) for a in answered))
        ack = partial(Ack, is_final=True)
        return rng.choice((ack, ack, ack, Nack, Reject))(self._caller, self._queue, ranges)

    def _heard(self, outcome: object) -> None:
        if isinstance(outcome, Rejected) or not isinstance(outcome, Reply):
            self._member = None
            return
        if isinstance(outcome, Leased) and outcome.deliveries:
            self._has_session = True
            self._held += outcome.deliveries


class Messages:
    """What the log says of each message of a plain queue: stored once, held by one consumer, gone once settled."""

    def __init__(self, queue: str) -> None:
        self._queue = queue
        self.holders: dict[int, bytes] = {}  # of the messages that are there, by position; b"": it is not leased
        self._newest: dict[bytes, int] = {}  # sequence of each producer

    def apply(self, applied: Applied) -> None:
        """Follow a command that was applied for the first time."""
        _, first, command, reply = applied
        if isinstance(command, Enqueue) and command.routing_keys != (self._queue,):
            return
        if isinstance(command, LeaseMessages | Ack | Nack | Reject) and command.queue != self._queue:
            return
        if isinstance(command, Enqueue) and isinstance(reply, Enqueued) and not reply.duplicate:
            if isinstance(command, EnqueueFrame):
                self._check_order(command)
            self.holders.update(dict.fromkeys(range(first, first + sum(run.count for run in command.runs)), b""))
        elif isinstance(command, LeaseMessages) and isinstance(reply, Leased):
            for position in positions_of(reply.deliveries):
                if self.holders.get(position) != b"":
                    raise Violation("delivered again", f"{position} to {command.caller}: {self.holders.get(position)}")
                self.holders[position] = command.caller.consumer
        elif isinstance(command, Ack | Nack | Reject) and isinstance(reply, AckResult):
            for position in set(positions_of(command.ranges)) - set(positions_of(reply.failed)):
                if self.holders.get(position) != command.caller.consumer:
                    continue  # the same answer again
                if isinstance(command, Nack):
                    self.holders[position] = b""
                else:
                    del self.holders[position]
        elif isinstance(command, CloseSession) and isinstance(reply, Done):
            for position, holder in self.holders.items():
                if holder == command.caller.consumer:
                    self.holders[position] = b""

    def ready_and_leased(self) -> tuple[int, int]:
        """Return how many messages are ready, and how many are leased."""
        leased = sum(map(bool, self.holders.values()))
        return len(self.holders) - leased, leased

    def _check_order(self, frame: EnqueueFrame) -> None:
        newest = self._newest.get(frame.producer, 0)
        if frame.after != newest:
            raise Violation("frame out of order", f"{frame.after + 1} to {frame.sequence} stored after {newest}")
        self._newest[frame.producer] = frame.sequence


def positions_of(ranges: Iterable[Delivery | PositionRange | AckFailure]) -> list[int]:
    """Return the positions of all messages of these ranges."""
    return [position for each in ranges for position in range(each.position, each.position + each.count)]
