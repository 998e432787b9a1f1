"""Computes how many deliveries a queue's `paused`, rate limit and `max_unacked` options allow (F-14 to F-16).

The rate limit is a token bucket in log time, so neither a failover nor a step of the wall clock refills it.
"""

from typing import Final

from sybline import limits
from sybline.queue_options.rates import Rate
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.versions import Stored

_BATCH_MS_MAX: Final = 20
_BATCHES_PER_BURST: Final = 4
_LEASE_MS: Final = 100  # A consumer with room takes a new token within this time.


def count_free_slots(options: QueueFeatures, unacked: int) -> int:
    """Return how many more deliveries `max_unacked` allows."""
    return max(0, options.max_unacked - unacked) if options.max_unacked else limits.QUEUE_NUMBER_MAX


class Throttle(Stored, frozen=True):
    """The flow-control state of a queue. All times are log time."""

    spent: int = 0  # The tokens missing from the bucket at `at_ms`, times the period, which keeps them whole numbers.
    at_ms: int = 0
    paused_at_ms: int | None = None

    def _spent_after_refill(self, rate: Rate, now_ms: int) -> int:
        return max(0, self.spent - max(0, now_ms - self.at_ms) * rate.limit)

    def tokens(self, rate: Rate, now_ms: int) -> int:
        """Return how many deliveries the rate limit allows now."""
        return (rate.burst * rate.period_ms - self._spent_after_refill(rate, now_ms)) // rate.period_ms

    def allowed_deliveries(self, options: QueueFeatures, unacked: int, now_ms: int) -> int:
        """Return how many more messages may be delivered now."""
        if options.paused:
            return 0
        free, rate = count_free_slots(options, unacked), options.rate
        return free if rate is None else min(free, self.tokens(rate, now_ms))

    def is_exhausted(self, rate: Rate, now_ms: int) -> bool:
        """Return whether the bucket is empty, or has been until a moment ago."""
        return now_ms < self.next_token_ms(rate) + _LEASE_MS and self.next_token_ms(rate) > 0

    def next_batch_ms(self, rate: Rate) -> int:
        """Return when the rate limit next allows deliveries. Tokens are batched to avoid one log entry per token."""
        if not (token_ms := self.next_token_ms(rate)):
            return 0
        linger_ms = min(_BATCH_MS_MAX, rate.burst * rate.period_ms // (rate.limit * _BATCHES_PER_BURST))
        return max(self.at_ms + linger_ms, token_ms)

    def next_token_ms(self, rate: Rate) -> int:
        """Return when the bucket has a token again, or 0 if it had one at `at_ms`."""
        missing = self.spent - (rate.burst - 1) * rate.period_ms
        return self.at_ms - (-missing // rate.limit) if missing > 0 else 0

    def spend_tokens(self, rate: Rate, messages: int, now_ms: int) -> "Throttle":
        """Return the flow-control state after taking tokens for these deliveries. A negative number returns them."""
        spent = self._spent_after_refill(rate, now_ms) + messages * rate.period_ms
        return Throttle(max(0, spent), now_ms, self.paused_at_ms)

    def convert(self, old: Rate, new: Rate, now_ms: int) -> int:
        """Return `spent` after a change of the rate at this time."""
        return min(
            -(-self._spent_after_refill(old, now_ms) * new.period_ms // old.period_ms), new.burst * new.period_ms
        )

    def after_option_change(self, before: QueueFeatures, after: QueueFeatures, now_ms: int) -> "Throttle":
        """Return the flow-control state after an option change.

        Changing the rate does not refill the token bucket, to prevent a second burst.
        """
        old, new = before.rate, after.rate
        spent = 0 if old is None or new is None else self.convert(old, new, now_ms)
        return Throttle(spent, now_ms, (self.paused_at_ms or now_ms) if after.paused else None)
