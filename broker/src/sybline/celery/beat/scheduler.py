"""A beat scheduler of which any number can run. One claims an occurrence, and calls `apply_entry` (ADR-0057)."""

from typing import Any

from celery import beat
from kombu.common import ignore_errors

from sybline.celery import patches
from sybline.celery.application.sending import has_setup
from sybline.celery.beat import sending
from sybline.celery.beat.clock import ClusterClock
from sybline.celery.beat.loop import ClaimLoop
from sybline.celery.beat.progress import EntryProgress
from sybline.celery.beat.timetables import Timetable, timetable_of
from sybline.celery.links import link_of
from sybline.clock import Clock, SystemClock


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
        self._claim_loop = ClaimLoop(self, app, self.cluster_clock, is_unchanged=type(self) is Scheduler)

    def setup_schedule(self) -> None:
        super().setup_schedule()
        self.install_default_entries(self.schedule)  # Celery's base class has removed them again.

    def times_of(self, entry: Any) -> Timetable | None:
        """Return the due times of an entry, or None if its schedule's class decides by itself."""
        return timetable_of(entry.schedule)

    def read_times(self, progress: EntryProgress) -> Timetable | None:
        """Like `times_of`, for a subclass whose entries have a history that other schedulers change."""
        return self.times_of(progress.entry)

    def apply_occurrence(self, entry: Any, ran_ms: int) -> None:
        """Do what Celery's `tick` does with a due entry."""
        self.reserve(entry)
        self.apply_entry(entry, producer=self.producer)

    def on_confirmed(self, entry: Any, *, is_enqueued: bool) -> None:
        """React to the end of an occurrence. Only one scheduler gets `is_enqueued`, and counts the run."""

    def tick(self, *_: Any, **__: Any) -> float:
        """Send what is due, and return the seconds until the next call."""
        return self._claim_loop.tick()

    def close(self) -> None:
        super().close()
        self.drop_connection()  # Celery 5.5 leaves the connection open.

    def _ensure_connected(self) -> Any:
        connection = self.connection
        if not connection.transport_options.get("confirm_publish", True):  # A claim needs its response.
            connection.transport_options = {**connection.transport_options, "confirm_publish": True}
        connection.ensure_connection(**sending.RECONNECT, timeout=2 * sending.TIMEOUT_S)
        if (link := link_of(connection)) is not None:
            link.check_broker(connection.default_channel)
        return connection

    def drop_connection(self) -> None:
        """Drop the connection, on which a late confirm could pass for that of the next publish."""
        self.__dict__.pop("producer", None)
        if (connection := self.__dict__.pop("connection", None)) is not None:
            # Closing an AMQP connection would wait for a member that may be frozen.
            is_amqp = connection.transport.driver_name == "py-amqp"
            ignore_errors(connection, connection.collect if is_amqp else connection.release)
