"""Stops the clock of a task's time limits while it waits for its result backend (ADR-0072).

The pools prefork and gevent enforce limits from outside the task. So the task keeps a `RunClock`, which they read when
a limit fires. A child process shares it through a file, because billiard has no message for that.
"""

import os
import struct
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from functools import partial
from pathlib import Path
from time import monotonic
from typing import Any, Final

from billiard.process import current_process
from billiard.util import get_temp_dir
from celery.concurrency import prefork

from sybline.celery.mixins import Extension, extend, with_mixin

_PROPERTY: Final = "sybline_clocks"  # The folder of the files.
_RECORD: Final = struct.Struct("3d")
_WAIT_S_MIN: Final = 1.0  # Quicker calls count as the task's time, or a loop that reports progress would never end.
_POLL_S: Final = 0.25
_NEVER_S: Final = 1e9
_clock: Final[ContextVar["RunClock | None"]] = ContextVar("run_clock", default=None)


class RunClock:
    """The waits of one run."""

    def __init__(self, path: Path | None = None) -> None:
        self._path, self.has_outcome = path, False
        self.began_s, self.waited_s, self.stopped_s = monotonic(), 0.0, 0.0

    def used_s(self) -> float:
        return (self.stopped_s or monotonic()) - self.began_s - self.waited_s

    def save(self) -> None:
        if self._path is not None:
            with suppress(OSError):  # The limit then holds as in plain Celery.
                descriptor = os.open(self._path, os.O_WRONLY | os.O_CREAT, 0o600)  # A reader must never find it empty.
                try:
                    os.write(descriptor, _RECORD.pack(self.began_s, self.waited_s, self.stopped_s))
                finally:
                    os.close(descriptor)


@contextmanager
def stopped_clock() -> Iterator[None]:
    """Keep a block from counting towards the time limits of the running task."""
    if (clock := _clock.get()) is None or clock.stopped_s:
        yield
        return
    clock.stopped_s = monotonic()
    try:
        clock.save()
        yield
    finally:
        waited_s, clock.stopped_s = monotonic() - clock.stopped_s, 0.0
        clock.waited_s += waited_s if waited_s >= _WAIT_S_MIN else 0.0
        clock.save()


def note_outcome() -> None:
    """Give the end of the running task its limits anew. A kill would fail a task whose result or links are stored."""
    if (clock := _clock.get()) is not None and not clock.has_outcome:
        clock.waited_s, clock.has_outcome = clock.waited_s + clock.used_s(), True
        clock.save()


def extend_pool(pool: Any) -> None:
    """Have a pool that has not started yet read the clocks."""
    if isinstance(pool, prefork.TaskPool):
        pool.Pool, pool.BlockingPool = with_mixin(pool.Pool, _ProcessPool), with_mixin(pool.BlockingPool, _ProcessPool)
    elif (module := sys.modules.get("celery.concurrency.gevent")) and isinstance(pool, module.TaskPool):
        extend(pool, _GeventPool)


# --- prefork ---
def share_clock(request: Any, pool: Any) -> None:
    """Tell the process that will run a received task where to keep its clock, if it has a limit."""
    if isinstance(pool, prefork.TaskPool):
        own = (*request.time_limits, request.task.time_limit, request.task.soft_time_limit)
        if any((*own, pool.options.get("timeout"), pool.options.get("soft_timeout"))):
            request.request_dict["properties"] = {**request.request_dict["properties"], _PROPERTY: get_temp_dir()}


def start_clock(request: Any) -> None:
    """Begin a run in a child process."""
    if folder := request.properties.pop(_PROPERTY, None):
        _clock.set(RunClock(_path_of(folder, current_process())))


def _path_of(folder: str, process: Any) -> Path:
    return Path(folder, f"sybline-clock-{getattr(process, 'index', '')}")  # A new process inherits the index.


class _ProcessPool(Extension):
    @property
    def TimeoutHandler(self) -> Any:
        return with_mixin(self._inherited.TimeoutHandler, _PostponingHandler)


class _PostponingHandler(Extension):
    def on_soft_timeout(self, job: Any) -> None:
        _fire_if_due(self, self._inherited.on_soft_timeout, True, job)

    def on_hard_timeout(self, job: Any) -> None:
        _fire_if_due(self, self._inherited.on_hard_timeout, False, job)


def _fire_if_due(handler: Any, fire: Callable[[Any], None], is_soft: bool, job: Any) -> None:
    request: Any = getattr(job._timeout_callback, "__self__", None)
    process = next((each for each in handler.processes if each.pid == job._worker_pid), None)
    folder = getattr(request, "request_dict", {}).get("properties", {}).get(_PROPERTY)
    if process is None or not folder:
        fire(job)
        return
    clock = _read_clock(_path_of(folder, process), job)
    limit_s = (job._soft_timeout or handler.t_soft) if is_soft else (job._timeout or handler.t_hard)
    postponed = vars(job).setdefault("sybline_postponed", set())

    def check_again() -> None:
        postponed.discard(is_soft)
        if not job.ready():
            _fire_if_due(handler, fire, is_soft, job)

    left_s = 0.0 if clock is None else limit_s - clock.used_s()
    if left_s <= 0 and not _has_reported(process):
        fire(job)
    elif is_soft not in postponed:  # A stopping pool reports a limit again each second.
        postponed.add(is_soft)
        request.job_consumer.timer.call_after(max(left_s, _POLL_S), check_again)


def _read_clock(path: Path, job: Any) -> RunClock | None:
    """Return the clock of a run that has waited, or is waiting."""
    with suppress(OSError, struct.error):  # No run of this process has called the backend.
        clock = RunClock()
        clock.began_s, clock.waited_s, clock.stopped_s = _RECORD.unpack(path.read_bytes())
        if clock.began_s >= job._time_accepted and (clock.waited_s or clock.stopped_s):
            return clock
    return None


def _has_reported(process: Any) -> bool:
    """Return whether the end of a run is unread. After a reconnect, the loop fires its timers before it reads."""
    pipe = process.outq._reader if hasattr(process, "outq") else None  # In the blocking pool, a thread reads the ends.
    return pipe is not None and not pipe.closed and bool(pipe.poll(0))


# --- gevent ---
class _GeventPool(Extension):
    """Celery's own timer cannot be stopped, so it gets an endless one. It still handles the `Timeout`."""

    timeout: float | None

    def on_apply(self, target: Callable[..., Any], *values: Any, **options: Any) -> Any:
        if limit_s := self.timeout if options.get("timeout") is None else options["timeout"]:
            target, on_timeout = partial(_run_within, limit_s, target), options["timeout_callback"]
            options |= {"timeout": _NEVER_S, "timeout_callback": lambda soft, _: on_timeout(soft, limit_s)}
        return self._inherited.on_apply(target, *values, **options)


def _run_within(limit_s: float, target: Callable[..., Any], /, *values: Any, **options: Any) -> Any:
    gevent = sys.modules["gevent"]
    task, loop, clock = gevent.getcurrent(), gevent.get_hub().loop, RunClock()
    _clock.set(clock)
    timer = loop.timer(limit_s)

    def watch() -> None:
        nonlocal timer
        if (left_s := limit_s - clock.used_s()) <= 0:
            task.throw(gevent.Timeout(limit_s))  # `kill` would let the task run first, and it might end meanwhile.
            return
        timer.close()
        timer = loop.timer(max(left_s, _POLL_S) if clock.stopped_s else left_s)
        timer.start(watch, update=True)

    timer.start(watch, update=True)
    try:
        return target(*values, **options)
    finally:
        timer.close()
