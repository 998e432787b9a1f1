"""The threads that access a member's files, so that a slow disk never blocks the event loop.

One thread syncs the log; another writes checkpoints, snapshots and cold files. The Raft node decides what they write,
and when. An error in a thread is re-raised on the loop, where it terminates the process. The journal is closed only
while neither thread is writing. Message bodies are read by separate threads, because a read may block indefinitely on a
hung disk.

Only a vote, a term and the switch to a received snapshot are synced on the loop, because nothing may happen before they
are durable. A watchdog thread limits how long that takes.
"""

import asyncio
import contextlib
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from queue import SimpleQueue
from typing import Final

from sybline import limits
from sybline.clock import Clock
from sybline.errors import FailStop
from sybline.storage.journal import Journal
from sybline.storage.log.payload_parts import PayloadParts
from sybline.storage.log.read_windows import ReadWindows
from sybline.storage.log.segment_reader import Span, read_cost_bytes
from sybline.util.fail_stop import ExitOnError

QUICK_S: Final = 0.001  # how long the loop blocks for a fast disk


class _Work:
    """A job for a worker thread. The event loop either blocks briefly for its result, or gets it in a callback."""

    __slots__ = ("done", "error", "has_run", "is_awaited", "is_over", "run", "seconds")

    def __init__(self, run: Callable[[], object], done: Callable[[], None], *, is_awaited: bool) -> None:
        self.run = run
        self.done = done
        self.is_awaited = is_awaited  # the loop waits, so it needs no callback
        self.has_run = threading.Lock()  # held until the job has run
        self.has_run.acquire()
        self.is_over = False  # whether the loop has completed it
        self.seconds = 0.0  # how long it took
        self.error: BaseException | None = None  # `Worker._complete_job` raises it again

    def __enter__(self) -> None:
        return None

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> bool:
        self.error = error
        return True


class Worker:
    """One thread that runs its jobs in order."""

    def __init__(self, name: str, *, edge: ExitOnError, clock: Clock, then: Callable[[], None]) -> None:
        """This must be called on the event loop. `then` runs on the loop after each job."""
        self._loop = asyncio.get_running_loop()
        self._edge = edge
        self._clock = clock
        self._then = then
        self._jobs_running = 0
        self._idle = asyncio.Event()
        self.seconds_taken = 0.0  # duration of the latest job
        self._started: SimpleQueue[_Work | None] = SimpleQueue()
        threading.Thread(target=self._run_jobs, name=name, daemon=True).start()

    @property
    def is_busy(self) -> bool:
        return self._jobs_running > 0

    def start(self, run: Callable[[], object], done: Callable[[], None], *, is_awaited: bool = False) -> None:
        """Call `run` in the thread, then `done` on the loop. If `run` fails, the member stops.

        With `is_awaited`, if the previous job took under QUICK_S, block the loop for up to QUICK_S. If the job finishes
        by then, call `done` synchronously, which is cheaper than another loop iteration.
        """
        self._jobs_running += 1
        work = _Work(run, done, is_awaited=is_awaited and self.seconds_taken < QUICK_S)
        self._started.put(work)
        if work.is_awaited:
            has_run = work.has_run.acquire(timeout=QUICK_S)
            work.is_awaited = False
            if has_run or work.has_run.acquire(blocking=False):  # it may have ended just before the line above
                self._complete_job(work)

    async def wait_until_idle(self) -> None:
        """Return when no work is left. The caller sets the timeout."""
        if self._jobs_running:
            self._idle.clear()
            await self._idle.wait()

    def close(self) -> None:
        """Accept no more work. The thread finishes what was started."""
        self._started.put(None)

    def _run_jobs(self) -> None:
        while (work := self._started.get()) is not None:
            began_s = self._clock.monotonic_s()
            with work:
                work.run()
            work.seconds = self._clock.monotonic_s() - began_s
            work.has_run.release()
            if not work.is_awaited:
                self._schedule_completion(work)
            del work  # otherwise the thread would keep the written data alive until the next job

    def _schedule_completion(self, work: _Work) -> None:
        try:
            self._loop.call_soon_threadsafe(self._complete_job, work)
        except RuntimeError:
            if not self._loop.is_closed():  # it is closed if the member could not start: nothing waits for the work
                raise

    def _complete_job(self, work: _Work) -> None:
        if work.is_over:
            return
        work.is_over = True
        self._jobs_running -= 1
        if not self._edge.is_broken:
            with self._edge:
                if work.error is not None:
                    raise work.error
                self.seconds_taken = work.seconds
                work.done()
                self._then()
        if not self._jobs_running:  # `done` may have started more work
            self._idle.set()


