"""What a queue remembers of each periodic job, and which occurrences it accepts (F-25). All times are wall times."""

from collections.abc import Iterable
from typing import Final, Literal, TypeAlias

from msgspec import Struct, msgpack
from msgspec.structs import replace

from sybline import limits
from sybline.state_machine.checkpoints.pages import Table
from sybline.state_machine.metadata.occurrences import Occurrence

_ROWS_PER_PAGE: Final = 256


class Schedule(Struct, frozen=True, array_like=True, forbid_unknown_fields=True, gc=False):
    """One row of the table. The field order is part of the checkpoint format."""

    due_ms: int = 0  # Of the latest occurrence that was accepted.
    next_ms: int = 0
    last_run_ms: int = 0  # The due time of the latest one that was enqueued.
    changed_ms: int = 0
    runs: int = 0
    skipped: int = 0  # For a pause, or for a taken unique key.
    gaps: int = 0  # How often occurrences were missed. Only a scheduler knows how many.
    # The due times [first, end) of the latest gap. A scheduler that has just started may have overtaken another.
    gap: tuple[int, int] = (0, 0)
    paused: bool = False

    def overdue_ms(self, now_ms: int) -> int:
        """Return how long ago the next occurrence was due, or 0 if it is not overdue."""
        is_overdue = self.next_ms and not self.paused and now_ms - self.next_ms > limits.SCHEDULE_LATE_MS_MAX
        return now_ms - self.next_ms if is_overdue else 0

    def has_ended(self, now_ms: int) -> bool:
        """Return whether the row may be deleted."""
        return not (self.next_ms or self.paused) and now_ms - self.changed_ms > limits.ENDED_SCHEDULE_KEPT_MS

    def without_future(self, now_ms: int) -> "Schedule":
        """Return the row without the times that it got while the cluster's own clock was far ahead."""
        if self.due_ms <= now_ms + limits.SCHEDULE_LATE_MS_MAX:
            return self
        return replace(self, due_ms=0, next_ms=0, last_run_ms=0, gap=(0, 0))

    def accepts(self, sent: Occurrence, now_ms: int) -> bool:
        """Return whether an occurrence is new. A catch-up must have been expected, or it predates its schedule."""
        if sent.due_ms > self.due_ms:
            return not sent.is_catch_up or 0 < self.next_ms <= sent.due_ms
        return self.gap[0] <= sent.due_ms < self.gap[1] and now_ms - sent.due_ms <= limits.SCHEDULE_LATE_MS_MAX

    def after_accepted(self, sent: Occurrence, outcome: Literal["run", "skipped"]) -> "Schedule":
        """Return the row after a new occurrence."""
        if outcome == "run":
            row = replace(self, runs=self.runs + 1, last_run_ms=max(self.last_run_ms, sent.due_ms))
        else:
            row = replace(self, skipped=self.skipped + 1)
        if sent.due_ms < self.due_ms:
            first, end = sent.next_ms or sent.due_ms + 1, self.gap[1]
            return replace(row, gap=(first, end), gaps=row.gaps - (first >= end))
        if 0 < self.next_ms < sent.due_ms:
            row = replace(row, gap=(self.next_ms, sent.due_ms), gaps=row.gaps + 1)
        return replace(row, due_ms=sent.due_ms, next_ms=sent.next_ms)

    def after_dropped(self, sent: Occurrence, now_ms: int) -> "Schedule":
        """Return the row after a publish that it does not accept, which may still bring the next time."""
        if sent.last_ms > self.due_ms:  # Later schedulers count from the start of the first one.
            return replace(self, due_ms=sent.last_ms, next_ms=sent.next_ms)
        if sent.next_ms == self.next_ms or 0 < sent.next_ms <= self.due_ms or 0 < sent.due_ms <= self.due_ms:
            return self
        return replace(self, next_ms=sent.next_ms, gaps=self.gaps + (self.overdue_ms(now_ms) > 0))


ScheduleTable: TypeAlias = Table[str, Schedule]
_decoder = msgpack.Decoder(dict[str, Schedule])


def new_table() -> ScheduleTable:
    """Return an empty table."""
    return Table(_ROWS_PER_PAGE, msgpack.encode)


def decode_rows(page: bytes) -> Iterable[tuple[str, Schedule]]:
    """Return the rows of a checkpoint page."""
    return _decoder.decode(page).items()
