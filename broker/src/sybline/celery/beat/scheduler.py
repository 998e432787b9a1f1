"""A beat scheduler of which any number can run. One claims an occurrence, and calls `apply_entry` (ADR-0057)."""

import logging
import math
import random
from collections import deque
from collections.abc import Iterator
from typing import Any, Final

from celery import Celery, Task, beat, uuid
from celery.app.routes import MapRoute
from kombu.common import ignore_errors

from sybline.celery import patches
from sybline.celery.application.senders.batches import open_batch
from sybline.celery.application.senders.sending import has_setup
from sybline.celery.beat import sending
from sybline.celery.beat.clock import ClusterClock
from sybline.celery.beat.extra_runs import ExtraRuns
from sybline.celery.beat.record import Record
from sybline.celery.beat.runner import RETRY_S, EntryRunner
from sybline.celery.beat.timetables import Timetable, timetable_of
from sybline.celery.channels import check_broker, uses_amqp
from sybline.celery.mixins import Extension
from sybline.clock import Clock, SystemClock
from sybline.jobs.schedule_headers import SCHEDULE_HEADER

_SLEEP_S_MAX: Final = 5.0
_IDLE_WORK_S_MAX: Final = 1.0  # Then the entries are read again, of which a new one may be due.
_BATCH_ENTRIES_MIN: Final = 100  # Fewer are sent within about a second anyway.
log = logging.getLogger(__name__)


def _share_work(due: list[EntryRunner]) -> Iterator[EntryRunner]:
    """Yield all entries in turn, but jump to a random one wherever another scheduler has been first."""
    # All schedulers need the same order, and Celery's differs from process to process.
    left, was_first = deque(sorted(due, key=lambda each: str(each.key))), False
    while left:
        if not was_first:
            left.rotate(random.randrange(len(left)))
        yield (runner := left.popleft())
        was_first = runner.was_first


