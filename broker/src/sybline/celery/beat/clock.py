"""The cluster's time, as far as a scheduler knows it."""

import logging
from datetime import UTC, datetime
from typing import Final

from sybline import limits
from sybline.clock import Clock

_STEP_MS_MIN: Final = 15_000
_CORRECTION_S: Final = 300.0
log = logging.getLogger(__name__)


def to_datetime(at_ms: int) -> datetime:
    """Convert Unix milliseconds."""
    return datetime.fromtimestamp(at_ms / 1000, UTC)


class ClusterClock:
    """This machine's clock, corrected by the time in the cluster's rejections."""

    def __init__(self, local: Clock) -> None:
        self._local, self.monotonic_s = local, local.monotonic_s
        self._offset_ms, self._corrected_s = 0, 0.0
        self._origin_ms = self.now_ms() - self.monotonic_s() * 1000

    def now_ms(self) -> int:
        # The cluster would not report a small correction that has become wrong, so that one expires.
        if (
            abs(self._offset_ms) < limits.SCHEDULE_LATE_MS_MAX
            and self.monotonic_s() > self._corrected_s + _CORRECTION_S
        ):
            self._offset_ms = 0
        return self._local.wall_ms() + self._offset_ms

    def correct(self, cluster_ms: int) -> None:
        """Adopt the cluster's time."""
        self._offset_ms, self._corrected_s = cluster_ms - self._local.wall_ms(), self.monotonic_s()
        log.warning("beat: Using the cluster's time, which differs from this clock by %+.1f s", self._offset_ms / 1000)

    def has_stepped(self) -> bool:
        """Return whether the time has jumped since the last call."""
        before_ms, self._origin_ms = self._origin_ms, self.now_ms() - self.monotonic_s() * 1000
        return abs(self._origin_ms - before_ms) > _STEP_MS_MIN
