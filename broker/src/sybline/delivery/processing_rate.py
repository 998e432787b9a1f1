"""How many messages an idle consumer may lease at once."""

from typing import Final

from sybline.clock import Clock

_LEASE_S_MAX: Final = 0.05  # A lease that takes longer has met an election, and says nothing about the next one.


class ProcessingRateEstimate:
    """Estimates how many messages a consumer processes during the round trip of one lease command.

    An idle consumer may lease that many at once, even if this exceeds an equal split among the idle consumers. It
    processes the extra messages sooner than another lease command could deliver them, and commands and responses are
    saved. A slow consumer gets only its part of the equal split.
    """

    __slots__ = ("_asked_s", "_clock", "_lease_s", "_leased_s", "_messages", "messages_per_lease")

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self.messages_per_lease = 0
        self._asked_s = self._leased_s = self._lease_s = 0.0
        self._messages = 0  # leased since it was idle

    def on_lease_requested(self) -> None:
        self._asked_s = self._clock.monotonic_s()

    def on_lease(self, messages: int, *, is_idle: bool) -> None:
        if is_idle:
            self._leased_s = now_s = self._clock.monotonic_s()
            self._lease_s = min(now_s - self._asked_s, _LEASE_S_MAX)
            self._messages = 0
        self._messages += messages

    def on_idle(self) -> None:
        busy_s = self._clock.monotonic_s() - self._leased_s
        self.messages_per_lease = int(self._messages * self._lease_s / busy_s) if busy_s > 0 else 0
