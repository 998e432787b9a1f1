"""Piggybacks leases and acks on other commands, so that they share a commit.

Leases: a consumer that learns of a message only when it is applied needs a second commit for its lease. So when a batch
of commands is about to enter the log, consumers that can take its messages append their Checkouts. Log order makes this
safe: a Checkout leases whatever is ready when it is applied. If it finds nothing, because the publish was rejected or
another consumer was faster, its consumer keeps waiting.

Acks: an application waits for an ack to commit only when it shuts down, and an ack in a batch of its own costs every
member as much as a publish. So an ack lingers briefly for another caller's command.
"""

import asyncio
from collections import defaultdict
from collections.abc import Callable
from math import ceil
from typing import Final, NamedTuple

from sybline.replication.interface import Add, ReplicatedLog
from sybline.state_machine.commands import AnyCommand, Enqueue
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.replies import AnyReply

# Adds a Checkout for at most the given number of messages. Returns the number that it asked for, or 0 if the consumer
# cannot take any now.
Take = Callable[[int, Add], int]


class PiggybackedLeases:
    """Tracks the local consumers that can take messages, by queue. It is a `PiggybackSource` of the log."""

    def __init__(self, machine: Callable[[], StateMachine]) -> None:
        self._machine = machine
        self._takers: dict[str, dict[Take, None]] = {}  # In round-robin order: the most recently served are last.
        self._published: dict[str, int] = defaultdict(int)  # Messages since the last batch, for queues with consumers.

    def offer(self, queue: str, take: Take) -> None:
        """Call `take` when messages are published to the queue, until it returns 0 or is withdrawn."""
        self._takers.setdefault(queue, {})[take] = None

    def withdraw(self, queue: str, take: Take) -> None:
        """Stop calling `take`."""
        takers = self._takers.get(queue)
        if takers is not None:
            takers.pop(take, None)
            if not takers:
                del self._takers[queue]

    def proposed(self, command: AnyCommand) -> None:
        """Count the messages of a publish, if a local consumer can take them."""
        if not self._takers or not isinstance(command, Enqueue):
            return
        messages: dict[int, int] = defaultdict(int)  # Not a list, because a peer's key numbers are not validated yet.
        for run in command.runs:
            messages[run.key_number] += run.count
        machine = self._machine()
        for number, key in enumerate(command.routing_keys):
            for queue in machine.queues_of(key) or ():
                if queue in self._takers:
                    self._published[queue] += messages[number]

    def leaving(self, add: Add) -> None:
        """Distribute the messages published since the last call, using at most one consumer per message."""
        if not self._published:
            return
        published, self._published = self._published, defaultdict(int)
        for queue, messages in published.items():
            takers = self._takers.pop(queue, {})
            served: dict[Take, None] = {}
            while messages > 0 and takers:
                share = ceil(messages / len(takers))
                take = next(iter(takers))
                del takers[take]
                if taken := take(share, add):
                    served[take] = None
                    messages -= taken
            if takers or served:
                self._takers[queue] = takers | served


# The longest time that an ack lingers.

WAIT_S: Final = 0.01


class _LingeringAck(NamedTuple):
    command: AnyCommand
    deadline_s: float
    left: "asyncio.Future[asyncio.Future[AnyReply]]"  # Resolves to the future of the reply.


class PiggybackedAcks:
    """Holds the acks that linger on this member. It is a `PiggybackSource` of the log."""

    def __init__(self, log: ReplicatedLog) -> None:
        self._log = log
        self._waiting: list[_LingeringAck] = []
        self._has_batch = False

    async def propose(self, command: AnyCommand, *, deadline_s: float) -> AnyReply:
        """Like `ReplicatedLog.propose`, but share a batch with the next command that arrives within WAIT_S."""
        left: asyncio.Future[asyncio.Future[AnyReply]] = asyncio.get_running_loop().create_future()
        waiting = _LingeringAck(command, deadline_s, left)
        self._waiting.append(waiting)
        try:
            await asyncio.wait((left,), timeout=WAIT_S)
        finally:
            if not left.done():
                self._waiting.remove(waiting)
        if left.done():
            return await left.result()
        return await self._log.propose(command, deadline_s=deadline_s)

    def proposed(self, _command: AnyCommand) -> None:
        """Record that a command is about to enter the log."""
        self._has_batch = True

    def leaving(self, add: Add) -> None:
        """Append all lingering acks to the batch, if it has other commands."""
        if not self._has_batch:
            return
        self._has_batch = False
        waiting, self._waiting = self._waiting, []
        for ack in waiting:
            ack.left.set_result(add(ack.command, deadline_s=ack.deadline_s))
