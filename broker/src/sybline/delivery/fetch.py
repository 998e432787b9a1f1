"""Leases messages once for a polling client: GetMessages, FetchMessages and basic.get.

A `Consumer` requests leases whenever it has credit. A `Fetch` is a `LeaseRequester` that makes a single request.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from sybline.delivery.batcher import Outcome
from sybline.delivery.multiplexer import Multiplexer, reply_or_raise
from sybline.state_machine.commands import LeaseMessages, Nack, PositionRange
from sybline.state_machine.replies import Delivery, Leased, Rejected


class Fetch:
    """A lease command and its outcome. Call `submit` or `wait`, and then `result`."""

    __slots__ = ("_command", "_is_abandoned", "_multiplexer", "_outcome", "_wake", "has_asked", "priority")

    def __init__(self, multiplexer: Multiplexer, command: LeaseMessages) -> None:
        self._multiplexer = multiplexer
        self._command = command
        self.priority = 0
        self._wake = asyncio.Event()
        self._outcome: Outcome | None = None
        self._is_abandoned = self.has_asked = False

    def submit(self, deadline_s: float) -> None:
        """Lease the messages that are ready."""
        self.has_asked = True
        self._multiplexer.submit(self._command, partial(self.on_lease, 0), deadline_s)

    async def wait(self, wake: asyncio.Event, within_s: float) -> None:
        """Wait until the scheduler leases messages or `wake` is set. `has_asked` says whether a lease was requested."""
        scheduler, self._wake = self._multiplexer.scheduler, wake
        scheduler.register_waiting_consumer(self._command.caller.queue_key(self._command.queue), self)
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(within_s):
                    await wake.wait()
        finally:
            scheduler.withdraw(self._command.caller.queue_key(self._command.queue), self)

    async def result(self) -> Sequence[Delivery] | Rejected:
        """Wait for the leased messages or a rejection. The command's deadline bounds the wait.

        Raises:
            SyblineError: there is no leader, or the outcome is unknown.
        """
        while self._outcome is None:
            self._wake.clear()
            await self._wake.wait()
        reply = reply_or_raise(self._outcome)
        assert isinstance(reply, Leased | Rejected), reply
        return reply if isinstance(reply, Rejected) else reply.deliveries

    def abandon(self) -> None:
        """Requeue all messages, now or once they are leased, because the client does not get them (L-2)."""
        self._is_abandoned = True
        if isinstance(self._outcome, Leased):
            self.requeue(self._outcome.deliveries)

    def requeue(self, deliveries: Sequence[Delivery]) -> None:
        """Requeue messages without counting a failed attempt. If that fails, their leases expire."""
        if deliveries:
            ranges = tuple(PositionRange(*each) for each in sorted((each.position, each.count) for each in deliveries))
            command = Nack(self._command.caller, self._command.queue, ranges, undelivered=True)
            self._multiplexer.submit(command, lambda _outcome: None)

    # --- for the scheduler ---
    def build_lease_request(self, share: int, available: int) -> LeaseMessages:
        self.has_asked = True
        return self._command

    def wants_more(self) -> bool:
        return False

    def on_lease(self, amount: int, outcome: Outcome) -> None:
        self._outcome = outcome
        self._wake.set()
        if self._is_abandoned:
            self.abandon()