class Scheduler(beat.Scheduler):  # type: ignore[misc]  # celery is not checked
    """Runs `beat_schedule` without a state file. `sybline.celery.setup` makes it the default.

    It is also the base that `adapting.py` puts beneath the application's own class.
    """

    def __init__(self, app: Any, *values: Any, clock: Clock | None = None, **options: Any) -> None:
        self.begin_claiming(app, clock)
        super().__init__(app, *values, **options)

    def begin_claiming(self, app: Any, clock: Clock | None = None) -> None:
        """Initialize this class, also on an instance that had another one."""
        if not has_setup(app):
            raise TypeError("this scheduler needs an application with sybline.celery.setup(app)")
        patches.check("beat")
        self.cluster_clock = ClusterClock(clock or SystemClock())
        self.claimant, self.entry_runners = uuid(), dict[str, EntryRunner]()
        self.__extra_runs = ExtraRuns(self)
        self.has_ticked = False  # A subclass may have a loop of its own instead.
        self.__is_closed = self.__is_in_tick = False

    def setup_schedule(self) -> None:
        super().setup_schedule()
        self.install_default_entries(self.schedule)  # Celery's base class has removed them again.

    def times_of(self, entry: Any) -> Timetable | None:
        """Return the due times of an entry, or None if its schedule's class decides by itself."""
        return timetable_of(entry.schedule)

    def known_times(self, entry: Any, *, keeps_multiples: bool) -> Timetable | None:
        """Like `times_of`, for a subclass whose entries have a history. This reads nothing."""
        return self.times_of(entry)

    def read_times(self, key: str, record: Record) -> Timetable | None:
        """Like `known_times`, with what other schedulers have added to the history."""
        return self.times_of(record.entry)

    def loaded_entries(self) -> Any:
        """Return `schedule` without reading it again."""
        return self.schedule

    def load_more_entries(self) -> bool:
        """Add a page to `schedule`, if a subclass reads it in pages. Return whether there was one."""
        return False

    def is_loading(self, entry: Any) -> bool:
        """Return whether an entry that has left `schedule` may return with a later page."""
        return False

    def has_own_is_due(self, entry: Any) -> bool:
        """Return whether the application's code may decide otherwise than the entry's times."""
        return True

    def is_one_publish(self, record: Record) -> bool:
        """Return whether one task goes to the claim's queue, and nothing is saved. That task can end the claim."""
        return type(self) is Scheduler and self.sends_plainly(record)

    def send_bursts(self, due: list[EntryRunner]) -> bool:
        """Send many entries together, if a subclass saves their runs. Return whether it has tried any."""
        return False

    def sends_plainly(self, record: Record) -> bool:
        """Return whether only Celery's own code sends an entry's task, and to one queue."""
        task, app = self.app.tasks.get(record.entry.task), self.app
        return (
            (task is None or task.__class__.apply_async is Task.apply_async)
            and all(issubclass(x, Extension) or x is Celery for x in type(app).__mro__ if "send_task" in vars(x))
            and all(isinstance(each, MapRoute) for each in app.amqp.routes)
            and not record.route["exchange"]
        )

    def apply_occurrence(self, entry: Any, ran_ms: int) -> None:
        """Do what Celery's `tick` does with a due entry."""
        self.reserve(entry)
        self.send_entry(entry)

    def send_entry(self, entry: Any) -> None:
        """Send the tasks of an entry, and leave its last run as it is."""
        self.apply_entry(entry, producer=self.producer)

    def on_confirmed(self, entry: Any, *, is_enqueued: bool) -> None:
        """React to the end of an occurrence. Only one scheduler gets `is_enqueued`, and counts the run."""

    def tick(self, *_: Any, **__: Any) -> float:
        """Send what is due, and return the seconds until the next call."""
        self.has_ticked, self.__is_in_tick, self.__is_closed = True, True, False
        try:
            return self._take_steps()
        finally:
            self.__is_in_tick = False
            self._exit_if_closed()

    def _take_steps(self) -> float:
        self._follow_entries()
        due = self._list_due()
        plain = [each for each in due if each.record.is_one_publish()]
        if len(plain) >= _BATCH_ENTRIES_MIN:
            self._send_batch(plain)
        if len(plain) >= _BATCH_ENTRIES_MIN or (len(due) >= _BATCH_ENTRIES_MIN and self.send_bursts(due)):
            self._follow_entries()
            due = self._list_due()
        if not all(each.attempt() for each in _share_work(due)):
            return RETRY_S[0]
        self.__extra_runs.send_requested()
        if self.load_more_entries():  # They come before other idle work, because one may have missed a run.
            return 0.0
        if not all(each.attempt() for each in self._idle_work()):
            return RETRY_S[0]
        now_ms, now_s = self.cluster_clock.now_ms(), self.cluster_clock.monotonic_s()
        waits_s = (each.wait_s(now_ms, now_s) for each in self.entry_runners.values())
        return float(max(0.0, min(self.max_interval, _SLEEP_S_MAX, *waits_s)))

    def _follow_entries(self) -> None:
        """Give each present entry a runner. This calls neither the broker nor the database for an entry."""
        runners, entries = self.entry_runners, self.schedule
        if self.cluster_clock.has_stepped():
            runners.clear()
        for key, entry in entries.items():
            if key not in runners or runners[key].is_removed:
                runners[key] = EntryRunner(self, key, entry)
            runners[key].follow(entry)
        for key in runners.keys() - entries.keys():
            runners[key].remove(is_certain=not self.is_loading(runners[key].record.entry))

    def _list_due(self) -> list[EntryRunner]:
        now_ms, now_s = self.cluster_clock.now_ms(), self.cluster_clock.monotonic_s()
        return [x for x in self.entry_runners.values() if 0 < x.wake_ms <= now_ms and x.wait_s(now_ms, now_s) <= 0]

    def _idle_work(self) -> Iterator[EntryRunner]:
        """Yield the entries that have a record to read or correct, until another one is due. Yield at least one."""
        clock, runners = self.cluster_clock, self.entry_runners.values()
        now_ms, now_s = clock.now_ms(), clock.monotonic_s()
        idle = [each for each in runners if not 0 < each.wake_ms <= now_ms and each.wait_s(now_ms, now_s) <= 0]
        free_s = min((each.due_in_s(now_ms, now_s) for each in runners), default=math.inf) if idle else 0
        for runner in sorted(idle, key=lambda each: each.wake_ms):
            yield runner
            free_s = min(free_s, _IDLE_WORK_S_MAX, runner.due_in_s(now_ms, now_s))
            if clock.monotonic_s() > now_s + max(0, free_s):
                return

    def _send_batch(self, due: list[EntryRunner]) -> None:
        """Claim each occurrence while the task of the previous one awaits its confirm."""
        for runner in due:
            runner.was_first = False
        try:
            with open_batch(self.app, is_group=True, producer=self.producer) as batch, batch.sending():
                batch.required_header = SCHEDULE_HEADER  # No claim would bring back a task of a signal's receiver.
                for runner in _share_work(due):
                    if not runner.attempt() or batch.error or "producer" not in vars(self):
                        raise ConnectionError(f"the batch has ended at {runner.key}")
        except Exception as error:  # noqa: BLE001 - whatever has ended the batch, each entry gets its own try
            self.recover_or_exit()
            log.warning("beat: Sending the remaining entries one by one: %r", error)
            # These start anew from the broker's records, where a task that has not arrived still has its claim.
            for key in [each.key for each in due if each.was_first]:
                del self.entry_runners[key]

    def recover_or_exit(self) -> None:
        """Prepare the next attempt after an error, unless a signal has stopped the scheduler meanwhile."""
        self._exit_if_closed()
        self.drop_connection()

    def _exit_if_closed(self) -> None:
        if self.__is_closed:  # The error of the closed socket may have replaced the signal handler's SystemExit.
            raise SystemExit

    def close(self) -> None:
        if self.__is_in_tick:  # A signal may have come in the middle of a frame, where an orderly close would hang.
            self.__is_closed = True
            self.drop_connection()
        super().close()
        self.drop_connection()  # Celery 5.6 leaves the connection open.

    def _ensure_connected(self) -> Any:  # See `patches.BEAT_CONNECTION`.
        connection = self.connection
        if not connection.transport_options.get("confirm_publish", True):  # A claim needs its response.
            connection.transport_options["confirm_publish"] = True
        if self.has_ticked:
            connection.ensure_connection(**sending.RECONNECT, timeout=2 * sending.TIMEOUT_S)
        else:  # An error would end the application's own loop.
            super()._ensure_connected()
        if uses_amqp(connection):
            check_broker(connection.default_channel)
        return connection

    def drop_connection(self) -> None:
        """Drop the connection, on which a late confirm could pass for that of the next publish."""
        self.__dict__.pop("producer", None)
        if (connection := self.__dict__.pop("connection", None)) is not None:
            # Closing an AMQP connection would wait for a member that may be frozen.
            is_amqp = connection.transport.driver_name == "py-amqp"
            ignore_errors(connection, connection.collect if is_amqp else connection.release)
