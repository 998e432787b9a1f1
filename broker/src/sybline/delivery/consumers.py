"""The open consumers of this member. It opens and closes them, and renews all their leases together (T-5, T-7).

Leases are short, so a dead member does not hold messages for long. The ids of this process's consumers share a suffix,
so one small command renews them all.
"""

import asyncio
from collections.abc import Callable, Iterator, Sequence
from typing import Final

from sybline import limits
from sybline.auth.tokens import hash_token, new_consumer, new_token
from sybline.clock import Clock
from sybline.delivery.batcher import OnOutcome, Outcome, forward
from sybline.delivery.consumer import LEASE_MS, Consumer, ConsumerIdentity
from sybline.delivery.multiplexer import Multiplexer
from sybline.replication.interface import ReplicatedLog
from sybline.state_machine.commands import Caller, Checkout, CloseSession, OpenSession, Renew, RenewAll
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.replies import Rejected

RENEW_S: Final = 4.0
RENEWED_RANGES_MAX: Final = 5_000  # Per command, because applying it cannot be interrupted.


class Consumers:
    """All open consumers of this member."""

    def __init__(
        self, multiplexer: Multiplexer, log: ReplicatedLog, machine: Callable[[], StateMachine], clock: Clock
    ) -> None:
        self._multiplexer = multiplexer
        self._log = log
        self._machine = machine
        self._clock = clock
        self._process = multiplexer.scheduler.process
        self._open: dict[bytes, Consumer] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._had_leader = True  # at the last renewal

    async def open(self, login: Caller, queue: str, on_change: Callable[[], None]) -> Consumer | Rejected:
        """Return a new consumer without credit, or why there is none. The adapter must `close` it.

        Raises:
            SyblineError: there is no leader, or some members are too old for consumers.
        """
        holder = Caller(login.user, new_consumer()[len(self._process) :] + self._process)
        has_session = self._machine().version < Checkout.fields_since["login"]
        if not has_session:
            # A partitioned member must not accept consumers, and a lagging one may not know the queue yet.
            await self._log.barrier(deadline_s=limits.CALL_DEADLINE_S_DEFAULT)
        elif (rejected := await self._open_session(holder, queue)) is not None:
            return rejected
        identity = ConsumerIdentity(queue, login, holder, has_session)
        consumer = Consumer(self._multiplexer, self._machine, self._clock, identity, on_change)
        self._open[holder.consumer] = consumer
        self._multiplexer.scheduler.count_consumer(queue, 1)
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(RENEW_S, self._renew)
        return consumer

    async def _open_session(self, holder: Caller, queue: str) -> Rejected | None:
        """Open a consumer's session in advance, as state version 2 requires. No client receives its token."""
        deadline_s = limits.CALL_DEADLINE_S_DEFAULT
        if self._machine().version < Renew.since:  # This waits for the version, or names the members that are too old.
            await self._log.propose(Renew(holder, queue, LEASE_MS), deadline_s=deadline_s)
        credential = self._machine().credential(holder.user)
        epoch = 0 if credential is None else credential.epoch  # If the user was deleted, the command is rejected.
        command = OpenSession(holder.user, epoch, hash_token(new_token()), holder.consumer, limits.STREAM_SESSION_MS)
        try:
            reply = await self._log.propose(command, deadline_s=deadline_s)
        except asyncio.CancelledError:
            self._multiplexer.submit(CloseSession(holder), _leave_to_renewal)
            raise
        return reply if isinstance(reply, Rejected) else None

    def close(self, consumer: Consumer, on_closed: OnOutcome, *, is_broken: bool) -> None:
        """End a consumer and requeue its messages. With `is_broken`, they are treated like expired leases (N-5)."""
        del self._open[consumer.holder.consumer]
        self._multiplexer.scheduler.count_consumer(consumer.queue, -1)
        consumer.close(on_closed, is_broken=is_broken)

    def _renew(self) -> None:
        """Renew the leases, and drain the consumers that this member can no longer serve."""
        self._timer = asyncio.get_running_loop().call_later(RENEW_S, self._renew) if self._open else None
        has_leader = self._log.status().leader is not None
        for consumer in self._open.values():
            if not (has_leader or self._had_leader):
                consumer.drain()  # A partitioned member would never learn of a new message.
            elif not consumer.is_draining:
                consumer.check_access()
        self._had_leader = has_leader
        machine, held = self._machine(), []
        for holder, ranges in machine.leases_of_process(self._process):
            if holder.consumer not in self._open:  # Its CloseSession failed, or overtook its last Checkout.
                self._multiplexer.submit(CloseSession(holder), _leave_to_renewal, weight=ranges)
            elif machine.version < RenewAll.since:
                renew = Renew(holder, self._open[holder.consumer].queue, LEASE_MS)
                self._multiplexer.submit(renew, _leave_to_renewal, RENEW_S)
            else:
                held.append((holder.consumer, ranges))
        for first, last in _cut(sorted(held)):
            command = RenewAll(self._process, first, last, LEASE_MS)
            forward(self._log.begin(command, deadline_s=RENEW_S), _leave_to_renewal)


def _cut(held: Sequence[tuple[bytes, int]]) -> Iterator[tuple[bytes, bytes]]:
    """Divide sorted consumers into intervals of about RENEWED_RANGES_MAX ranges, and yield their first and last ids."""
    start = total = 0
    for number, (consumer, ranges) in enumerate(held, 1):
        total += ranges
        if total >= RENEWED_RANGES_MAX or number == len(held):
            yield held[start][0], consumer
            start, total = number, 0


def _leave_to_renewal(_outcome: Outcome) -> None:
    """Ignore an outcome: the next renewal repeats a failed command, and without a renewal the leases expire."""
