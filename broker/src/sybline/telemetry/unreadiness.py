"""Logs why a member is not ready, so that a stalled member can be diagnosed from its log."""

from typing import Final

import structlog

from sybline.clock import Clock

log = structlog.get_logger(__name__)

LASTS_S: Final = 5.0  # A reason is logged once it has lasted this long. A start or an election takes less.
AGAIN_S: Final = 60.0  # Interval at which the same reason is logged again.


class UnreadinessLog:
    """Logs why a member is not ready, at most once per `LASTS_S`. Call `log_if_due` regularly."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._reason = ""
        self._due_s = 0.0

    def log_if_due(self, reason: str) -> None:
        """Log the reason if it is due. An empty reason means that the member is ready."""
        now_s = self._clock.monotonic_s()
        if reason != self._reason:
            self._reason, self._due_s = reason, now_s + LASTS_S
        elif reason and now_s >= self._due_s:
            self._due_s = now_s + AGAIN_S
            log.warning("member_not_ready", reason=reason)
