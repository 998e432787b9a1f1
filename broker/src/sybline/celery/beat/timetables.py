"""The due times of Celery's schedules, in Unix milliseconds.

They do not depend on a scheduler's start, so all schedulers compute the same ones.
"""

import copy
from abc import ABC, abstractmethod
from bisect import bisect_right
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta, tzinfo
from typing import Any, Final

from celery import schedules

SOLAR_MARGIN_MS: Final = 2_000  # A due time is rounded down, and Celery repeats a run that precedes its event.
_MINUTE_MS: Final = 60_000
_HOUR_MS: Final = 60 * _MINUTE_MS
_DAY_MS: Final = 24 * _HOUR_MS
_SEARCHED_DAYS: Final = 40 * 366  # The longest wait for a 29 February on a given weekday.
_EPOCH: Final = date(1970, 1, 1)
_MILLISECOND: Final = timedelta(milliseconds=1)
_KNOWN_MODULES: Final = ("celery.schedules", "django_celery_beat.tzcrontab")


class Timetable(ABC):
    """A series of due times."""

    has_history = False  # If so, the entry's own last run says that all of them are owed.

    @abstractmethod
    def after(self, at_ms: int) -> int | None:
        """Return the first due time that is later than `at_ms`, or None."""

    def latest(self, first_ms: int, now_ms: int) -> int:
        """Return the last due time that has come, given one that has."""
        # It is the first moment whose next due time is still to come.
        return first_ms + bisect_right(range(first_ms, now_ms), now_ms, key=lambda ms: self.after(ms) or now_ms + 1)


@dataclass(frozen=True)
class Interval(Timetable):
    """The multiples of a period."""

    period_ms: int
    origin_ms: int = 0

    def after(self, at_ms: int) -> int:
        return at_ms + self.period_ms - (at_ms - self.origin_ms) % self.period_ms


@dataclass(frozen=True)
class Starting(Timetable):
    """A first due time, and the later ones of another timetable, before an end."""

    first_ms: int
    later: Timetable | None
    end_ms: float
    has_history: bool = True

    def after(self, at_ms: int) -> int | None:
        due_ms = self.first_ms if at_ms < self.first_ms else self.later.after(at_ms) if self.later else None
        return due_ms if due_ms is not None and due_ms < self.end_ms else None


@dataclass(frozen=True)
class Cron(Timetable):
    """A crontab, with the daylight-saving rules of Debian's cron. Only Celery's parsed fields are used.

    A fixed time runs once if the clock repeats it, and right after the change if the clock skips it. An entry whose
    minute or hour begins with `*` follows the clock instead.

    cronsim cannot replace this. Where the clock changes at midnight or off the full hour, it adds or omits due times,
    and may never return.
    """

    fields: Any
    zone: tzinfo

    def after(self, at_ms: int) -> int | None:
        today, fields = (at_ms + self._offset_ms(at_ms)) // _DAY_MS, self.fields
        for number in range(today, today + _SEARCHED_DAYS):
            day = _EPOCH + timedelta(number)
            is_match = day.month in fields.month_of_year and day.day in fields.day_of_month
            if is_match and day.isoweekday() % 7 in fields.day_of_week:
                later = (each for each in self._times_of_day(number * _DAY_MS, at_ms) if each > at_ms)
                if (due_ms := next(later, None)) is not None:
                    return due_ms
        return None

    def _times_of_day(self, midnight_ms: int, from_ms: int) -> Iterator[int]:
        """Return a local day's due times in order. Hours before `from_ms` may be left out."""
        before, after = self._offset_ms(midnight_ms - _DAY_MS), self._offset_ms(midnight_ms + 2 * _DAY_MS)
        hours = (midnight_ms + hour * _HOUR_MS for hour in sorted(self.fields.hour))
        left = (each for each in hours if each + _HOUR_MS - min(before, after) > from_ms)
        local = (each + minute * _MINUTE_MS for each in left for minute in sorted(self.fields.minute))
        if before == after:
            return (each - before for each in local)
        return iter(sorted(due_ms for each in local for due_ms in self._near_a_change(each, before, after)))

    def _near_a_change(self, local_ms: int, before: int, after: int) -> list[int]:
        found = [local_ms - offset for offset in (before, after) if self._offset_ms(local_ms - offset) == offset]
        if any(str(each).startswith("*") for each in (self.fields._orig_minute, self.fields._orig_hour)):
            return found
        skipped = range(local_ms - after, local_ms - before + 1, _MINUTE_MS)
        return found[:1] or [next(each for each in skipped if self._offset_ms(each) == after)]

    def _offset_ms(self, at_ms: int) -> int:
        return (datetime.fromtimestamp(at_ms // 1000, self.zone).utcoffset() or timedelta()) // _MILLISECOND


@dataclass(frozen=True)
class Solar(Timetable):
    """The times of an event such as the sunrise."""

    event: Any

    def after(self, at_ms: int) -> int | None:
        for start_ms in (at_ms - _MINUTE_MS, at_ms + _MINUTE_MS):
            # An estimate varies slightly with its start, so the one that counts starts at a full hour.
            due_ms = self._estimate_ms((self._estimate_ms(start_ms) // _HOUR_MS - 1) * _HOUR_MS)
            if due_ms > at_ms:
                return due_ms
        return None

    def _estimate_ms(self, start_ms: int) -> int:
        event, start = copy.copy(self.event), datetime.fromtimestamp(start_ms // 1000, UTC)
        event.nowfun = lambda: start
        return int((start + event.remaining_estimate(start)).timestamp()) * 1000


def timetable_of(schedule: Any, origin_ms: int = 0) -> Timetable | None:
    """Return the due times of a schedule, or None if its class decides by itself when it is due."""
    methods = (getattr(schedule, name, None) for name in ("is_due", "remaining_estimate"))
    if any(getattr(each, "__module__", "") not in _KNOWN_MODULES for each in methods):
        return None
    if isinstance(schedule, schedules.crontab):
        return Cron(schedule, (schedule.nowfun and schedule.now().tzinfo) or schedule.tz)
    if isinstance(schedule, schedules.solar):
        return Solar(schedule)
    return Interval(max(1, round(schedule.seconds * 1000)), origin_ms)
