"""Takes each entry through its steps: read, decide, claim, send, and report the outcome (ADR-0057)."""

import logging
import math
import random
from collections import deque
from collections.abc import Iterator
from itertools import chain
from typing import Any, Final

from celery import Celery, Task, uuid
from celery.app.routes import MapRoute

from sybline import limits
from sybline import schedule_headers as names
from sybline.celery.beat import sending
from sybline.celery.beat.clock import ClusterClock, to_datetime
from sybline.celery.beat.deciding import decide, last_run_ms
from sybline.celery.beat.progress import OUTAGE_MS, REFRESH_S, DueRun, EntryProgress
from sybline.celery.beat.timetables import Starting, Timetable
from sybline.celery.links import link_of
from sybline.celery.mixins import Extension
from sybline.celery.send_hook import send_hook
from sybline.schedule_headers import ScheduleState
from sybline.util.names import shorten_name

CATCH_UP_SETTING: Final = "beat_cron_starting_deadline"  # Celery's limit for late runs, in seconds.
_UNCLAIMED_CATCH_UP_MS: Final = 3_600_000  # Without claims, a catch-up runs the application's code on a guess.
_SLEEP_S_MAX: Final = 5.0
_POLL_S: Final = 0.5  # While another scheduler has the claim.
_RETRY_S: Final = (0.25, 0.5, 1.0, 2.0, 5.0, 10.0)
# State version 9 denies this. For version 8 it is an announcement without any effect.
_PROBE: Final = {names.SCHEDULE_HEADER: "sybline.probe", names.DUE_HEADER: 0, names.CLAIM_HEADER: 0}
log = logging.getLogger(__name__)


class _DeniedError(Exception):
    """The broker has denied a publish. The argument is the schedule's state."""


def _share_work(due: list[EntryProgress]) -> Iterator[EntryProgress]:
    """Yield all entries in turn, but jump to a random one wherever another scheduler has been first."""
    left, was_first = deque(due), False
    while left:
        if not was_first:
            left.rotate(random.randrange(len(left)))
        yield (progress := left.popleft())
        was_first = progress.was_first


