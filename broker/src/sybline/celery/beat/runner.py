"""Takes one entry through its steps: read, decide, claim, send, and report the outcome (ADR-0057)."""

import logging
import math
from contextlib import ExitStack
from typing import Any, Final, NamedTuple

from celery import schedules
from celery.utils.time import maybe_make_aware

from sybline import limits
from sybline.celery import patches
from sybline.celery.beat.clock import ClusterClock, to_datetime
from sybline.celery.beat.record import DeniedError, Record
from sybline.celery.beat.sending import ApplyError, OccurrenceTasks, route_of
from sybline.celery.beat.timetables import Timetable
from sybline.jobs import schedule_headers as names

RETRY_S: Final = (0.25, 0.5, 1.0, 2.0, 5.0, 10.0)
_DEADLINE_SETTING: Final = "beat_cron_starting_deadline"  # Celery's limit for late runs, in seconds.
_CRONTABS_ONLY_SETTING: Final = "sybline_deadline_only_for_crontabs"  # Plain Celery limits no other schedule.
_OUTAGE_MS: Final = 15_000  # Through a shorter interruption, such as a failover, every occurrence is sent.
_LAG_MS_MAX: Final = 6 * limits.SCHEDULE_CLAIM_MS  # Waiting for claims is no outage, up to this.
_REFRESH_S: Final = 240.0  # This corrects the next time that a former deployment has left, before the alert fires.
_HANDOVER_S: Final = limits.SCHEDULE_CLAIM_MS / 1000 + 5  # An earlier retry would renew a broken scheduler's claim.
_POLL_S: Final = 0.5  # While another scheduler has the claim.
_WAIT_S_DEFAULT: Final = 5.0
log = logging.getLogger(__name__)


class PlannedRun(NamedTuple):
    """An occurrence that a burst takes through its steps."""

    runner: "EntryRunner"
    due_ms: int
    next_ms: int
    claim: dict[str, Any]  # The headers of that.
    results: list[Any]  # Those of its tasks.

    @property
    def is_enqueued(self) -> bool:
        return not all(each.is_duplicate for each in self.results)


