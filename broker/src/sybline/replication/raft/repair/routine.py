"""Runs long background work as a generator, one step in each tick. It needs no asyncio, so the simulator can run it."""

from collections.abc import Callable, Generator

from sybline.replication.raft.core import RaftCore
from sybline.storage.errors import CorruptData

# A step yields a job for the file thread, or None to wait for the next tick, which comes at least with each heartbeat.
type Steps[T] = Generator[Callable[[], None] | None, None, T]


def in_thread[T](work: Callable[[], T]) -> Steps[T]:
    """Run a job in the file thread and return its result, or raise its storage error."""
    results: list[T] = []
    errors: list[Exception] = []

    def run() -> None:
        try:
            results.append(work())
        except (CorruptData, OSError) as error:
            errors.append(error)

    yield run
    if errors:
        raise errors.pop()
    return results.pop()


def yield_to_loop() -> Steps[None]:
    """Yield to the event loop, and wait for the file thread's pending jobs."""
    yield lambda: None


class BackgroundRoutine:
    """Drives a generator one step per tick. It restarts the generator when a snapshot replaces the files."""

    def __init__(self, core: RaftCore, run: Callable[[], Steps[None]], wake: Callable[[], None]) -> None:
        """`wake` is called when a job has ended, so that the next tick takes a step."""
        self._wake = wake
        self._core = core
        self._run = run
        self._store, self._steps = core.journal.cold, run()
        self._is_working = False

    def step(self) -> None:
        """Advance the generator, unless the file job that it last yielded is still running."""
        if self._is_working:
            return
        journal = self._core.journal
        if self._store is not journal.cold:
            self._store, self._steps = journal.cold, self._run()
        if (job := next(self._steps)) is not None:
            self._is_working, store = True, self._store
            self._core.run_in_file_thread(lambda: journal.run_cold_file_job(store, job), self._end_job)

    def _end_job(self) -> None:
        self._is_working = False
        self._wake()


def wait(core: RaftCore, timeout_s: float, until: Callable[[], object] = lambda: False) -> Steps[bool]:
    """Return True once a condition holds, or False after the timeout."""
    deadline_s = core.now_s() + timeout_s
    while not until():
        if core.now_s() >= deadline_s:
            return False
        yield None
    return True