class ClaimLoop:
    """The loop of one scheduler. `is_unchanged` says that no subclass extends that."""

    def __init__(self, scheduler: Any, app: Any, clock: ClusterClock, *, is_unchanged: bool) -> None:
        self._scheduler, self._app, self._clock, self._is_unchanged = scheduler, app, clock, is_unchanged
        self._id, self._progress = uuid(), dict[str, EntryProgress]()
        self._has_claims = self._has_warned = False
        deadline_s = app.conf.get(CATCH_UP_SETTING)
        self._deadline_ms = math.inf if deadline_s is None else max(OUTAGE_MS, 1000 * float(deadline_s))

    def tick(self) -> float:
        """Send what is due, and return the seconds until the next call."""
        clock = self._clock
        if clock.has_stepped():
            self._progress.clear()
        self._follow_entries()
        now_ms, now_s = clock.now_ms(), clock.monotonic_s()
        due = [each for each in self._progress.values() if each.wait_s(now_ms, now_s) <= 0]
        others = [each for each in due if not 0 < each.wake_ms <= now_ms]
        for progress in chain(_share_work([each for each in due if 0 < each.wake_ms <= now_ms]), others):
            if not self._attempt(progress):
                return _RETRY_S[0]
        now_ms, now_s = clock.now_ms(), clock.monotonic_s()
        waits_s = (each.wait_s(now_ms, now_s) for each in self._progress.values())
        return float(max(0.0, min(self._scheduler.max_interval, _SLEEP_S_MAX, *waits_s)))

    def _follow_entries(self) -> None:
        entries, now_ms = self._scheduler.schedule, self._clock.now_ms()
        for key, entry in entries.items():
            if (known := self._progress.get(key)) is None or known.is_removed:
                known = self._progress[key] = EntryProgress(key, entry, now_ms, ScheduleState(sent_unclaimed=1))
            if known.schedule is not (schedule := getattr(entry, "schedule", None)):
                known.wake_ms = 0
            known.entry, known.schedule = entry, schedule
        for key in self._progress.keys() - entries.keys():
            self._progress[key].wake_ms, self._progress[key].is_removed = 0, True

    def _attempt(self, progress: EntryProgress) -> bool:
        """Take an entry's next step. Return False if the others would fail too."""
        producer, progress.was_first, clock = None, False, self._clock
        try:
            producer = self._scheduler.producer
            self._step(progress)
        except _DeniedError as denied:
            return self._on_denied(progress, denied.args[0])
        except Exception as error:  # noqa: BLE001 - the scheduler's edge: one entry must not stop the others
            state = None if self._has_claims else sending.read_version_8_error(error, progress.state)
            self._scheduler.drop_connection()
            if state is not None:
                return self._on_denied(progress, state)
            wait_s = _RETRY_S[min(progress.failures, len(_RETRY_S) - 1)]
            progress.retry_s, progress.refresh_s = clock.monotonic_s() + wait_s, 0.0
            progress.failures += 1
            log.warning("beat: Cannot send %s, trying again in %g s: %r", progress.entry.name, wait_s, error)
            return producer is not None
        progress.failures = 0
        return True

    def _on_denied(self, progress: EntryProgress, state: ScheduleState) -> bool:
        if state.clock_ms:
            self._clock.correct(state.clock_ms)
            progress.owed_wait_ms = None
            return False
        before, progress.wake_ms = progress.state, 0
        progress.learn(state)
        if progress.state == before:
            progress.retry_s = self._clock.monotonic_s() + _POLL_S
        return True

    def _step(self, progress: EntryProgress) -> None:
        self._report_outcome(progress)
        progress.route, clock = sending.route_of(self._app, progress.entry), self._clock
        is_refresh = self._refresh(progress)
        if progress.is_removed:
            self._publish(progress, self._headers(progress, None))
            del self._progress[progress.key]
            return
        times, now_ms = self._scheduler.read_times(progress), clock.now_ms()
        if times is not None:
            run = progress.next_run(times, now_ms)
        else:
            run = DueRun(progress.state.claimed_ms) if progress.state.claimed_ms else None
        is_due, wait_ms = decide(self._scheduler, progress, times, run, now_ms)
        if is_due:
            is_listed = run is not None and run.due_ms <= now_ms
            self._run(progress, times, run if run and is_listed else DueRun(max(now_ms, progress.state.due_ms + 1)))
            progress.wake_ms = 0 if is_listed else now_ms + wait_ms
        else:
            self._announce(progress, times, run, is_refresh=is_refresh)
            progress.wake_ms = min(now_ms + wait_ms, run.due_ms) if run and run.due_ms > now_ms else now_ms + wait_ms
        if is_refresh:
            progress.refresh_s = clock.monotonic_s() + REFRESH_S

    def _refresh(self, progress: EntryProgress) -> bool:
        """Read the schedule's state if it is time for that, and return whether it is."""
        if not self._has_claims and link_of(self._scheduler.connection) is not None:
            probe = _PROBE | {names.SCHEDULER_HEADER: self._id}
            self._has_claims = sending.publish_headers(self._scheduler.producer, progress.route, probe) is not None
            if self._has_claims:
                for each in self._progress.values():
                    each.refresh_s = 0.0
            elif progress.route["declare"]:  # Otherwise it is a broadcast, which may have no queue to respond.
                self._go_without_claims(progress)
        is_refresh = progress.refresh_s <= self._clock.monotonic_s()
        if is_refresh and self._has_claims:
            headers = self._headers(progress, None) | {names.CLAIM_HEADER: 0}
            state = sending.publish_headers(self._scheduler.producer, progress.route, headers) or ScheduleState()
            if state.clock_ms:
                raise _DeniedError(state)
            progress.learn(state)
        return is_refresh

    def _go_without_claims(self, progress: EntryProgress) -> None:
        if not self._has_warned:
            log.warning("beat: Until all members run Sybline 0.9.0, every scheduler calls apply_entry for every run")
        self._has_warned = True
        if not (progress.state.due_ms or progress.state.next_ms or self._app.conf.task_always_eager):
            window_ms = _UNCLAIMED_CATCH_UP_MS if self._deadline_ms == math.inf else int(self._deadline_ms)
            progress.state = progress.state._replace(next_ms=progress.since_ms - window_ms)

    def _announce(
        self, progress: EntryProgress, times: Timetable | None, run: DueRun | None, *, is_refresh: bool
    ) -> None:
        if times is None:
            if is_refresh:  # Such a schedule has no next time, so only this keeps its record.
                last_ms = last_run_ms(self._scheduler, progress)
                self._publish(progress, self._headers(progress, None) | {names.LAST_RUN_HEADER: last_ms})
                progress.learn(progress.state._replace(due_ms=last_ms))
            return
        next_ms = 0 if run is None else run.outage_ms or run.due_ms
        if next_ms != progress.state.next_ms or (is_refresh and not self._has_claims):
            self._publish(progress, self._headers(progress, next_ms))
            progress.learn(progress.state._replace(next_ms=next_ms))

    def _run(self, progress: EntryProgress, times: Timetable | None, run: DueRun) -> None:
        next_ms, name = times.after(run.due_ms) if times else None, progress.entry.name
        headers, late_ms = self._headers(progress, next_ms), self._clock.now_ms() - run.due_ms
        claim, outcome = headers | {names.CLAIM_HEADER: run.due_ms}, "skipped"
        if self._claim(progress, claim):
            if self._has_claims and 0 < run.outage_ms < run.due_ms:
                text = "beat: Giving up the runs of %s since %s, except the latest"
                log.warning(text, name, to_datetime(run.outage_ms))
            if run.outage_ms and next_ms and late_ms >= self._deadline_ms:
                text = "beat: Giving up the run of %s at %s, which is past %s"
                log.warning(text, name, to_datetime(run.due_ms), CATCH_UP_SETTING)
                outcome = "missed"
            else:
                outcome = self._send(progress, times, run, headers | {names.DUE_HEADER: run.due_ms})
        done = progress.state._replace(due_ms=run.due_ms, claimed_ms=0, claim_end_ms=self._clock.now_ms())
        # Without claims, a dropped task may not have brought its next time, so that is still to be announced.
        progress.learn(done._replace(next_ms=next_ms or 0) if self._has_claims or not outcome else done)
        progress.outcome = claim | {names.OUTCOME_HEADER: outcome} if outcome and self._has_claims else None
        self._report_outcome(progress)

    def _claim(self, progress: EntryProgress, headers: dict[str, Any]) -> bool:
        """Claim an occurrence, unless the last run has changed since the decision. Return False if it is paused."""
        headers = headers | {names.LAST_RUN_HEADER: progress.state.due_ms or 1}
        state = sending.publish_headers(self._scheduler.producer, progress.route, headers) if self._has_claims else None
        if state is not None and (state.clock_ms or not state.paused or state.due_ms > progress.state.due_ms):
            raise _DeniedError(state)
        return state is None

    def _send(self, progress: EntryProgress, times: Timetable | None, run: DueRun, headers: dict[str, Any]) -> str:
        """Run the application's code. Return the claim's outcome, or "" if the broker knows it."""
        entry, state, now_ms = progress.entry, progress.state, self._clock.now_ms
        if times is None and state.sent_unclaimed and (last_ms := last_run_ms(self._scheduler, progress)) < run.due_ms:
            headers[names.LAST_RUN_HEADER] = last_ms
        if not (self._has_claims or times is None or isinstance(times, Starting)):
            headers[names.CATCH_UP_HEADER] = run.due_ms <= progress.since_ms
        is_numbered = self._has_claims and bool(state.claimed_ms or not self._is_one_publish(progress))
        tasks = sending.OccurrenceTasks(entry.name, headers, now_ms, is_numbered)
        token = send_hook.set(tasks.send)
        try:
            self._scheduler.apply_occurrence(entry, now_ms() if run.outage_ms else run.due_ms)
        finally:
            send_hook.reset(token)
        if tasks.error is not None:
            raise tasks.error
        # A scheduler without claims may have been faster, and then counts the run itself.
        progress.was_first = tasks.is_enqueued or not (tasks.count and state.sent_unclaimed)
        self._scheduler.on_confirmed(entry, is_enqueued=progress.was_first)
        if tasks.is_enqueued:
            return "sent" if is_numbered else ""
        return "skipped"

    def _is_one_publish(self, progress: EntryProgress) -> bool:
        """Return whether one task goes to the claim's queue, and nothing is saved. That task can end the claim."""
        task, app = self._app.tasks.get(progress.entry.task), self._app
        return (
            self._is_unchanged
            and (task is None or task.__class__.apply_async is Task.apply_async)
            and all(issubclass(x, Extension) or x is Celery for x in type(app).__mro__ if "send_task" in vars(x))
            and all(isinstance(each, MapRoute) for each in app.amqp.routes)
            and not progress.route["exchange"]
        )

    def _report_outcome(self, progress: EntryProgress) -> None:
        if progress.outcome is not None:
            self._publish(progress, progress.outcome | {names.CLOCK_HEADER: 0})
            progress.outcome = None

    def _headers(self, progress: EntryProgress, next_ms: int | None) -> dict[str, Any]:
        return {
            names.SCHEDULE_HEADER: shorten_name(str(progress.entry.name), limits.SCHEDULE_NAME_BYTES_MAX),
            names.DUE_HEADER: 0,
            names.NEXT_HEADER: next_ms or 0,
            names.CLOCK_HEADER: self._clock.now_ms(),
            names.JOB_HEADER: str(progress.entry.task),
            names.SCHEDULER_HEADER: self._id if self._has_claims else "",
        }

    def _publish(self, progress: EntryProgress, headers: dict[str, Any]) -> None:
        if (state := sending.publish_headers(self._scheduler.producer, progress.route, headers)) is not None:
            raise _DeniedError(state)
