"""What a queue remembers of each periodic job, and which occurrences it accepts (F-25). All times are wall times."""

from collections.abc import Callable, Iterable
from typing import Final, override

from msgspec import Struct, msgpack
from msgspec.structs import astuple, replace

from sybline import limits
from sybline.jobs.schedule_headers import ScheduleState
from sybline.state_machine.checkpoints.pages import PageReader, Table
from sybline.state_machine.metadata.occurrences import Occurrence

_ROWS_PER_PAGE: Final = 256
_VERSION_8_FIELDS: Final = 9
_VERSION_11_FIELDS: Final = 17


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
    # From state version 9 on (F-26).
    job: str = ""
    skipped_in_a_row: int = 0  # Since the last run, and not for a pause.
    missed_ms: int = 0  # The due time of a run that was given up since the last one.
    part: int = 0  # The highest number among the messages of the latest occurrence.
    is_always_claimed: bool = False  # No scheduler without claims has used it.
    claimed_ms: int = 0  # The occurrence whose claim has no outcome yet.
    claimant: str = ""
    claim_end_ms: int = 0
    # From state version 12 on. Extra runs have a record of their own, so that they move no regular run.
    extra: "Schedule | None" = None  # Its next time is that of a request.
    requested_ms: int = 0  # The due time of the latest extra run.

    @property
    def is_pending(self) -> bool:
        """For the record of extra runs, whether a scheduler has one to send or to finish."""
        return bool(self.next_ms or self.claimed_ms)

    def extra_runs(self, now_ms: int) -> "Schedule":
        """Return the record of the extra runs. An expired run counts as missed, so no late scheduler can store it."""
        row = (self.extra or Schedule(is_always_claimed=True)).without_future(now_ms)
        lasts_ms = limits.EXTRA_RUN_MS_MAX if row.claimed_ms else limits.EXTRA_RUN_WAIT_MS
        if not (due_ms := row.next_ms or row.claimed_ms) or abs(now_ms - due_ms) < lasts_ms:
            return row
        return replace(row, due_ms=due_ms, missed_ms=due_ms, next_ms=0, part=0)._without_claim(due_ms, now_ms)

    def with_extra_runs(self, extra: "Schedule") -> "Schedule":
        """Return the row with a changed record of its extra runs. A run that was sent counts as any other."""
        if extra.runs == (self.extra.runs if self.extra else 0):
            return replace(self, extra=extra)
        last_run_ms = max(self.last_run_ms, extra.last_run_ms)
        return replace(self.without_warnings(), extra=extra, runs=self.runs + 1, last_run_ms=last_run_ms)

    def extra_status(self, due_ms: int, now_ms: int) -> str:
        """Return what has become of the extra run with this due time."""
        row = self.extra_runs(now_ms)
        conditions = {
            "sent": row.last_run_ms == due_ms,
            "unknown": self.requested_ms != due_ms,
            "waiting": row.is_pending,
            "expired": row.missed_ms == due_ms,
        }
        return next((name for name, applies in conditions.items() if applies), "skipped")

    def as_version_8(self) -> "Schedule":
        """Return the row with the defaults in its later fields."""
        return Schedule(*astuple(self)[:_VERSION_8_FIELDS])

    def describe(self) -> ScheduleState:
        """Return what a scheduler learns from a denied claim."""
        flags = int(self.paused), int(not self.is_always_claimed)
        return ScheduleState(self.due_ms, self.next_ms, self.claimed_ms, self.claim_end_ms, *flags)

    def status(self, now_ms: int) -> str:
        """Return the first status of docs/periodic-jobs.md that applies."""
        conditions = {
            "paused": self.paused,
            "overdue": self.overdue_ms(now_ms),
            "missed": self.missed_ms,
            "skipping": self.skipped_in_a_row,
            "on_time": self.next_ms,
        }
        return next((name for name, applies in conditions.items() if applies), "no_next_run")

    def without_warnings(self) -> "Schedule":
        """Return the row as neither skipping nor missed."""
        return replace(self, skipped_in_a_row=0, missed_ms=0)

    def overdue_ms(self, now_ms: int) -> int:
        """Return how long ago the next occurrence was due, or 0 if it is not overdue."""
        is_overdue = self.next_ms and not self.paused and now_ms - self.next_ms > limits.SCHEDULE_LATE_MS_MAX
        return now_ms - self.next_ms if is_overdue else 0

    def has_ended(self, now_ms: int) -> bool:
        """Return whether the row may be deleted."""
        return not (self.next_ms or self.paused) and now_ms - self.changed_ms > limits.ENDED_SCHEDULE_KEPT_MS

    def without_future(self, now_ms: int) -> "Schedule":
        """Return the row without the times that it got while the cluster's own clock was far ahead."""
        if max(self.due_ms, self.claim_end_ms) <= now_ms + limits.SCHEDULE_LATE_MS_MAX:
            return self
        row = replace(self, claimed_ms=0, claimant="", claim_end_ms=0)
        if self.due_ms <= now_ms + limits.SCHEDULE_LATE_MS_MAX:
            return row
        return replace(row, due_ms=0, next_ms=0, last_run_ms=0, gap=(0, 0), part=0)

    def accepts(self, sent: Occurrence, now_ms: int) -> bool:
        """Return whether an occurrence is new. A catch-up must have been expected, or it predates its schedule."""
        if sent.due_ms > self.due_ms:
            return not sent.is_catch_up or 0 < self.next_ms <= sent.due_ms
        if sent.due_ms == self.due_ms and self.part:
            return sent.part > self.part
        return self.gap[0] <= sent.due_ms < self.gap[1] and now_ms - sent.due_ms <= limits.SCHEDULE_LATE_MS_MAX

    def after_accepted(self, sent: Occurrence, outcome: str) -> "Schedule":
        """Return the row after a new occurrence, or a further message of the latest, was sent, skipped or missed."""
        if sent.due_ms == self.due_ms and self.part:  # The occurrence counts once, as a run if any message is stored.
            is_first_stored = outcome == "sent" and self.last_run_ms < sent.due_ms
            row = replace(self, skipped=self.skipped - 1)._count(sent, outcome) if is_first_stored else self
            return replace(row, part=sent.part)
        row = self._count(sent, outcome)
        if sent.due_ms < self.due_ms:
            first, end = sent.next_ms or sent.due_ms + 1, self.gap[1]
            return replace(row, gap=(first, end), gaps=row.gaps - (first >= end))
        if 0 < self.next_ms < sent.due_ms:
            row = replace(row, gap=(self.next_ms, sent.due_ms), gaps=self.gaps + 1)
        return replace(row, due_ms=sent.due_ms, next_ms=sent.next_ms, part=sent.part)

    def _count(self, sent: Occurrence, outcome: str) -> "Schedule":
        if outcome == "sent":
            return replace(self.without_warnings(), runs=self.runs + 1, last_run_ms=max(self.last_run_ms, sent.due_ms))
        if outcome == "missed":
            return replace(self, gaps=self.gaps + 1, missed_ms=sent.due_ms)
        return replace(self, skipped=self.skipped + 1, skipped_in_a_row=self.skipped_in_a_row + (not self.paused))

    def after_dropped(self, sent: Occurrence, now_ms: int) -> "Schedule":
        """Return the row after a publish that it does not accept, which may still bring the next time."""
        if sent.last_ms > self.due_ms:  # Later schedulers count from the start of the first one.
            return replace(self, due_ms=sent.last_ms, next_ms=sent.next_ms, part=0)
        if sent.next_ms == self.next_ms or 0 < sent.next_ms <= self.due_ms or 0 < sent.due_ms <= self.due_ms:
            return self
        is_overdue = self.overdue_ms(now_ms) > 0
        row = replace(self, next_ms=sent.next_ms, gaps=self.gaps + is_overdue)
        if not sent.next_ms:
            return row.without_warnings()
        # A scheduler with claims reports what it gives up. It may know of a run that the queue has not seen.
        return replace(row, missed_ms=self.next_ms) if is_overdue and not sent.scheduler else row

    def grants(self, claim: Occurrence, now_ms: int) -> bool:
        """Return whether an occurrence is still to be sent, and no other scheduler is sending one."""
        is_held = self.claimant not in ("", claim.scheduler) and now_ms < self.claim_end_ms
        if not claim.claim_ms or is_held:
            return False
        return claim.claim_ms > self.due_ms or claim.claim_ms == self.claimed_ms

    def after_claim(self, claim: Occurrence, now_ms: int) -> "Schedule":
        """Return the row after a granted claim, or its outcome. That counts even if the claim has expired."""
        due_ms = claim.claim_ms or 0
        if not claim.outcome:
            end_ms = now_ms + limits.SCHEDULE_CLAIM_MS
            return replace(self, claimed_ms=due_ms, claimant=claim.scheduler, claim_end_ms=end_ms)
        if due_ms <= self.due_ms:
            return self._without_claim(due_ms, now_ms)
        # No message of the occurrence has come to this queue.
        return self.after_accepted(claim._replace(due_ms=due_ms, part=0), claim.outcome)._without_claim(due_ms, now_ms)

    def after_publish(self, sent: Occurrence, now_ms: int) -> "Schedule":
        """Return the row with what any publish says about its sender. A message renews that scheduler's claim."""
        row = replace(self, job=sent.job or self.job, is_always_claimed=self.is_always_claimed and bool(sent.scheduler))
        if sent.scheduler and sent.due_ms and not self.claim_end_ms:
            # The claims go to another queue, and only that one learns when the entry changes or ends.
            return replace(row, next_ms=0)
        if sent.due_ms == self.due_ms and not self.part:  # An unnumbered message is its whole occurrence.
            return row._without_claim(sent.due_ms, now_ms)
        if self.claimant and (sent.scheduler, sent.due_ms) == (self.claimant, self.claimed_ms):
            return replace(row, claim_end_ms=now_ms + limits.SCHEDULE_CLAIM_MS)
        return row

    def _without_claim(self, due_ms: int, now_ms: int) -> "Schedule":
        return replace(self, claimed_ms=0, claimant="", claim_end_ms=now_ms) if 0 < self.claimed_ms <= due_ms else self


