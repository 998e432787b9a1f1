"""Decides whether the missing predecessor of a publish frame is lost, or only late (T-17).

It is lost if it was confirmed in a history that the cluster no longer has, or if its producer was forgotten. The
publisher must then start over under a new id. It is late if the frame has overtaken another call, and starting over
would then store it twice. The state cannot tell these apart, because a rollback of all disks leaves no trace. But a
publisher that is asked to resend its unconfirmed frames sends a late one, and never a lost one.
"""

from typing import Final

from sybline.clock import Clock
from sybline.conventions.identities import IN_ORDER_KEY
from sybline.service.call import Call

LOST_AFTER_S: Final = 5.0
PRODUCERS_MAX: Final = 10_000  # At about 300 bytes each.


class MissingFrames:
    """The producers whose calls on this member began after a missing frame, and since when."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._since_s: dict[tuple[str, bytes, int], float] = {}

    def is_lost(self, call: Call, producer: bytes, newest: int) -> bool:
        """Note that the frame after a producer's `newest` number is missing. Return whether no resend will bring it."""
        if call.headers.get(IN_ORDER_KEY) == "true":
            return True
        now_s = self._clock.monotonic_s()
        since_s = self._since_s.setdefault((call.caller.account, producer, newest), now_s)
        if len(self._since_s) > PRODUCERS_MAX:
            del self._since_s[next(iter(self._since_s))]
        return now_s - since_s >= LOST_AFTER_S