class EntryRunner:
    """Runs one entry. Times in seconds are monotonic, and a missing time in milliseconds is 0."""

    def __init__(self, scheduler: Any, key: str, entry: Any) -> None:
        self._scheduler, self.key, self.record = scheduler, key, Record(scheduler, entry)
        self._clock: ClusterClock = scheduler.cluster_clock
        self._schedule = entry.schedule
        self.wake_ms = self._failures = 0  # The former is when it may be due next, as far as that is known.
        self._is_stale = True  # It has a step to take before then, which can wait for due entries.
        self._refresh_s = self._retry_s = 0.0
        self._owed: tuple[int, int] | None = None  # The last run and wait of an `is_due` that may say yes only once.
        self.is_removed = False
        self.was_first = False  # Its latest step has sent an occurrence.
        self._estimate()

    @property
    def _deadline_ms(self) -> int:
        conf = self._scheduler.app.conf
        if (deadline_s := conf.get(_DEADLINE_SETTING)) is None:
            return 0
        is_exempt = conf.get(_CRONTABS_ONLY_SETTING) and not isinstance(self._schedule, schedules.crontab)
        return 0 if is_exempt else max(_OUTAGE_MS, int(1000 * float(deadline_s)))

    def follow(self, entry: Any) -> None:
        """Take the present entry. Celery replaces entries, and also their schedules."""
        self.record.entry = entry
        if entry.schedule is not self._schedule:
            self._schedule, before_ms, was_stale = entry.schedule, self.wake_ms, self._is_stale
            self._estimate()
            self._is_stale = was_stale or self.wake_ms != before_ms or self._scheduler.has_own_is_due(entry)

    def remove(self, *, is_certain: bool) -> None:
        """Stop running an entry that has left the schedule. If it is only being read again, keep what is known."""
        self.wake_ms, self._is_stale, self.is_removed = 0, True, is_certain

    def due_in_s(self, now_ms: int, now_s: float) -> float:
        """Return the time until it may have a run to send."""
        return max(self._retry_s - now_s, (self.wake_ms - now_ms) / 1000) if self.wake_ms else math.inf

    def wait_s(self, now_ms: int, now_s: float) -> float:
        """Return the time until its next step."""
        step_s = 0 if self._is_stale else min((self.wake_ms - now_ms) / 1000, self._refresh_s - now_s)
        return max(self._retry_s - now_s, step_s)

    def _estimate(self) -> None:
        """Take the next time from what is in memory, so that a due entry is found without a step for all others."""
        record, self._is_stale = self.record, True
        try:
            times = self._scheduler.known_times(record.entry, keeps_multiples=bool(record.state.sent_unclaimed))
            self.wake_ms = self._first_pending_ms(times, self._clock.now_ms()) if times else 0
        except Exception:  # noqa: BLE001 - its next step meets the same error, and logs it
            self.wake_ms = 0

    def attempt(self) -> bool:
        """Take the next step. Return False if other entries would fail too."""
        producer, self.was_first = None, False
        try:
            producer = self._scheduler.producer
            self._step()
        except DeniedError as denied:
            return self._on_denied(denied.args[0])
        except Exception as error:  # noqa: BLE001 - the scheduler's edge: one entry must not stop the others
            self._scheduler.recover_or_exit()
            is_own = isinstance(error, ApplyError)
            wait_s = _HANDOVER_S if is_own else RETRY_S[min(self._failures, len(RETRY_S) - 1)]
            self._retry_s, self._refresh_s = self._clock.monotonic_s() + wait_s, 0.0
            self._failures += 1
            log.warning("beat: Cannot send %s, trying again in %g s: %r", self.record.entry.name, wait_s, error)
            return producer is not None
        self._failures = 0
        return True

    def _on_denied(self, state: names.ScheduleState) -> bool:
        if state.clock_ms:
            self._clock.correct(state.clock_ms)
            self._owed = None
            return False
        if state == self.record.state:
            self._retry_s = self._clock.monotonic_s() + _POLL_S
        self.record.learn(state)
        self._estimate()
        return True

    def _step(self) -> None:
        record = self.record
        record.report_outcome()
        record.route = route_of(self._scheduler.app, record.entry)
        if is_refresh := self._refresh_s <= self._clock.monotonic_s() or not record.is_read:
            record.read()
        if self.is_removed:
            record.announce()
            del self._scheduler.entry_runners[self.key]
            return
        times, now_ms = self._scheduler.read_times(self.key, record), self._clock.now_ms()
        due_ms = self._first_pending_ms(times, now_ms) if times else record.state.claimed_ms
        is_due, wait_ms = self._decide(times, due_ms, now_ms)
        wake_ms = due_ms if now_ms < due_ms < now_ms + wait_ms else now_ms + wait_ms
        if is_due and 0 < due_ms <= now_ms:
            self._run(times, due_ms, now_ms)
            wake_ms = 0
        elif is_due:  # The application asks for a run that is in no timetable.
            self._run(times, max(now_ms, record.last_ms + 1), now_ms)
        elif times is None:
            if is_refresh:  # Such a schedule has no next time, so only this keeps its record.
                record.announce(last_ms=record.state.due_ms or self._last_run_ms())
        elif due_ms != record.state.next_ms:
            record.announce(due_ms)
        self.wake_ms, self._is_stale = wake_ms, False
        if not wake_ms:
            self._estimate()
        if is_refresh:
            self._refresh_s = self._clock.monotonic_s() + _REFRESH_S

    def plan_run(self) -> PlannedRun | None:
        """Return the due occurrence, unless it needs the usual steps, as after an outage."""
        record, now_ms = self.record, self._clock.now_ms()
        record.route = route_of(self._scheduler.app, record.entry)
        if record.route["exchange"] or (times := self._scheduler.read_times(self.key, record)) is None:
            return None
        due_ms = self._first_pending_ms(times, now_ms)
        if not 0 < due_ms <= now_ms or self._is_outage(due_ms, now_ms) or not self._decide(times, due_ms, now_ms)[0]:
            return None
        next_ms = times.after(due_ms) or 0
        return PlannedRun(self, due_ms, next_ms, record.claim_headers(due_ms, next_ms), [])

    def send_planned(self, run: PlannedRun) -> None:
        """Run the application's code for a claimed occurrence, without waiting for a confirm."""
        entry, headers = self.record.entry, self.record.headers(run.next_ms) | {names.DUE_HEADER: run.due_ms}
        tasks = OccurrenceTasks(entry.name, headers, self._clock.now_ms, is_numbered=True, results=run.results)
        tasks.capture(lambda: self._scheduler.apply_occurrence(entry, run.due_ms))

    def finish_planned(self, run: PlannedRun) -> dict[str, Any]:
        """Count a saved occurrence as done, and return the headers that end its claim."""
        headers = self.record.count_as_done(run.due_ms, run.next_ms, "sent" if run.is_enqueued else "skipped")
        self._estimate()
        self._is_stale = not self.wake_ms
        return headers

    def _first_pending_ms(self, times: Timetable, now_ms: int) -> int:
        """Return the first due time that is not done."""
        state = self.record.state
        # Without a history of its own, an entry owes only the runs that some scheduler has expected.
        known_ms = 0 if times.has_history else min(self.record.since_ms, (state.next_ms or now_ms + 1) - 1)
        return times.after(state.claimed_ms - 1 if state.claimed_ms else max(self.record.last_ms, known_ms)) or 0

    def _last_run_ms(self) -> int:
        """Return the broker's last run, or else the entry's own, which is usually the scheduler's start."""
        if self.record.last_ms:
            return self.record.last_ms
        ago = self._scheduler.app.now() - maybe_make_aware(self.record.entry.last_run_at)
        return max(1, self._clock.now_ms() - max(0, int(1000 * ago.total_seconds())))

    def _decide(self, times: Timetable | None, due_ms: int, now_ms: int) -> tuple[bool, int]:
        """Return whether the entry is due, and when to ask again. The application's `is_due` has the last word."""
        last_ms = self.record.last_ms
        if self._owed and self._owed[0] == last_ms:
            return True, self._owed[1]
        left_s = max(0, due_ms - now_ms) / 1000 if due_ms else _REFRESH_S
        verdict = schedules.schedstate(not left_s, left_s or _WAIT_S_DEFAULT) if times or due_ms else None
        is_due, wait_ms = self._ask(self._last_run_ms(), verdict)
        if is_due and left_s:
            # Code that is due even right after a run relies on the wait, which another scheduler may have begun.
            if (left_ms := last_ms + wait_ms - now_ms) > 0 and self._ask(now_ms, verdict)[0]:
                return False, left_ms
            self._owed = last_ms, wait_ms
        return is_due, wait_ms

    def _ask(self, last_ms: int, verdict: Any) -> tuple[bool, int]:
        """Call `is_due` with the cluster's time and last run. A `verdict` stands in for that of the schedule."""
        entry, zone = self.record.entry, self._scheduler.app.timezone
        with ExitStack() as lent:
            lent.callback(setattr, entry, "last_run_at", entry.last_run_at)
            entry.last_run_at = to_datetime(last_ms).astimezone(zone)
            if verdict is not None:
                lent.enter_context(patches.IS_DUE.applied(entry.schedule, lambda *_, **__: verdict))
            if getattr(entry.schedule, "nowfun", True) is None:
                lent.callback(setattr, entry.schedule, "nowfun", None)
                entry.schedule.nowfun = lambda: to_datetime(self._clock.now_ms()).astimezone(zone)
            is_due, wait_s = self._scheduler.is_due(entry)
        return bool(is_due), math.ceil(1000 * (wait_s or _WAIT_S_DEFAULT))

    def _is_outage(self, first_ms: int, now_ms: int) -> bool:
        state = self.record.state
        is_recent = now_ms - max(first_ms, state.claim_end_ms) <= _OUTAGE_MS and now_ms - first_ms <= _LAG_MS_MAX
        return not (is_recent and (self.record.last_ms or state.next_ms))

    def _run(self, times: Timetable | None, first_ms: int, now_ms: int) -> None:
        """Claim and send the first pending occurrence, or after an outage the latest."""
        record, name = self.record, self.record.entry.name
        is_outage = times is not None and self._is_outage(first_ms, now_ms)
        due_ms = times.latest(first_ms, now_ms) if times and is_outage else first_ms
        next_ms = (times.after(due_ms) or 0) if times else 0
        if not record.claim(due_ms, next_ms):
            outcome = "skipped"
        elif is_outage and next_ms and 0 < self._deadline_ms <= now_ms - due_ms:
            text = "beat: Giving up the runs of %s from %s to %s, which are past %s"
            log.warning(text, name, to_datetime(first_ms), to_datetime(due_ms), _DEADLINE_SETTING)
            outcome = "missed"
        else:
            if first_ms < due_ms:
                log.warning("beat: Giving up the runs of %s since %s, except the latest", name, to_datetime(first_ms))
            outcome = self._send(times, due_ms, next_ms, ran_ms=now_ms if is_outage else due_ms)
        record.finish(due_ms, next_ms, outcome)

    def _send(self, times: Timetable | None, due_ms: int, next_ms: int, *, ran_ms: int) -> str:
        """Run the application's code. Return the outcome, or "" if the broker knows it from the task."""
        record, entry, state = self.record, self.record.entry, self.record.state
        headers = record.headers(next_ms) | {names.DUE_HEADER: due_ms}
        if times is None and state.sent_unclaimed and (last_ms := state.due_ms or self._last_run_ms()) < due_ms:
            headers[names.LAST_RUN_HEADER] = last_ms
        tasks = record.begin_tasks(headers)
        try:
            tasks.capture(lambda: self._scheduler.apply_occurrence(entry, ran_ms))
        except ApplyError:
            if not tasks.count or next_ms > self._clock.now_ms() + 1000 * _HANDOVER_S:
                raise
            log.exception("beat: Giving up the rest of this run of %s after %d tasks", entry.name, tasks.count)
        # A scheduler without claims may have been faster, and then counts the run itself.
        self.was_first = tasks.is_enqueued or not (tasks.count and state.sent_unclaimed)
        self._scheduler.on_confirmed(entry, is_enqueued=self.was_first)
        if tasks.is_enqueued:
            return "sent" if tasks.is_numbered else ""
        return "skipped"
