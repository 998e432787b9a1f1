"""Programs that use the delivery features: queue policies, exchanges, marks, subscriptions, ticks and the clock.

    events (topic) ──► jobs, audit ──► dead (fanout) ──► graves          "" ──► replies
       └─ alternate: other (fanout) ──► audit                            amq.default ──► jobs

All durations are fractions of a second, so that they end many times in a run. `promises.py` checks the outcome.
"""

import random
from collections.abc import Callable
from functools import partial

from sybline import limits
from sybline.conventions.exchange_kinds import BY_QUEUE_NAME
from sybline.state_machine.commands import (
    Ack,
    AddBinding,
    AnyCommand,
    Caller,
    CloseSession,
    DeclareExchange,
    DeclareQueue,
    DeliveryOptions,
    EnqueueFrame,
    EnqueueRun,
    LeaseMessages,
    Nack,
    PositionRange,
    Reject,
    RenewSubscriptions,
    SetClock,
    Subscribe,
    Tick,
    Unsubscribe,
)
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.replies import Done, Leased, Reason, Rejected
from tests.simulation.streams import Member, Program, positions_of

JOBS, AUDIT, REPLIES, GRAVES = "jobs", "audit", "replies", "graves"
# The queues of each (exchange, routing key), written down by hand.
ROUTES = {
    ("events", "job.eu"): (JOBS, AUDIT),
    ("events", "job.us.west"): (JOBS,),
    ("events", "job"): (JOBS,),
    ("events", "stray"): (AUDIT,),
    (BY_QUEUE_NAME, JOBS): (JOBS,),
    ("", REPLIES): (REPLIES,),
}
ATTEMPTS = 2
PROCESS = b"process2"
BOUNDS = {"SUBSCRIPTION_MS": 700, "UNCLAIMED_QUEUE_MS": 900}
_DESTINATIONS = tuple(ROUTES)


def _ignore(outcome: object) -> None: ...


class Features:
    """The topology of one run and the programs that use it. They outlive the members that they use."""

    def __init__(self, caller: Caller, rng: random.Random) -> None:
        self._caller = caller
        self._missing = self._topology(rng)
        self._declaring: Member | None = None
        features = rng.choice(
            (QueueFeatures(exclusive=True, overflow="skip"), QueueFeatures(auto_delete=True, overflow="skip"))
        )
        self._replies = DeclareQueue(caller, REPLIES, REPLIES, 5, 0, False, features=features)
        self._subscribers = [Subscriber(caller, queue, n) for n, queue in enumerate((JOBS, JOBS, AUDIT, REPLIES))]

    def _topology(self, rng: random.Random) -> list[AnyCommand]:
        caller = self._caller
        jobs = QueueFeatures(
            message_ttl_ms=rng.choice((300, 2_000)),
            overflow=rng.choice(("drop_oldest", "drop_oldest", "reject")),
            max_priority=2,
            retry_delay_ms=rng.choice((20, 80)),
            retry_delay_max_ms=120,
            retry_factor=3,
            retry_jitter_percent=30,
            dead_letter_exchange="dead",
            dead_letter_routing_key=rng.choice(("", "letter")),
            single_active_consumer=rng.random() < 0.3,
            expires_ms=3_600_000,
        )
        audit = QueueFeatures(overflow="skip", dead_letter_exchange="dead")
        return [
            DeclareQueue(caller, GRAVES, GRAVES, rng.choice((10, 1_000, 1_000)), 0, False),
            DeclareQueue(caller, JOBS, JOBS, rng.choice((12, 100)), ATTEMPTS, False, rng.choice((0, 150)), jobs),
            DeclareQueue(caller, AUDIT, AUDIT, 10, ATTEMPTS, False, features=audit),
            DeclareExchange(caller, "dead", "fanout", is_internal=True),
            DeclareExchange(caller, "other", "fanout", auto_delete=True, is_internal=True),
            DeclareExchange(caller, "events", "topic", "other"),
            AddBinding(caller, "dead", "", GRAVES),
            AddBinding(caller, "other", "", AUDIT),
            AddBinding(caller, "events", "job.#", JOBS),
            AddBinding(caller, "events", "*.eu", AUDIT),
        ]

    def ask(self, member: Member, machine: StateMachine, now_ms: int, rng: random.Random) -> None:
        """Do something on a member, which has this state and this estimate of log time."""
        if self._missing:
            self._declare(member, rng)
            return
        due_ms = machine.next_due_ms()
        if due_ms is not None and due_ms <= now_ms and rng.random() < 0.7:  # Other commands must cope without it.
            member.submit(Tick(), rng, _ignore)
        if rng.random() < 0.1:
            member.submit(SetClock((machine.log_time_converter.offset_ms or 0) + rng.randint(-150, 300)), rng, _ignore)
        if rng.random() < 0.15:
            member.submit(RenewSubscriptions(PROCESS), rng, _ignore)
        if machine.ready_messages(REPLIES) is None and rng.random() < 0.3:
            member.submit(self._replies, rng, _ignore)
        for _ in range(rng.choice((0, 1, 2))):
            member.submit(self._frame(machine.log_time_converter.wall_ms_at(now_ms), rng), rng, _ignore)
        for subscriber in self._subscribers:
            subscriber.ask(member, rng)

    def _declare(self, member: Member, rng: random.Random) -> None:
        def declared(command: AnyCommand, outcome: object) -> None:
            self._declaring = None
            if isinstance(outcome, Done) and command in self._missing:
                self._missing.remove(command)

        if member is not self._declaring:
            self._declaring = member
            for command in self._missing[:]:
                member.submit(command, rng, partial(declared, command))

    def _frame(self, wall_ms: int, rng: random.Random) -> EnqueueFrame:
        exchanges, keys = zip(*rng.sample(_DESTINATIONS, 2), strict=True)
        runs = [EnqueueRun(number % 2, rng.choice((1, 1, 3)), rng.choice((0, 4, 9))) for number in range(3)]
        bodies = bytes(sum(run.count * run.size_bytes for run in runs))
        marks = tuple(_marks(wall_ms, rng) for _ in runs)
        return EnqueueFrame(self._caller, keys, tuple(runs), bodies, exchanges=exchanges, delivery_options=marks)


