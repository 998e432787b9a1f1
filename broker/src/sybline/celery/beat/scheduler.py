"""A beat scheduler of which any number can run. Each sends every occurrence, and the queue accepts it once (F-25)."""

import logging
import math
import random
import uuid
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from itertools import chain
from typing import Any, Final

from celery import beat
from celery.utils.time import maybe_make_aware
from kombu.common import ignore_errors

from sybline import limits
from sybline.celery.application.sending import has_setup
from sybline.celery.beat.last_run import LastRun
from sybline.celery.beat.sending import PUBLISH_OPTIONS, TIMEOUT_S, ClusterClock, announce
from sybline.celery.beat.timetables import Once, Timetable, timetable_of
from sybline.celery.links import link_of
from sybline.clock import Clock, SystemClock
from sybline.schedule_headers import (
    CATCH_UP_HEADER,
    CLOCK_HEADER,
    DUE_HEADER,
    LAST_RUN_HEADER,
    NEXT_HEADER,
    SCHEDULE_HEADER,
)
from sybline.util.names import shorten_name

CATCH_UP_SETTING: Final = "beat_cron_starting_deadline"  # Celery's limit for late runs, in seconds.
_CATCH_UP_S_DEFAULT: Final = 3_600
_OUTAGE_MS: Final = 15_000  # Through a shorter interruption, such as a failover, every occurrence is sent.
_ANNOUNCE_S: Final = 240.0  # This corrects the next time that a former deployment has left, before the alert fires.
_SLEEP_S_MAX: Final = 5.0
_RETRY_S: Final = (0.25, 0.5, 1.0, 2.0, 5.0, 10.0)
_TASK_IDS: Final = uuid.UUID("6f1f0c52-3b0e-4f6b-9a55-0d0a8c7e5b21")
log = logging.getLogger(__name__)


@dataclass(slots=True)
class _Progress:
    """How far this scheduler has come with one entry. Times in seconds are monotonic."""

    entry: Any
    times: Timetable | None  # None if the entry decides by itself when it is due.
    since_ms: int  # Occurrences up to this time are catch-ups.
    due_ms: int | None  # The first occurrence that the broker has not confirmed.
    last_run: LastRun | None = None  # Only without `times`.
    announce_s: float = 0.0
    retry_s: float = 0.0
    failures: int = 0
    is_removed: bool = False
    was_first: bool = False  # This scheduler's latest occurrence was enqueued.

    def has_due_run(self, now_ms: int) -> bool:
        return self.due_ms is not None and self.due_ms <= now_ms

    def wait_s(self, now_ms: int, now_s: float) -> float:
        due_s = math.inf if self.due_ms is None else (self.due_ms - now_ms) / 1000
        return max(self.retry_s - now_s, min(due_s, self.announce_s - now_s))


def _share_work(due: list[_Progress]) -> Iterator[_Progress]:
    """Yield all entries in turn, but jump to a random one wherever another scheduler has been first."""
    left, was_first = deque(due), False
    while left:
        if not was_first:
            left.rotate(random.randrange(len(left)))
        yield (progress := left.popleft())
        was_first = progress.was_first


