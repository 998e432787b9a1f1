"""What a scheduler knows about one entry, and which occurrence follows from that."""

from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from sybline import limits
from sybline.celery.beat.timetables import Starting, Timetable
from sybline.schedule_headers import ScheduleState

OUTAGE_MS: Final = 15_000  # Through a shorter interruption, such as a failover, every occurrence is sent.
REFRESH_S: Final = 240.0  # This corrects the next time that a former deployment has left, before the alert fires.
_LAG_MS_MAX: Final = 6 * limits.SCHEDULE_CLAIM_MS  # Waiting for claims is no outage, up to this.


class DueRun(NamedTuple):
    """An occurrence to send."""

    due_ms: int
    outage_ms: int = 0  # The first due time of the outage that it ends.


@dataclass(slots=True)
class EntryProgress:
    """How far this scheduler has come with one entry. Times in seconds are monotonic."""

    key: str
    entry: Any
    since_ms: int  # When this scheduler first saw the entry.
    state: ScheduleState
    schedule: Any = None  # The entry's, which Celery can replace.
    route: dict[str, Any] = field(default_factory=dict)
    wake_ms: int = 0
    refresh_s: float = 0.0
    retry_s: float = 0.0
    failures: int = 0
    owed_wait_ms: int | None = None  # Set while a run is owed that `is_due` may have reported only once.
    outcome: dict[str, Any] | None = None  # The headers that end this scheduler's claim, until they are confirmed.
    is_removed: bool = False
    was_first: bool = False  # Its latest step has sent an occurrence.

    def wait_s(self, now_ms: int, now_s: float) -> float:
        return max(self.retry_s - now_s, min((self.wake_ms - now_ms) / 1000, self.refresh_s - now_s))

    def learn(self, state: ScheduleState) -> None:
        """Adopt a newer state. What was sent stays sent, even if the schedule is forgotten or has another queue."""
        if state.due_ms > self.state.due_ms:
            self.owed_wait_ms = None
        self.state = state._replace(due_ms=max(state.due_ms, self.state.due_ms), clock_ms=0)

    def next_run(self, times: Timetable, now_ms: int) -> DueRun | None:
        """Return the first occurrence that is not done, or after an outage the latest."""
        state = self.state
        # Without a history of its own, an entry owes only the runs that some scheduler has expected.
        known_ms = 0 if isinstance(times, Starting) else min(self.since_ms, (state.next_ms or now_ms + 1) - 1)
        first_ms = times.after(state.claimed_ms - 1 if state.claimed_ms else max(state.due_ms, known_ms))
        if first_ms is None:
            return None
        is_recent = now_ms - max(first_ms, state.claim_end_ms) <= OUTAGE_MS and now_ms - first_ms <= _LAG_MS_MAX
        if first_ms > now_ms or (is_recent and (state.due_ms or state.next_ms)):
            return DueRun(first_ms)
        return DueRun(times.latest(now_ms, now_ms - first_ms + 1) or first_ms, first_ms)
