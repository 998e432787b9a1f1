"""Computes each queue's cluster-wide message rates by sampling its replicated counters."""

import asyncio
from typing import Final

from sybline.errors import SyblineError
from sybline.management.context import Json, ManagementContext
from sybline.state_machine.reads.state import MessageTotals

SAMPLE_INTERVAL_S: Final = 5.0
_NAMES: Final = ("publish", "deliver_get", "ack", "redeliver")  # RabbitMQ's names for MessageTotals.
NO_MESSAGES: Final[MessageTotals] = (0,) * len(_NAMES)
Rates = tuple[float, ...]
_IDLE: Final[Rates] = (0.0,) * len(_NAMES)


class MessageRates:
    """The message rates of all queues, measured between the last two samples of their counters."""

    def __init__(self, context: ManagementContext) -> None:
        self._context = context
        self._api_context = context.services.api_context
        self._totals: dict[int, MessageTotals] = {}  # By the number of the queue.
        self._sampled_s: float | None = None
        self._rates: dict[int, Rates] | None = None  # Of the queues that were not idle.

    def rates_of(self, queue_number: int) -> Rates | None:
        """Return the rates of a queue, or None while they are unknown."""
        return None if self._rates is None else self._rates.get(queue_number, _IDLE)

    async def keep_sampling(self) -> None:
        """Sample until cancelled. Sampling starts before any request, because autoscalers read a missing rate as 0."""
        while True:
            await self.sample()
            await asyncio.sleep(SAMPLE_INTERVAL_S)

    async def sample(self) -> None:
        """Sample the counters after catching up with the leader, so that log replay is not reported as traffic."""
        try:
            await self._api_context.log.barrier(deadline_s=SAMPLE_INTERVAL_S)
        except SyblineError:  # There is no leader, so the rates are unknown until two more samples.
            self._sampled_s = self._rates = None
            return
        now_s, totals = self._api_context.clock.monotonic_s(), self._api_context.machine().message_totals()
        if self._sampled_s is not None and (seconds := now_s - self._sampled_s) > 0:
            rates: dict[int, Rates] = {}
            async for batch in self._context.batches(totals.items()):
                for number, now in batch:
                    if now != (before := self._totals.get(number, NO_MESSAGES)):
                        rates[number] = tuple((new - old) / seconds for new, old in zip(now, before, strict=True))
            self._rates = rates
        self._totals, self._sampled_s = totals, now_s


def message_stats_to_json(totals: MessageTotals, rates: Rates | None) -> Json:
    """Return the `message_stats` of a queue, or of a sum of queues."""
    shown: Json = dict(zip(_NAMES, totals, strict=True))
    if rates is not None:
        shown |= {f"{name}_details": {"rate": round(rate, 1)} for name, rate in zip(_NAMES, rates, strict=True)}
    # A queue does not count pushed and fetched messages apart, and most monitors read only the former.
    return shown | {name.replace("_get", ""): value for name, value in shown.items() if name.startswith("deliver_get")}