class LoopWatchdog:
    """Stops the member if an fsync blocks the event loop for too long, so that it does not hang silently."""

    def __init__(self, edge: ExitOnError) -> None:
        self._edge = edge
        self._pool = ThreadPoolExecutor(1, "loop-watch")

    @contextlib.contextmanager
    def enforce_timeout(self) -> Iterator[None]:
        """Apply the watchdog's timeout to a `with` block that syncs to disk on the event loop."""
        is_done = threading.Event()
        self._pool.submit(self._stop_member_on_timeout, is_done)
        try:
            yield
        finally:
            is_done.set()

    def close(self) -> None:
        """End the thread."""
        self._pool.shutdown(wait=False)

    def _stop_member_on_timeout(self, is_done: threading.Event) -> None:
        for _ in range(LOOP_WAITS_S):  # count seconds, so that a process that was paused gets the rest of the time
            if is_done.wait(1.0):
                return
        with self._edge:
            raise FailStop(f"the disk has not responded for {LOOP_WAITS_S} s") from TimeoutError()


STOP_S: Final = 10.0  # for the last reads and writes when this member stops
LOOP_WAITS_S: Final = 45  # Kubernetes kills an unresponsive member after 60 s, and then no log line says why


class StorageThreads:
    """The journal of a running member, and its threads."""

    def __init__(
        self,
        journal: Journal,
        *,
        clock: Clock,
        edge: ExitOnError,
        synced: Callable[[], None],
        written: Callable[[], None],
    ) -> None:
        """`synced` runs on the loop after each log sync, and `written` after each job of the file thread."""
        self._journal = journal
        self._edge = edge
        self.syncs = Worker("log-sync", edge=edge, clock=clock, then=synced)
        self.files = Worker("checkpoint", edge=edge, clock=clock, then=written)
        self._readers = ThreadPoolExecutor(limits.READ_AHEAD_THREADS, "read-ahead")
        self._windows = ReadWindows()
        self._loop_watchdog = LoopWatchdog(edge)
        journal.limit_sync = self._loop_watchdog.enforce_timeout

    def is_full(self) -> bool:
        """Return whether the next segment cannot be allocated. Each call retries the allocation."""
        is_full = self._journal.is_full
        if is_full and not self.files.is_busy:
            self.files.start(self._journal.retry_preallocation, lambda: None)
        return is_full

    async def read_ahead(self, indexes: Sequence[int]) -> int:
        """Prefetch a prefix of these entries, up to READ_AHEAD_BYTES, into the page cache, and return its length."""
        spans: list[Span] = []
        ready = size = 0
        for index in indexes:
            span = self._journal.disk_range_of(index)
            if span is not None:
                size += read_cost_bytes(span, after=spans[-1] if spans else None)
                if spans and size > limits.READ_AHEAD_BYTES:
                    break
                spans.append(span)
            ready += 1
        if spans:
            await self._warm_page_cache(spans)
        return ready

    async def _warm_page_cache(self, spans: list[Span]) -> None:
        loop = asyncio.get_running_loop()
        if missing := self._windows.plan_reads(spans, loop.time()):
            await loop.run_in_executor(self._readers, self._journal.warm_page_cache, missing)
            self._windows.note_read(missing, loop.time())
        else:
            await asyncio.sleep(0)  # Other connections still get their turn.

    async def read_parts(self, wanted: Sequence[PayloadParts]) -> list[list[bytes]]:
        """Read parts of payloads, unverified, in a thread."""
        return await asyncio.get_running_loop().run_in_executor(self._readers, self._journal.read_parts, wanted)

    async def stop(self) -> None:
        """Finish what is being written, sync the log, and close the journal.

        If this takes longer than `STOP_S`, the member fails, because a process cannot exit while a thread hangs.
        """
        with self._edge:
            try:
                async with asyncio.timeout(STOP_S):
                    await self._wait_until_idle()
                    await asyncio.get_running_loop().run_in_executor(None, self._close)
            except TimeoutError as error:
                raise FailStop(f"shutdown timed out: the disk was still busy after {STOP_S:g} s") from error

    async def _wait_until_idle(self) -> None:
        """Wait until both threads are idle at once, because a job's completion callback may start another job."""
        while self.syncs.is_busy or self.files.is_busy:
            await self.syncs.wait_until_idle()
            await self.files.wait_until_idle()

    def _close(self) -> None:
        if not self._edge.is_broken:
            self._journal.sync()
        self._journal.close()
        self.syncs.close()
        self.files.close()
        self._readers.shutdown(cancel_futures=True)
        self._loop_watchdog.close()