class Scheduler(beat.Scheduler):  # type: ignore[misc]  # celery is not checked
    """Runs `beat_schedule` without a state file. `sybline.celery.setup` makes it the default."""

    def __init__(self, app: Any, *values: Any, clock: Clock | None = None, **options: Any) -> None:
        if not has_setup(app):
            raise TypeError("this scheduler needs an application with sybline.celery.setup(app)")
        self._clock, self._progress = ClusterClock(clock or SystemClock()), dict[str, _Progress]()
        catch_up_s = app.conf.get(CATCH_UP_SETTING)
        self._catch_up_ms = max(
            _OUTAGE_MS, int(1000 * float(_CATCH_UP_S_DEFAULT if catch_up_s is None else catch_up_s))
        )
        super().__init__(app, *values, **options)

    def setup_schedule(self) -> None:
        super().setup_schedule()
        self.install_default_entries(self.schedule)  # Celery's base class has removed them again.

    def times_of(self, entry: Any) -> Timetable | None:
        """Return the due times of an entry."""
        return timetable_of(entry.schedule)

    def on_confirmed(self, entry: Any, *, is_enqueued: bool) -> None:
        """React to the broker's confirm of an occurrence. Only one scheduler learns that it is enqueued."""

    def tick(self, *_: Any, **__: Any) -> float:
        """Send what is due, and return the seconds until the next call."""
        if self._clock.has_stepped():
            self._progress.clear()
        self._follow_entries()
        now_ms, now_s = self._clock.now_ms(), self._clock.monotonic_s()
        due = [each for each in self._progress.values() if each.wait_s(now_ms, now_s) <= 0]
        runs = [each for each in due if each.has_due_run(now_ms)]
        announcements = [each for each in due if not each.has_due_run(now_ms)]
        for progress in chain(_share_work(runs), announcements):
            if not self._attempt(progress):
                return _RETRY_S[0]
        now_ms, now_s = self._clock.now_ms(), self._clock.monotonic_s()
        waits_s = (each.wait_s(now_ms, now_s) for each in self._progress.values())
        return float(max(0.0, min(self.max_interval, _SLEEP_S_MAX, *waits_s)))

    def _follow_entries(self) -> None:
        entries = self.schedule
        for name, entry in entries.items():
            known = self._progress.get(name)
            if known and not known.is_removed and (known.entry is entry or known.times == self.times_of(entry)):
                known.entry = entry
            else:
                self._progress[name] = self._begin(entry)
        for name in self._progress.keys() - entries.keys():
            removed = self._progress[name]
            if removed.announce_s == math.inf:
                del self._progress[name]
            else:  # It stays until the broker knows that it has no next time.
                removed.due_ms, removed.announce_s, removed.is_removed = None, 0.0, True

    def _begin(self, entry: Any) -> _Progress:
        times, now_ms = self.times_of(entry), self._clock.now_ms()
        if times is None:
            ago_ms = int(1000 * (self.app.now() - maybe_make_aware(entry.last_run_at)).total_seconds())
            return _Progress(entry, None, now_ms, now_ms, LastRun(max(1, now_ms - max(0, ago_ms))))
        # Only Sybline can tell a missed occurrence from one that is older than its schedule.
        is_deduplicated = link_of(self.connection) is not None and not self.app.conf.task_always_eager
        due_ms = times.latest(now_ms, self._catch_up_ms if is_deduplicated else 0) or times.after(now_ms)
        return _Progress(entry, times, now_ms, due_ms)

    def _attempt(self, progress: _Progress) -> bool:
        """Take an entry's next step. Return False if the others would fail too."""
        producer = None
        try:
            producer = self.producer
            self._step(progress, producer)
        except Exception as error:  # noqa: BLE001 - the scheduler's edge: one entry must not stop the others
            self._disconnect()
            if self._clock.correct(error):
                return False
            if progress.last_run is not None and progress.last_run.correct(error):
                # Another announcement could bring another time, if a router sends the runs to a different queue.
                progress.due_ms, progress.announce_s = self._clock.now_ms(), self._clock.monotonic_s() + _ANNOUNCE_S
                return True
            wait_s = _RETRY_S[min(progress.failures, len(_RETRY_S) - 1)]
            progress.retry_s, progress.failures = self._clock.monotonic_s() + wait_s, progress.failures + 1
            log.warning("beat: Cannot send %s, trying again in %g s: %r", progress.entry.name, wait_s, error)
            return producer is not None
        progress.failures = 0
        return True

    def _step(self, progress: _Progress, producer: Any) -> None:
        entry, times, now_ms = progress.entry, progress.times, self._clock.now_ms()
        if times is None:
            self._step_own_class(progress, producer)
            return
        if progress.due_ms is not None and progress.due_ms < now_ms - _OUTAGE_MS:
            progress.due_ms = times.latest(now_ms, self._catch_up_ms) or times.after(now_ms)
        if (due_ms := progress.due_ms) is not None and due_ms <= now_ms:
            next_ms, is_catch_up = times.after(due_ms), due_ms <= progress.since_ms and not isinstance(times, Once)
            headers = self._headers(entry, due_ms, next_ms) | {CATCH_UP_HEADER: is_catch_up}
            progress.was_first = self._send(entry, producer, headers)
            progress.due_ms = next_ms
        else:
            announce(self.app, producer, entry, self._headers(entry, 0, due_ms))
        progress.announce_s = math.inf if progress.due_ms is None else self._clock.monotonic_s() + _ANNOUNCE_S

    def _step_own_class(self, progress: _Progress, producer: Any) -> None:
        entry, last_run, now_ms = progress.entry, progress.last_run, self._clock.now_ms()
        assert last_run is not None
        if progress.is_removed:
            progress.announce_s = math.inf
            return
        is_announcing, condition = progress.announce_s <= self._clock.monotonic_s(), {LAST_RUN_HEADER: last_run.at_ms}
        wait_ms = last_run.check(partial(self._ask, entry), self._clock.now_ms)
        if last_run.is_due:
            due_ms = max(self._clock.now_ms(), last_run.at_ms + 1)
            progress.was_first = self._send(entry, producer, self._headers(entry, due_ms, None) | condition)
            last_run.confirm(due_ms)
        elif is_announcing:
            announce(self.app, producer, entry, self._headers(entry, 0, None) | condition)
            last_run.confirm(last_run.at_ms)
        if is_announcing:
            progress.announce_s = self._clock.monotonic_s() + _ANNOUNCE_S
        progress.due_ms = now_ms + wait_ms

    def _ask(self, entry: Any, last_ms: int) -> tuple[bool, int]:
        """Call `is_due`, with the cluster's time as the schedule's `now()` unless it has a `nowfun` of its own."""
        schedule, zone = entry.schedule, self.app.timezone
        entry.last_run_at = datetime.fromtimestamp(last_ms / 1000, zone)
        if lends_clock := getattr(schedule, "nowfun", True) is None:
            schedule.nowfun = lambda: datetime.fromtimestamp(self._clock.now_ms() / 1000, zone)
        try:
            is_due, wait_s = self.is_due(entry)
        finally:
            if lends_clock:
                schedule.nowfun = None
        return bool(is_due), math.ceil(1000 * (wait_s or _SLEEP_S_MAX))

    def _headers(self, entry: Any, due_ms: int, next_ms: int | None) -> dict[str, Any]:
        times = {DUE_HEADER: due_ms, NEXT_HEADER: next_ms or 0, CLOCK_HEADER: self._clock.now_ms()}
        return {SCHEDULE_HEADER: shorten_name(str(entry.name), limits.SCHEDULE_NAME_BYTES_MAX), **times}

    def _send(self, entry: Any, producer: Any, headers: dict[str, Any]) -> bool:
        task_id = uuid.uuid5(_TASK_IDS, f"{entry.task} {entry.name} {headers[DUE_HEADER]}")
        options = {"task_id": str(task_id), **entry.options, **PUBLISH_OPTIONS}
        options["headers"] = {**(options.get("headers") or {}), **headers}
        sent = beat.ScheduleEntry(
            entry.name, entry.task, args=entry.args, kwargs=entry.kwargs, options=options, app=self.app
        )
        is_enqueued = not getattr(self.apply_async(sent, producer, advance=False), "is_duplicate", False)
        if is_enqueued:
            log.info("Scheduler: Sending due task %s (%s)", entry.name, entry.task)
        self.on_confirmed(entry, is_enqueued=is_enqueued)
        return is_enqueued

    def close(self) -> None:
        super().close()
        self._disconnect()  # Celery 5.5 leaves the connection open.

    def _ensure_connected(self) -> Any:
        self.connection.ensure_connection(interval_start=0.2, interval_step=0.2, interval_max=1, timeout=2 * TIMEOUT_S)
        if (link := link_of(self.connection)) is not None:
            link.check_broker(self.connection.default_channel)
        return self.connection

    def _disconnect(self) -> None:
        """Drop the connection, on which a late confirm could pass for that of the next task."""
        self.__dict__.pop("producer", None)
        if (connection := self.__dict__.pop("connection", None)) is not None:
            # Closing an AMQP connection would wait for a member that may be frozen.
            is_amqp = connection.transport.driver_name == "py-amqp"
            ignore_errors(connection, connection.collect if is_amqp else connection.release)
