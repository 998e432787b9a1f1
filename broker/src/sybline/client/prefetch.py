"""Adaptive prefetch: how many unacked messages a consumer may hold. This module does no I/O.

Without an explicit prefetch, a consumer gets only as many messages as it needs. With more, a slow consumer would keep
work from idle ones.
"""

from typing import Final

TARGET_BUFFER_S: Final = (
    0.05  # Seconds of work to keep buffered, unless the program handles more messages concurrently.
)
ADAPTIVE_PREFETCH_MAX: Final = 100  # The upper bound of the adaptive prefetch.


class Prefetch:
    """The prefetch of one consumer."""

    def __init__(self, prefetch: int | None) -> None:
        """Use a fixed `prefetch`, or an adaptive one if it is None."""
        self.messages = self._min = prefetch or 1
        self._max = prefetch or ADAPTIVE_PREFETCH_MAX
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

    def on_delivery(self, messages: int, now_s: float) -> None:
        """Record a delivery of this many messages."""
        if not self._delivered:
            self._first_delivery_s = now_s
        self._delivered += messages

    def on_starved(self, in_progress: int, now_s: float) -> None:
        """Adapt the prefetch, because the program wants a message and none is buffered.

        `in_progress` is the number of unacked messages. The prefetch doubles if that number has reached it, or if the
        program processes a full prefetch window in less than TARGET_BUFFER_S.
        """
        wanted = self.messages
        if in_progress:
            wanted *= 2 if in_progress >= wanted else 1
        elif self._delivered:
            lasts_s = (now_s - self._first_delivery_s) / self._delivered * wanted
            self._delivered = 0
            if lasts_s < TARGET_BUFFER_S:
                wanted *= 2
            elif lasts_s > 4 * TARGET_BUFFER_S:
                wanted //= 2
        self.messages = min(max(wanted, self._min), self._max)
