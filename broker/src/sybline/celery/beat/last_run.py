"""The last run of a schedule class with its own `is_due`, which has no due times that schedulers could agree on.

They agree on the last run instead. Each publish names the one that `is_due` got, and fails if the queue has another.
"""

import re
from collections.abc import Callable
from dataclasses import dataclass

from sybline.schedule_headers import LAST_RUN_TEXT


@dataclass(slots=True)
class LastRun:
    """The last run of one entry, as far as this scheduler knows it."""

    at_ms: int
    is_stored: bool = False  # Otherwise it is the entry's own, usually the scheduler's start.
    is_due: bool = False  # It holds until the broker responds, because the class may report a run only once.
    wait_ms: int = 0

    def check(self, ask: Callable[[int], tuple[bool, int]], now_ms: Callable[[], int]) -> int:
        """Set `is_due`, and return the time until the next check. `ask` returns both for a given last run."""
        if not self.is_due:
            is_due, wait_ms = ask(self.at_ms)
            # A class that is due even right after a run relies on the wait, which another scheduler may have begun.
            if is_due and self.is_stored and (left_ms := self.at_ms + wait_ms - now_ms()) > 0 and ask(now_ms())[0]:
                is_due, wait_ms = False, left_ms
            self.is_due, self.wait_ms = is_due, wait_ms
        return self.wait_ms

    def confirm(self, at_ms: int) -> None:
        self.at_ms, self.is_stored, self.is_due = at_ms, True, False

    def correct(self, error: Exception) -> bool:
        """Adopt the stored last run, and return False if the error does not have it."""
        if (found := re.search(rf"{LAST_RUN_TEXT}(\d+)", str(error))) is None:
            return False
        self.confirm(int(found[1]))
        return True
