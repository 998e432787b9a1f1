"""Leases messages in the piece of the log with which they are published.

A consumer that hears of a message when it is applied needs another commit for its lease. So when commands are about to
enter the log together, the consumers that may take what is published among them add their Checkouts. The order in the
log makes this right: a Checkout leases what is ready when it is applied. If it finds nothing, because the publish was
refused or another consumer was faster, its consumer waits as before.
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

# Asks for so many messages, or for fewer, with a Checkout. Returns for how many; 0: the consumer can take none now.
Take = Callable[[int, Add], int]


class EarlyLeases:
    """The consumers of this member that can take messages, by queue; a `Companion` of the log."""

    def __init__(self, machine: Callable[[], StateMachine]) -> None:
        self._machine = machine
        self._takers: dict[str, dict[Take, None]] = {}  # in order: those that took messages last are at the end
        self._coming: dict[str, int] = defaultdict(int)  # messages since the last piece, of queues that have takers

    def offer(self, queue: str, take: Take) -> None:
        """Call `take` when messages are published to the queue, until it returns 0 or is withdrawn."""
        self._takers.setdefault(queue, {})[take] = None

    def withdraw(self, queue: str, take: Take) -> None:
        """Do not call `take` any more."""
        takers = self._takers.get(queue)
        if takers is not None:
            takers.pop(take, None)
            if not takers:
                del self._takers[queue]

    def proposed(self, command: AnyCommand) -> None:
        """Count the messages of a publish, if a consumer here can take them."""
        if not self._takers or not isinstance(command, Enqueue):
            return
        messages: dict[int, int] = defaultdict(int)  # not a list: the numbers in a peer's command are not checked yet
        for run in command.runs:
            messages[run.key_number] += run.count
        machine = self._machine()
        for number, key in enumerate(command.routing_keys):
            for queue in machine.queues_of(key) or ():
                if queue in self._takers:
                    self._coming[queue] += messages[number]

    def leaving(self, add: Add) -> None:
        """Share the messages that were published since the last call among as many consumers, at most."""
        if not self._coming:
            return
        coming, self._coming = self._coming, defaultdict(int)
        for queue, messages in coming.items():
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


# Lets the answers of consumers enter the log together with other commands.
#
# No program waits until an answer is stored, unless it ends. Alone in the log, an answer would cost every member as
# much as a publish. So it waits for a command of another caller, but only for a moment.

WAIT_S: Final = 0.01


class _Waiting(NamedTuple):
    command: AnyCommand
    deadline_s: float
    left: "asyncio.Future[asyncio.Future[AnyReply]]"  # has the future of the reply


class LateAnswers:
    """The answers that wait at this member; a `Companion` of the log."""

    def __init__(self, log: ReplicatedLog) -> None:
        self._log = log
        self._waiting: list[_Waiting] = []
        self._has_company = False

    async def propose(self, command: AnyCommand, *, deadline_s: float) -> AnyReply:
        """Replicate a command as `ReplicatedLog.propose` does, with the next one that comes within WAIT_S."""
        left: asyncio.Future[asyncio.Future[AnyReply]] = asyncio.get_running_loop().create_future()
        waiting = _Waiting(command, deadline_s, left)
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
        """Take note of a command that is on its way to the log."""
        self._has_company = True

    def leaving(self, add: Add) -> None:
        """Let all answers follow the commands since the last call."""
        if not self._has_company:
            return
        self._has_company = False
        waiting, self._waiting = self._waiting, []
        for answer in waiting:
            answer.left.set_result(add(answer.command, deadline_s=answer.deadline_s))
