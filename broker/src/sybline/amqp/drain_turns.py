"""Divides a stopping member's workers into turns, so that the others keep working meanwhile (ADR-0044)."""

import math
from collections.abc import Iterable

from sybline.jobs.workers import WorkerId


class DrainTurns:
    """Workers get their turns in the order of their ids, so one id tells the other members whom to pause."""

    def __init__(self, turns: int, start_s: float, within_s: float) -> None:
        self.next_worker: WorkerId | None = WorkerId("", "")  # The first that awaits its turn, if any does.
        self.next_s = start_s  # The next turn begins by then, so that the last one has its full time too.
        self._turn_s, self._left = within_s / turns, turns

    def begin_next(self, busy: Iterable[WorkerId]) -> None:
        """Give the next turn an equal share of the busy workers. Idle ones move at once, so they do not count."""
        waiting = sorted(each for each in busy if awaits_turn(each, self.next_worker))
        share = math.ceil(len(waiting) / self._left)
        self.next_worker = waiting[share] if share < len(waiting) else None
        self._left -= 1
        self.next_s += self._turn_s


def awaits_turn(worker: WorkerId, next_worker: WorkerId | None) -> bool:
    """Return whether a worker's turn has not come yet."""
    return next_worker is not None and worker >= next_worker