class ScheduleTable(Table[str, Schedule]):
    """The schedules of a queue. Schedulers poll for extra runs, so an index has the rows that may await one."""

    __slots__ = ("requested",)

    def __init__(self) -> None:
        super().__init__(_ROWS_PER_PAGE, _encode_rows)
        self.requested: set[str] = set()

    @override
    def put(self, key: str, value: Schedule, *, alone: bool = False) -> None:
        super().put(key, value, alone=alone)
        (self.requested.add if _is_requested(value) else self.requested.discard)(key)

    @override
    def remove(self, key: str) -> Schedule:
        self.requested.discard(key)
        return super().remove(key)

    @override
    def load(self, pages: bytes, reader: PageReader, decode: Callable[[bytes], Iterable[tuple[str, Schedule]]]) -> None:
        super().load(pages, reader, decode)
        self.requested = {name for name, row in self.items() if _is_requested(row)}

    def list_waiting(self, now_ms: int) -> list[str]:
        """Return the names of the schedules that await an extra run, sorted."""
        return sorted(each for each in self.requested if self[each].extra_runs(now_ms).is_pending)


_decoder = msgpack.Decoder(dict[str, Schedule])


def _is_requested(row: Schedule) -> bool:
    return (
        row.extra is not None and row.requested_ms > 0 and row.requested_ms in (row.extra.next_ms, row.extra.claimed_ms)
    )


def _encode_rows(rows: dict[str, Schedule]) -> bytes:
    return msgpack.encode({name: _stored_fields(row) for name, row in rows.items()})


def _stored_fields(row: Schedule) -> tuple[object, ...]:
    """Leave out the later fields of a row that uses none, so that earlier releases can read it."""
    if row.extra is not None:
        return astuple(row)
    return astuple(row)[: _VERSION_8_FIELDS if row == row.as_version_8() else _VERSION_11_FIELDS]


def decode_rows(page: bytes) -> Iterable[tuple[str, Schedule]]:
    """Return the rows of a checkpoint page."""
    return _decoder.decode(page).items()
