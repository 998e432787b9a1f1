"""Lets any number of django-celery-beat's schedulers run. Its classes still read, save and disable the entries."""

import math
from collections.abc import Callable, Collection
from datetime import UTC, datetime, timedelta
from typing import Any, Final

from celery.signals import after_task_publish
from celery.utils.time import maybe_make_aware
from django.conf import settings
from django.db import Error
from django.utils import timezone
from django_celery_beat.clockedschedule import clocked
from django_celery_beat.schedulers import DatabaseScheduler, ModelEntry

from sybline.celery import patches, used_names
from sybline.celery.application.senders.pipeline import can_pipeline
from sybline.celery.beat import bursts
from sybline.celery.beat.clock import to_datetime
from sybline.celery.beat.distant_entries import DistantEntries, read_versions, row_name
from sybline.celery.beat.record import Record
from sybline.celery.beat.runner import EntryRunner
from sybline.celery.beat.scheduler import Scheduler
from sybline.celery.beat.timetables import SOLAR_MARGIN_MS, Interval, Solar, Starting, Timetable, timetable_of
from sybline.clock import Clock

_CLOCKED_HORIZON: Final = timedelta(minutes=15)  # The entries are read again every five minutes.
_NEVER: Final = Starting(0, None, 0)
_MINUTE_MS: Final = 60_000


