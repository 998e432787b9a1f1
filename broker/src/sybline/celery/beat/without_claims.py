"""The fallback for brokers without claims: state version 8, and `memory://`. Nothing else needs this module.

Every scheduler then calls the application's code for every occurrence, and the queue drops the copies (F-25).
"""

import logging
import re
from typing import Any, Final

from sybline.celery.beat.record import Record
from sybline.celery.beat.sending import OccurrenceTasks
from sybline.celery.beat.timetables import Timetable
from sybline.celery.links import link_of
from sybline.jobs import schedule_headers as names

_CATCH_UP_MS: Final = 3_600_000  # A catch-up runs the application's code on a guess.
# State version 9 denies this. For version 8 it is an announcement without any effect.
_PROBE: Final = {names.SCHEDULE_HEADER: "sybline.probe", names.DUE_HEADER: 0, names.CLAIM_HEADER: 0}
log = logging.getLogger(__name__)


def fit_to_cluster(record: Record, scheduler: Any, deadline_ms: int) -> Record:
    """Return the kind of record that the cluster supports now. It may be upgraded at any time."""
    if scheduler.has_claims or record.request(_PROBE | {names.SCHEDULER_HEADER: scheduler.claimant}):
        scheduler.has_claims = True
        return _convert(record, Record, scheduler)
    record = _convert(record, _GuessedRecord, scheduler)
    if link_of(scheduler.connection) and record.route["declare"]:  # A broadcast may have no queue to respond.
        if scheduler.has_claims is None:
            log.warning("beat: Until all members run Sybline 0.9.0, each scheduler calls apply_entry for each run")
        scheduler.has_claims = False
        if not (record.last_ms or record.state.next_ms or scheduler.app.conf.task_always_eager):
            record.state = record.state._replace(next_ms=record.since_ms - (deadline_ms or _CATCH_UP_MS))
    return record


def _convert(record: Record, kind: type[Record], scheduler: Any) -> Record:
    if type(record) is kind:
        return record
    converted = kind(scheduler, record.entry)
    converted.since_ms, converted.last_ms, converted.route = record.since_ms, record.last_ms, record.route
    return converted


class _GuessedRecord(Record):
    """A record that cannot be read or claimed. Its state is what this scheduler has sent, and what errors have said."""

    handover_s = 0.0
    _is_announced = False

    def read(self) -> None:
        self.state, self.is_read, self._is_announced = self.state._replace(sent_unclaimed=1), True, False

    def read_denial(self, error: Exception) -> names.ScheduleState | None:
        """Take the time from an error's text, which is all that release 0.8.0 sends (ADR-0057)."""
        for field, text in (("clock_ms", names.CLUSTER_TIME_TEXT), ("due_ms", names.LAST_RUN_TEXT)):
            if found := re.search(rf"{text}(\d+)", str(error)):
                return self.state._replace(**{field: int(found[1])})
        return None

    def has_next(self, next_ms: int) -> bool:
        return self._is_announced and super().has_next(next_ms)

    def has_expected(self, due_ms: int) -> bool:
        return due_ms > self.since_ms

    def announce(self, next_ms: int = 0, last_ms: int = 0) -> None:
        super().announce(next_ms, last_ms)
        self._is_announced = True

    def claim(self, due_ms: int, next_ms: int) -> bool:
        return True

    def is_one_publish(self) -> bool:
        return False

    def begin_tasks(self, headers: dict[str, Any], times: Timetable | None) -> OccurrenceTasks:
        if times and not times.has_history:
            headers = headers | {names.CATCH_UP_HEADER: headers[names.DUE_HEADER] <= self.since_ms}
        return OccurrenceTasks(self.entry.name, headers, self._scheduler.cluster_clock.now_ms)

    def finish(self, due_ms: int, next_ms: int, outcome: str) -> None:
        self._is_announced = not outcome  # Otherwise no task has brought the next time.
        super().finish(due_ms, next_ms, "")

    def headers(self, next_ms: int = 0) -> dict[str, Any]:
        return super().headers(next_ms) | {names.SCHEDULER_HEADER: ""}