def _marks(wall_ms: int, rng: random.Random) -> DeliveryOptions:
    later = rng.random()
    return DeliveryOptions(
        delay_ms=rng.randint(1, 500) if later < 0.2 else 0,
        deliver_at_ms=wall_ms + rng.randint(-100, 500) if later > 0.85 else 0,
        ttl_ms=rng.choice((0, 0, 1, 200)),
        priority=rng.choice((0, 0, 1, 9)),
        group=rng.choice(("", "", "a", "b")),
    )


class Subscriber(Program):
    """Subscribes to a queue, and acks, nacks or rejects what it leases, often too late."""

    def __init__(self, login: Caller, queue: str, number: int) -> None:
        super().__init__()
        self._login, self.queue, self._number = login, queue, number
        self._caller: Caller | None = None
        self._held: list[int] = []

    def _begin(self, rng: random.Random) -> None:
        if self._caller is not None and rng.random() < 0.8:  # Otherwise the member of the old stream is gone, too.
            self._propose(CloseSession(self._caller, is_broken=rng.random() < 0.5), rng, _ignore)
            self._propose(Unsubscribe(self.queue, self._caller.consumer, rng.choice((0, 200))), rng, _ignore)
        self._held = []
        self._caller = Caller(self._login.user, b"%2d%6d" % (self._number, self._stream) + PROCESS)
        name = rng.choice(("", f"subscriber-{self._number}"))
        self._propose(Subscribe(self._login, self.queue, self._caller.consumer, name), rng, _ignore)

    def _go_on(self, rng: random.Random) -> None:
        assert self._caller is not None
        if self._held and rng.random() < 0.8:
            rng.shuffle(self._held)
            answered = {self._held.pop() for _ in range(rng.randint(1, len(self._held)))}
            ranges = tuple(PositionRange(position, 1) for position in sorted(answered))
            ack, delayed = partial(Ack, is_final=True), partial(Nack, delays_ms=(150,) * len(ranges))
            kinds: tuple[Callable[..., AnyCommand], ...] = (ack, ack, ack, Nack, Nack, delayed, Reject)
            self._propose(rng.choice(kinds)(self._caller, self.queue, ranges), rng, _ignore)
        if rng.random() < 0.6:
            amount, lease_ms = rng.choice((1, 3, 10)), rng.choice((100, 1_000))
            checkout = LeaseMessages(self._caller, self.queue, amount, limits.MIB, lease_ms, login=self._login.consumer)
            self._propose(checkout, rng, self._leased)

    def _leased(self, outcome: object) -> None:
        if isinstance(outcome, Leased):
            self._held += positions_of(outcome.deliveries)
        elif not (isinstance(outcome, Rejected) and outcome.reason is Reason.QUEUE_NOT_FOUND):
            self._member = None