class DatabaseEntries(DatabaseScheduler, Scheduler):  # type: ignore[misc]  # the package is not checked
    """Takes the due times from the history in an entry's row, and saves each run before its claim ends."""

    _schedule: dict[str, Any] | None
    __narrow: Callable[[Any], Any] | None = None  # Changes the query while the application's class reads entries.
    __is_sending = False
    __rows: dict[Any, Any] | None = None  # Those of a burst, by primary key.

    def begin_claiming(self, app: Any, clock: Clock | None = None) -> None:
        used_names.check("django")
        super().begin_claiming(app, clock)
        self.__distant = DistantEntries()
        if self._schedule is not None:  # The package has already read those that are due soon.
            self.__add_distant(self.__survey(self.all_as_schedule, reads_near=False))

    def enabled_models_qs(self) -> Any:
        """Include the crontabs of other hours, which the package leaves out, so that they are listed and caught up."""
        rows = self.Model.objects.enabled().exclude(clocked__clocked_time__gt=timezone.now() + _CLOCKED_HORIZON)
        return rows if self.__narrow is None else self.__narrow(rows)

    def __read(self, read: Callable[[], Any], narrow: Callable[[Any], Any]) -> Any:
        """Call `read` with another query. Only the application's class knows where the rows are, as in which schema."""
        outer, self.__narrow = self.__narrow, narrow
        try:
            return read()
        finally:
            self.__narrow = outer

    def __read_named(self, names: Collection[str]) -> Any:
        return self.__read(self.all_as_schedule, lambda rows: rows.filter(name__in=names))

    def __survey(self, read: Callable[[], Any], *, reads_near: bool) -> dict[str, Any]:
        """Call `read` with the package's own query, or an empty one. Return the versions of the distant rows."""
        versions: dict[str, Any] = {}

        def narrow(rows: Any) -> Any:
            near = DatabaseScheduler.enabled_models_qs(self)
            versions.update(read_versions(rows.exclude(pk__in=near.values("pk"))))
            return near if reads_near else near.none()

        self.__read(read, narrow)
        return versions

    def __add_distant(self, versions: dict[str, Any]) -> None:
        self.__distant.follow(versions)
        self._schedule = self.__distant.entries | self.loaded_entries()
        self.load_more_entries()

    def load_more_entries(self) -> bool:
        if page := self.__distant.next_page():
            self._schedule = self.__distant.add(page, self.__read_named(page)) | self.loaded_entries()
        return bool(page)

    def is_loading(self, entry: Any) -> bool:
        return row_name(entry) in self.__distant.unread

    def has_own_is_due(self, entry: Any) -> bool:
        return type(self).is_due is not DatabaseEntries.is_due or type(entry).is_due is not ModelEntry.is_due

    def loaded_entries(self) -> Any:
        return self._schedule or {}

    def known_times(self, entry: Any, *, keeps_multiples: bool) -> Timetable | None:
        if (model := getattr(entry, "model", None)) is None:
            return self.times_of(entry)
        if not model.enabled:
            return _NEVER
        # Each start saves the rows of `beat_schedule`, so the time of that says nothing about their first run.
        if (
            not (model.total_run_count or model.start_time or model.one_off)
            and entry.name in self.app.conf.beat_schedule
        ):
            return self.times_of(entry)
        return _times_of_row(entry, keeps_multiples=keeps_multiples)

    def read_times(self, key: str, record: Record) -> Timetable | None:
        entry, state = record.entry, record.state
        if (model := getattr(entry, "model", None)) is None:
            return self.times_of(entry)
        if model.enabled and not _is_idle(record, self.cluster_clock.now_ms()):
            self.__read_history(key, record)
        times = self.known_times(entry, keeps_multiples=bool(state.sent_unclaimed))
        if model.one_off and isinstance(times, Starting) and 0 < times.first_ms == record.last_ms != state.claimed_ms:
            model.total_run_count = 1  # It was skipped, or its scheduler has died. `is_due` disables it.
        return times

    def __read_history(self, key: str, record: Record) -> None:
        """Read what other schedulers have saved. The package does not count that as a change of the entries."""
        entry, model = record.entry, record.entry.model
        if self.__rows is not None:
            row = self.__rows.get(model.pk)
        elif type(entry).save is ModelEntry.save:
            row = type(model)._default_manager.filter(pk=model.pk).first()
        else:
            row = getattr(self.__read_named([model.name]).get(key), "model", None)
        model.enabled = row is not None and row.enabled
        if row is not None and model.enabled:
            if row.last_run_at is None:
                row.last_run_at = type(entry)(row, app=self.app).last_run_at if row.start_time else row.date_changed
            entry.last_run_at = model.last_run_at = row.last_run_at
            entry.total_run_count = model.total_run_count = row.total_run_count
            model.date_changed = row.date_changed

    def is_due(self, entry: Any) -> Any:
        if not isinstance(entry, ModelEntry):
            return super().is_due(entry)
        now, zone = to_datetime(self.cluster_clock.now_ms()), entry._default_now().tzinfo
        with patches.DEFAULT_NOW.applied(entry, lambda: now.astimezone(zone or UTC).replace(tzinfo=zone)):
            return super().is_due(entry)

    def send_entry(self, entry: Any) -> None:
        # tenant-schemas-celery pins such an entry to the public schema at a reload, which each new scheduler causes.
        if entry.name.endswith("@__all_tenants_only__"):
            entry.options["headers"].pop("_schema_name", None)
        super().send_entry(entry)

    def apply_occurrence(self, entry: Any, ran_ms: int) -> None:
        self.__is_sending = True
        try:
            self.reserve(entry)
            if hasattr(entry, "model"):
                ran_ms += SOLAR_MARGIN_MS if isinstance(self.times_of(entry), Solar) else 0
                entry.model.last_run_at = to_datetime(ran_ms).replace(tzinfo=None if _stores_naive_utc() else UTC)
            self.send_entry(entry)
        finally:
            self.__is_sending = False
            self._dirty.discard(entry.name)

    @property
    def schedule(self) -> Any:
        if not self.__is_sending:  # A reload would forget the unsaved run.
            before = self._schedule
            versions = self.__survey(lambda: super(DatabaseEntries, self).schedule, reads_near=True)
            if self._schedule is not before:
                self.__add_distant(versions)
        return self._schedule

    def sync(self) -> None:
        if not self.__is_sending:  # No scheduler would take over a run that is saved.
            super().sync()

    def on_confirmed(self, entry: Any, *, is_enqueued: bool) -> None:
        if is_enqueued and hasattr(entry, "model"):
            self.save_runs([entry])

    def save_runs(self, entries: list[Any]) -> None:
        """Save the runs of entries whose tasks are stored."""
        self._dirty.update(each.name for each in entries)
        self._do_sync()
        for entry in entries:
            if entry.model.one_off:
                entry.is_due()  # This disables it.

    def send_bursts(self, due: list[EntryRunner]) -> bool:
        """An application's own class gets one entry after the other, because its code may expect that."""
        if type(self).__bases__ != (DatabaseEntries,) or self.Entry is not ModelEntry:
            return False
        if not can_pipeline(self.connection) or after_task_publish.receivers:  # It would precede the task's confirm.
            return False
        plain = [each for each in due if each.record.is_settled and self.sends_plainly(each.record)]
        # Disabling a one-off entry saves its whole row, which must happen before its task changes that.
        plain = [each for each in plain if not each.record.entry.model.one_off]
        plain.sort(key=lambda each: str(each.key))  # So the scheduler that begins first gets most claims.
        for first in range(0, len(plain), bursts.ENTRIES_MAX):
            burst = plain[first : first + bursts.ENTRIES_MAX]
            try:
                self.__rows = self.Model._default_manager.in_bulk([each.record.entry.model.pk for each in burst])
                if not bursts.send_burst(self, burst):
                    break
            except Error:  # Each entry meets it again in its own step, which logs it.
                break
            finally:
                self.__rows = None
        return bool(plain)


