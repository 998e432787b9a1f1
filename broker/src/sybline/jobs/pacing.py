"""Spreads the returns of many unknown jobs, which would otherwise keep a backlog ahead of the known ones."""

import math
from collections import defaultdict, deque
from collections.abc import Callable
from statistics import median
from typing import Any, Final

from sybline.amqp_codec.properties import DELAY_HEADER
from sybline.jobs import unknown_jobs

_FLOOD_COPIES: Final = 25  # This many copies within _FLOOD_S are a flood. Fewer keep their own delays.
_FLOOD_S: Final = 5.0
_GAP_PER_COPY: Final = 6  # Returns are this many times as far apart as a copy takes, within the next two bounds.
_GAP_S_MIN: Final = 0.01
_GAP_S_MAX: Final = 0.06
_BUSY_SHARE: Final = 0.2
_RECOUNT_S: Final = 1.0
_BACKLOG_MARGIN: Final = 1.5
_TICKS_PER_S: Final = 10


class CopyPacer:
    """Chooses when the copies that one worker sends to one queue return."""

    def __init__(self, monotonic_s: Callable[[], float], *, spreads: bool = False) -> None:
        self._delay_s_max = (unknown_jobs.WAIT_MS if spreads else unknown_jobs.DELAY_MS_MAX) / 1000
        self._monotonic_s = monotonic_s
        self._sent_s: deque[float] = deque(maxlen=_FLOOD_COPIES)
        self._durations_s: deque[float] = deque(maxlen=_FLOOD_COPIES)
        self._last_due_s = self._counted_s = self._backlog_end_s = -math.inf
        self._returns: defaultdict[int, int] = defaultdict(int)  # The copies of a flood, by the tick of their return.
        self._pruned_s = -math.inf

    def send(
        self, headers: dict[str, Any], publish: Callable[[dict[str, Any]], None], count_ready: Callable[[], int]
    ) -> float:
        """Publish a copy with these headers, in a flood with a longer delay. Return that delay in seconds."""
        delay_ms = self._choose_delay_ms(headers[DELAY_HEADER], count_ready)
        waited_ms = headers[unknown_jobs.WAITED_HEADER] + delay_ms - headers[DELAY_HEADER]
        began_s = self._monotonic_s()
        publish(headers | {DELAY_HEADER: delay_ms, unknown_jobs.WAITED_HEADER: waited_ms})
        self._sent_s.append(began_s)
        self._durations_s.append(self._monotonic_s() - began_s)
        return delay_ms / 1000

    def _choose_delay_ms(self, own_ms: int, count_ready: Callable[[], int]) -> int:
        now_s = self._monotonic_s()
        if len(self._sent_s) < _FLOOD_COPIES or now_s - self._sent_s[0] > _FLOOD_S:
            return own_ms
        copy_s, interval_s = median(self._durations_s), (now_s - self._sent_s[0]) / _FLOOD_COPIES
        gap_s = min(max(_GAP_PER_COPY * copy_s, _GAP_S_MIN), _GAP_S_MAX)
        due_s = max(now_s + own_ms / 1000, self._last_due_s + gap_s)
        # While copies keep the worker busy, the backlog has more of them. Those that return before its end pile up.
        if copy_s > _BUSY_SHARE * interval_s and now_s - self._counted_s >= _RECOUNT_S:
            self._counted_s, ready = now_s, count_ready()
            self._backlog_end_s = now_s + ready * min(gap_s, _BACKLOG_MARGIN * interval_s)
            due_s = max(due_s, now_s + ready * min(gap_s, 2 * interval_s))
        self._last_due_s = min(due_s, now_s + self._delay_s_max)
        if due_s > self._last_due_s:
            due_s = self._find_quietest_s(now_s, own_ms / 1000)
        self._note_return(now_s, due_s)
        return round(1000 * (due_s - now_s))

    def _find_quietest_s(self, now_s: float, own_s: float) -> float:
        """Return the latest time with the fewest returns, for a flood that is too large for its gaps.

        With the longest delay for all, they would return as densely as they came, and use all of the worker's time.
        """
        first_s = max(now_s + min(own_s, self._delay_s_max / 2), self._backlog_end_s)
        last_s = now_s + self._delay_s_max
        ticks = range(math.floor(last_s * _TICKS_PER_S), math.floor(first_s * _TICKS_PER_S), -1)
        return min(ticks, key=self._returns.__getitem__) / _TICKS_PER_S if ticks else last_s

    def _note_return(self, now_s: float, due_s: float) -> None:
        self._returns[round(due_s * _TICKS_PER_S)] += 1
        if now_s - self._pruned_s >= self._delay_s_max:
            self._pruned_s = now_s
            for tick in [each for each in self._returns if each < now_s * _TICKS_PER_S]:
                del self._returns[tick]
