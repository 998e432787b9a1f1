"""A periodic job of one queue, by docs/reference/schedules.md (F-25). It remembers every occurrence."""

from dataclasses import dataclass, field

from tests.simulation.queue_model.message import UnspecifiedError

PERIOD_MS = 1_000


@dataclass
class Schedule:
    expected_ms: int = 0
    paused: bool = False
    ran: list[int] = field(default_factory=list)
    skipped: list[int] = field(default_factory=list)
    overtaken: range = range(0)

    def is_new(self, due_ms: int, now_ms: int, *, is_catch_up: bool) -> bool:
        had = self.ran + self.skipped
        if max(had, default=0) > now_ms + 60_000:
            raise UnspecifiedError("what a schedule keeps when the cluster's clock has gone back far")
        if all(each < due_ms for each in had):
            return not is_catch_up or 0 < self.expected_ms <= due_ms
        return due_ms in self.overtaken and not any(each >= due_ms for each in had if each in self.overtaken)

    def note(self, due_ms: int, outcomes: list[int] | None) -> None:
        """Record a confirmed publish. A new occurrence is added to `outcomes`."""
        if all(each < due_ms for each in self.ran + self.skipped):
            if outcomes is not None and 0 < self.expected_ms < due_ms:
                self.overtaken = range(self.expected_ms, due_ms)
            self.expected_ms = due_ms + PERIOD_MS
        if outcomes is not None:
            outcomes.append(due_ms)
