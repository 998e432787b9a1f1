"""Asks the application's `is_due`, with the times on which all schedulers agree."""

import math
from contextlib import ExitStack
from typing import Any, Final

from celery import schedules
from celery.utils.time import maybe_make_aware

from sybline.celery import patches
from sybline.celery.beat.clock import to_datetime
from sybline.celery.beat.progress import REFRESH_S, DueRun, EntryProgress
from sybline.celery.beat.timetables import Timetable

_WAIT_S_DEFAULT: Final = 5.0


def decide(
    scheduler: Any, progress: EntryProgress, times: Timetable | None, run: DueRun | None, now_ms: int
) -> tuple[bool, int]:
    """Return whether an entry is due, and when to ask again. The application's `is_due` has the last word."""
    if progress.owed_wait_ms is not None:
        return True, progress.owed_wait_ms
    left_s = REFRESH_S if run is None else max(0, run.due_ms - now_ms) / 1000
    verdict = schedules.schedstate(not left_s, left_s or _WAIT_S_DEFAULT) if times or run else None
    is_due, wait_ms = _ask(scheduler, progress.entry, last_run_ms(scheduler, progress), verdict)
    if is_due and left_s:
        # Code that is due even right after a run relies on the wait, which another scheduler may have begun.
        left_ms = progress.state.due_ms + wait_ms - now_ms
        if left_ms > 0 and _ask(scheduler, progress.entry, now_ms, verdict)[0]:
            return False, left_ms
        progress.owed_wait_ms = wait_ms
    return is_due, wait_ms


def last_run_ms(scheduler: Any, progress: EntryProgress) -> int:
    """Return the broker's last run, or else the entry's own, which is usually the scheduler's start."""
    if progress.state.due_ms:
        return progress.state.due_ms
    ago_ms = int(1000 * (scheduler.app.now() - maybe_make_aware(progress.entry.last_run_at)).total_seconds())
    return max(1, int(scheduler.cluster_clock.now_ms() - max(0, ago_ms)))


def _ask(scheduler: Any, entry: Any, last_ms: int, verdict: Any) -> tuple[bool, int]:
    """Call `is_due` with the cluster's time and last run. A `verdict` stands in for that of the schedule."""
    zone, clock = scheduler.app.timezone, scheduler.cluster_clock
    with ExitStack() as lent:
        lent.callback(setattr, entry, "last_run_at", entry.last_run_at)
        entry.last_run_at = to_datetime(last_ms).astimezone(zone)
        if verdict is not None:
            lent.enter_context(patches.IS_DUE.applied(entry.schedule, lambda *_, **__: verdict))
        if getattr(entry.schedule, "nowfun", True) is None:
            lent.callback(setattr, entry.schedule, "nowfun", None)
            entry.schedule.nowfun = lambda: to_datetime(clock.now_ms()).astimezone(zone)
        is_due, wait_s = scheduler.is_due(entry)
    return bool(is_due), math.ceil(1000 * (wait_s or _WAIT_S_DEFAULT))
