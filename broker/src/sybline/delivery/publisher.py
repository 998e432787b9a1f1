"""Admits the publishes of all adapters, or rejects them under backpressure (Z-5, Z-7). Consumers are never blocked.

A job's follow-ups pass an alarm, because its ack waits for them. They may take the place of what has been acked since
the first of them, and a window beyond that (T-18).
"""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Final

from sybline import limits
from sybline.clock import Clock
from sybline.delivery.batcher import OnOutcome, Outcome
from sybline.delivery.in_flight import InFlightMemory
from sybline.delivery.multiplexer import Multiplexer, reply_or_raise, set_outcome
from sybline.delivery.vhost_turns import VhostScheduler
from sybline.errors import PublishBlocked
from sybline.jobs.follow_ups import sends_follow_ups
from sybline.replication.interface import ReplicatedLog
from sybline.state_machine.commands import Enqueue, EnqueueNumbered
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.replies import AnyReply

FOLLOW_UP_WINDOW_BYTES: Final = 32 * limits.MIB
_MESSAGE_BYTES: Final = 2 * limits.KIB  # What a message weighs in that window beside its body.


class MemberPublisher:
    """The entry point through which all publishes reach the log."""

    def __init__(
        self,
        multiplexer: Multiplexer,
        log: ReplicatedLog,
        machine: Callable[[], StateMachine],
        in_flight: InFlightMemory,
        clock: Clock,
    ) -> None:
        self._log = log
        self._machine = machine
        self._room = multiplexer.room
        self._backlog_max = 0  # During an alarm, follow-ups are admitted up to this weight.
        # A publish above LARGE_BYTES holds this from before it is parsed, which copies it, until its outcome.
        self.memory = in_flight.replicating
        self.turns = VhostScheduler(multiplexer.publish, machine, clock, in_flight.budget.pending_proposal_bytes)
        log.on_applied(self.turns.detect_active_vhosts)
        log.on_applied(self._close_window_after_alarm)

    def find_block_reason(self, producer: bytes = b"") -> PublishBlocked | None:
        """Return why the cluster accepts no publishes now, or None. `producer` is that of numbered messages."""
        if voters := self._log.voters_awaited():
            return PublishBlocked(voters=voters)
        alarm = self._log.resource_alarm()
        if alarm is None or (sends_follow_ups(producer) and self._admits_follow_ups()):
            return None
        return PublishBlocked(resource=alarm.resource.value, member=alarm.member)

    def _admits_follow_ups(self) -> bool:
        backlog = self._machine().weigh_backlog(_MESSAGE_BYTES)
        self._backlog_max = self._backlog_max or backlog + FOLLOW_UP_WINDOW_BYTES
        return backlog < self._backlog_max and not self._room.is_near_limit()

    def _close_window_after_alarm(self) -> None:
        if self._backlog_max and self._log.resource_alarm() is None:
            self._backlog_max = 0

    def publish(
        self, command: Enqueue, on_outcome: OnOutcome, deadline_s: float = limits.CALL_DEADLINE_S_DEFAULT
    ) -> None:
        """Replicate a publish. `on_outcome` is never called inline.

        Publishes in flight may be reordered, unless they carry the same producer id (O-5).

        Raises:
            PublishBlocked: the cluster accepts no publishes. It is raised synchronously, to preserve publish order.
        """
        producer = command.producer if type(command) is EnqueueNumbered else b""
        if (blocker := self.find_block_reason(producer)) is not None:
            raise blocker
        self.turns.publish(command, on_outcome, deadline_s)

    async def store(self, command: Enqueue, deadline_s: float) -> AnyReply:
        """Like `publish`, but wait for the reply. A duplicate gets its stored reply even under backpressure (P-8).

        Raises:
            SyblineError: it was not admitted or not applied, or its outcome is unknown.
        """
        outcome: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
        try:
            self.publish(command, partial(set_outcome, outcome), deadline_s)
        except PublishBlocked:
            if command.idempotency_key:
                await self._log.barrier(deadline_s=deadline_s)
                if (reply := self._machine().reply_to_duplicate(command)) is not None:
                    return reply
            raise
        return reply_or_raise(await outcome)
