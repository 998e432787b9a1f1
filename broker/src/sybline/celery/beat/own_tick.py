"""Observes a scheduler class that has a `tick` of its own, which is always called (ADR-0063).

If that reaches our `tick`, nothing else is needed. Until then it may be a loop that sends due entries by itself. Their
tasks get the headers of their occurrence, so that the queue drops the copies of other schedulers.
"""

import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache, wraps
from typing import Any

from celery import beat
from celery.utils.time import maybe_make_aware

from sybline.celery import patches
from sybline.celery.beat.record import schedule_name
from sybline.celery.beat.sending import OccurrenceTasks
from sybline.celery.beat.timetables import Interval, Starting, timetable_of
from sybline.celery.mixins import Extension
from sybline.celery.send_hook import send_hook
from sybline.jobs import schedule_headers as names

log = logging.getLogger(__name__)


@cache
def redirect_celerys_tick(base: Any) -> None:
    """Let instances of `base` reach its `tick` also if their class calls a parent by name, and not by `super()`."""
    original = beat.Scheduler.tick

    @wraps(original)
    def tick(self: Any, *values: Any, **options: Any) -> Any:
        return (base.tick if isinstance(self, base) else original)(self, *values, **options)

    patches.TICK.apply(beat.Scheduler, tick)


class ObservedTick(Extension):
    """Goes above the application's class, and reports to an `_OwnLoop` which entries its `tick` handles."""

    has_ticked: bool
    __loop: "_OwnLoop | None" = None

    def tick(self, *values: Any, **options: Any) -> Any:
        self.__loop = _OwnLoop(self)
        token = send_hook.set(self.__loop.send)
        try:
            return self._inherited.tick(*values, **options)
        finally:
            send_hook.reset(token)

    def reserve(self, entry: Any, *values: Any, **options: Any) -> Any:
        return self.__observe(self._inherited.reserve, entry, values, options)

    def apply_entry(self, entry: Any, *values: Any, **options: Any) -> Any:
        return self.__observe(self._inherited.apply_entry, entry, values, options)

    def apply_async(self, entry: Any, *values: Any, **options: Any) -> Any:
        return self.__observe(self._inherited.apply_async, entry, values, options)

    def __observe(self, method: Callable[..., Any], entry: Any, values: Any, options: dict[str, Any]) -> Any:
        if self.has_ticked or self.__loop is None:
            return method(entry, *values, **options)
        with self.__loop.handling(entry):
            return method(entry, *values, **options)


class _OwnLoop:
    """One call of the application's `tick`."""

    def __init__(self, scheduler: Any) -> None:
        self._scheduler, self._entry = scheduler, None
        self._runs: dict[str, tuple[Any, OccurrenceTasks]] = {}  # By entry: the last run before it, and its tasks.

    @contextmanager
    def handling(self, entry: Any) -> Iterator[None]:
        """Count the tasks of a block as those of an entry."""
        self._tasks_of(entry)  # After `reserve`, it is no longer due.
        outer, self._entry = self._entry, entry
        try:
            yield
        finally:
            self._entry = outer

    def send(self, name: str, options: dict[str, Any], send: Callable[[dict[str, Any]], Any]) -> Any:
        """Send a task, as part of an occurrence if it belongs to a due entry."""
        if self._scheduler.has_ticked or (tasks := self._find_run(name, options)) is None:
            return send(options)
        try:
            return tasks.send(name, options, send)
        except Exception as error:  # The application's code may raise anything.
            self._scheduler.drop_connection()
            tasks.error, tasks.count = None, tasks.count - 1  # The loop may try again.
            if names.CLUSTER_TIME_TEXT not in str(error):
                raise
        log.warning("Run only one scheduler, or correct this clock: %s is not due in the cluster", tasks.entry_name)
        return send(options | {"producer": None})

    def _find_run(self, name: str, options: dict[str, Any]) -> OccurrenceTasks | None:
        if self._entry is not None:
            return self._tasks_of(self._entry)
        # The loop sends past the scheduler's methods, so only the call itself shows its entry.
        call = name, list(options.get("args") or ()), options.get("kwargs") or {}
        entries = [
            x for x in self._scheduler.loaded_entries().values() if (x.task, list(x.args or ()), x.kwargs) == call
        ]
        return next((tasks for each in entries if (tasks := self._tasks_of(each)) and not tasks.count), None)

    def _tasks_of(self, entry: Any) -> OccurrenceTasks | None:
        last_run, tasks = self._runs.get(entry.name, (None, None))
        if last_run != entry.last_run_at and (due_ms := self._due_ms(entry)):
            headers = {names.SCHEDULE_HEADER: schedule_name(entry), names.DUE_HEADER: due_ms}
            tasks = OccurrenceTasks(entry.name, headers, now_ms=lambda: 0)  # The loop keeps its own clock.
            self._runs[entry.name] = entry.last_run_at, tasks
        return tasks

    def _due_ms(self, entry: Any) -> int:
        """Return the time by which all schedulers name an entry's present run, or 0 if it is not due."""
        now_ms, own = self._scheduler.cluster_clock.now_ms(), timetable_of(entry.schedule)
        last_ms = int(maybe_make_aware(entry.last_run_at).timestamp() * 1000)
        # The loops differ in their last runs. But each sends an interval at most once between two of its multiples.
        if (times := self._scheduler.known_times(entry, keeps_multiples=isinstance(own, Interval))) is None:
            _warn_of_unknown_times(entry.name)
            return 0
        if isinstance(own, Interval) and now_ms < last_ms + own.period_ms:
            return 0
        first_ms = times.after(0 if isinstance(times, Starting) else last_ms)
        return times.latest(first_ms, now_ms) if first_ms and first_ms <= now_ms else 0


@cache
def _warn_of_unknown_times(name: str) -> None:
    log.warning("Run only one scheduler: its class has its own loop, and the schedule of %s its own is_due", name)
