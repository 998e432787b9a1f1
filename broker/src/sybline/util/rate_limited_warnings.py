"""Rate-limits the warnings that remote hosts can cause, so that they cannot flood the log."""

import asyncio

import structlog

log = structlog.get_logger(__name__)

INTERVAL_S = 10.0  # length of the rate-limit window
LINES_MAX = 8  # lines per window, each with a different reason


class RateLimitedWarnings:
    """Rate-limits one kind of warning. The next logged line reports how many were suppressed."""

    def __init__(self, *, lines_max: int = LINES_MAX) -> None:
        self._lines_max = lines_max
        self._reasons: set[str] = set()  # that were logged since `_since_s`
        self._since_s = float("-inf")
        self._left_out = 0

    def warn(self, event: str, *, address: str, reason: str) -> None:
        """Log a warning, or count it as suppressed."""
        now_s = asyncio.get_running_loop().time()
        if now_s - self._since_s >= INTERVAL_S:
            self._since_s = now_s
            self._reasons.clear()
        if reason in self._reasons or len(self._reasons) >= self._lines_max:
            self._left_out += 1
            return
        self._reasons.add(reason)
        left_out, self._left_out = self._left_out, 0
        log.warning(event, address=address, reason=reason, left_out=left_out)