def _is_idle(record: Record, now_ms: int) -> bool:
    """Return whether no run has been due, or been tried, since the entry's row was read."""
    entry = record.entry
    times = _times_of_row(entry, keeps_multiples=bool(record.state.sent_unclaimed))
    is_unchanged = entry.last_run_at == entry.model.last_run_at and record.last_ms <= _last_run_ms(entry.model)
    return is_unchanged and times is not None and (times.after(0) or 0) > now_ms


def _times_of_row(entry: Any, *, keeps_multiples: bool) -> Timetable | None:
    """With `keeps_multiples`, an interval ignores its last run, because a scheduler without claims has used it."""
    model, last_ms = entry.model, _last_run_ms(entry.model)
    start_ms, end_ms = _to_ms(model.start_time), _to_ms(model.expires) or math.inf
    saved_ms = round(model.date_changed.timestamp() * 1000)
    if type(entry.schedule) is clocked:
        return Starting(max(_to_ms(entry.schedule.clocked_time), start_ms, saved_ms), None, end_ms)
    if (times := timetable_of(entry.schedule, last_ms)) is None:
        return None
    if (first_ms := times.after(last_ms)) is None:
        return _NEVER
    if keeps_multiples and isinstance(times, Interval):
        times = Interval(times.period_ms, start_ms or (saved_ms if model.one_off else 0))
        if first_ms >= start_ms and not model.one_off:
            return Starting(times.after(max(start_ms - 1, last_ms)), times, end_ms, has_history=False)
        first_ms = times.after(max(start_ms - 1, saved_ms)) if model.one_off else start_ms
    elif isinstance(times, Interval):
        first_ms = max(start_ms, saved_ms) if first_ms < start_ms else first_ms
        times = Interval(times.period_ms, first_ms)
    elif first_ms < start_ms:  # As in the package, a crontab waits for its time only if its start is in the future.
        waits = keeps_multiples or (saved_ms < start_ms and first_ms < start_ms - _MINUTE_MS)
        first_ms = times.after(max(start_ms, saved_ms) - 1) if waits else max(start_ms, saved_ms)
    return _NEVER if first_ms is None else Starting(first_ms, None if model.one_off else times, end_ms)


def _last_run_ms(model: Any) -> int:
    last: datetime = maybe_make_aware(model.last_run_at) if _stores_naive_utc() else model.last_run_at
    return round(last.timestamp() * 1000)


def _stores_naive_utc() -> bool:
    return not (settings.USE_TZ or getattr(settings, "DJANGO_CELERY_BEAT_TZ_AWARE", True))


def _to_ms(moment: datetime | None) -> int:
    return 0 if moment is None else int(maybe_make_aware(moment).timestamp() * 1000)
