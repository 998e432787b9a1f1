"""Adaptive prefetch: how many unacked messages a consumer may hold. This module does no I/O.

Without an explicit prefetch, a consumer gets only as many messages as it needs. With more, a slow consumer would keep
work from idle ones.
"""

from typing import Final

TARGET_BUFFER_S: Final = (
    0.05  # Seconds of work to keep buffered, unless the program handles more messages concurrently.
)
ADAPTIVE_PREFETCH_MAX: Final = 100  # The upper bound of the adaptive prefetch.
_LEASE_SHARE: Final = 0.25  # A window that takes this share of a lease can double, and still leave half of it.


class Prefetch:
    """The prefetch of one consumer."""

    def __init__(self, prefetch: int | None) -> None:
        """Use a fixed `prefetch`, or an adaptive one if it is None."""
        self.messages = self._min = prefetch or 1
        self._max = prefetch or ADAPTIVE_PREFETCH_MAX
        self._target_s = TARGET_BUFFER_S
        self._delivered = 0  # Messages delivered since the buffer last ran empty.
        self._first_delivery_s = 0.0

    @property
    def is_adaptive(self) -> bool:
        """Whether the prefetch may still grow or shrink."""
        return self._min < self._max

    def set_fixed(self, messages: int) -> None:
        """Set an explicit prefetch."""
        self.messages = self._min = self._max = messages

    def raise_minimum_prefetch(self, in_progress: int) -> None:
        """Keep the prefetch at least at `in_progress`, the handler concurrency. A fixed prefetch is not changed."""
        self._min = max(self._min, min(in_progress, self._max))
        self.messages = max(self.messages, self._min)

    def on_expired(self, lease_s: float) -> None:
        """Start again from the minimum, because messages have outlasted their lease in the buffer.

        A fixed prefetch becomes the maximum, to which it returns as far as the program keeps up.
        """
        if not self.is_adaptive:
            self._min, self._target_s = min(1, self._max), lease_s * _LEASE_SHARE
        self.messages, self._delivered = self._min, 0

    def on_delivery(self, messages: int, now_s: float) -> None:
        """Record a delivery of this many messages."""
        if not self._delivered:
            self._first_delivery_s = now_s
        self._delivered += messages

    def on_starved(self, in_progress: int, now_s: float) -> None:
        """Adapt the prefetch, because the program wants a message and none is buffered.

        `in_progress` is the number of unacked messages. The prefetch doubles if that number has reached it, or if the
        program processes a full prefetch window in less than the target time.
        """
        wanted = self.messages
        if in_progress:
            wanted = 2 * in_progress if in_progress >= wanted else wanted  # After `on_expired` it may be far above.
        elif self._delivered:
            lasts_s = (now_s - self._first_delivery_s) / self._delivered * wanted
            self._delivered = 0
            if lasts_s < self._target_s:
                wanted *= 2
            elif lasts_s > 4 * self._target_s:
                wanted //= 2
        self.messages = min(max(wanted, self._min), self._max)
