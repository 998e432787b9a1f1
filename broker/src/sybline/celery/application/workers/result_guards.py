"""Has a worker's calls wait for a result backend that is down, so that no task's outcome depends on it (ADR-0072)."""

import inspect
import logging
import sys
import traceback
from collections.abc import Callable
from contextlib import nullcontext
from contextvars import ContextVar
from functools import partial
from itertools import count
from time import monotonic
from typing import Any, Final

from celery import states
from celery._state import get_current_worker_task
from celery.backends.base import DisabledBackend
from celery.backends.cache import CacheBackend
from celery.backends.rpc import RPCBackend

from sybline.celery.application import chords
from sybline.celery.application.workers.background import BackgroundCalls
from sybline.celery.application.workers.time_limits import note_outcome, stopped_clock
from sybline.client.amqp_workers.outages import is_outage, outlast_outage

_STALE_S: Final = 1.0
_DEFERRED_MAX: Final = 100_000
_MEMCACHED_BYTES_MAX: Final = 1_000_000  # It rejects a larger value by default.
_UNSTARTED_STATES: Final = (states.PENDING, states.RECEIVED, states.RETRY, states.REJECTED)
# Whether calls wait. With None, the writes of a running task do, but not its reads, which may have a timeout.
_waits: Final[ContextVar[bool | None]] = ContextVar("waits", default=None)
_deferred_to: Final[ContextVar[BackgroundCalls | None]] = ContextVar("deferred_to", default=None)
log = logging.getLogger(__name__)


waiting = partial(_waits.set, True)  # All calls of such a block wait. The worker's loop must never enter one.
deferring = _deferred_to.set  # A block for Celery's handlers that must run in the loop, and store a state.


def is_received(request: Any) -> bool:
    """Return whether a task has come from the broker. The calls of an eager task or a web process raise as ever."""
    return bool(getattr(request, "properties", None))


def _running_request() -> Any:
    return getattr(get_current_worker_task(), "request", None)


def outlast[T](call: Callable[[], T], job: object) -> T:
    """Make a call to the backend, and repeat it during an outage."""
    with stopped_clock(), waiting():
        return outlast_outage(call, job, _prepare_retry)


def _prepare_retry(error: Exception) -> bool:
    if chords.is_django_error(error):
        renew_django_connections()
        if any(each.in_atomic_block for each in sys.modules["django.db"].connections.all(initialized_only=True)):
            return False  # Only a repeat of the whole transaction can succeed.
    return is_outage(error)


def renew_django_connections() -> None:
    """Close those that have failed. Celery does that only around tasks, so never in prefork's parent."""
    if (db := sys.modules.get("django.db")) is not None and sys.modules["django.conf"].settings.configured:
        for alias in db.connections:
            try:
                each = db.connections[alias]
                is_idle = each.connection is not None and not each.in_atomic_block
                if is_idle and (not each.is_usable() or each.errors_occurred):  # A demoted primary is still usable.
                    each.close()
            except Exception as error:  # noqa: BLE001 - an engine may lack its driver or this check
                log.debug("The database %s could not be checked, and the backend may not need it: %r", alias, error)


def read_result(backend: Any, task_id: str) -> Any:
    """Return what is stored for a task. `rpc://` stores nothing that a worker could read."""
    can_read = hasattr(backend, "_get_task_meta_for") and not isinstance(backend, DisabledBackend)
    return backend._get_task_meta_for(task_id) if can_read else {"status": states.PENDING}


def _is_celerys_own_read(app: Any) -> bool:
    """An error would fail the chord that Celery polls, or the redelivered task that it checks before its start."""
    if (running := _running_request()) is not None:
        return is_received(running) and running.get("task") == "celery.chord_unlock"
    callers = (frame.f_code.co_name for frame, _ in traceback.walk_stack(inspect.currentframe()))
    return bool(app.conf.worker_deduplicate_successful_tasks) and "trace_task" in callers


def _outlast_in_job(call: Callable[[], Any], request: Any) -> Any:
    running = _running_request()
    waits = is_received(running) if _waits.get() is None else _waits.get()
    return outlast(call, getattr(request or running, "id", "")) if waits else call()


def _waiting_write(name: str) -> Callable[..., Any]:
    def write(backend: Any, /, *values: Any, **options: Any) -> Any:
        return _outlast_in_job(partial(getattr(super(ResultGuard, backend), name), *values, **options), None)

    return write


class ResultGuard(chords.ChordCounting):
    """A mixin for a result backend. It repeats single calls, so that no callback or hook of a task runs twice."""

    app: Any
    # Celery calls these four while a task sends its retry, its callbacks or the next link of its chain.
    apply_chord = _waiting_write("apply_chord")
    set_chord_size, add_to_chord = _waiting_write("set_chord_size"), _waiting_write("add_to_chord")

    def on_task_call(self, *values: Any, **options: Any) -> Any:
        call = partial(self._inherited.on_task_call, *values, **options)
        # That of `rpc://` is part of the send, which has its own retries and deadline.
        return call() if isinstance(self, RPCBackend) else _outlast_in_job(call, None)

    def _get_task_meta_for(self, task_id: str, *values: Any, **options: Any) -> Any:
        if not hasattr(self._inherited, "_get_task_meta_for"):
            return {"status": states.PENDING}
        read = partial(self._inherited._get_task_meta_for, task_id, *values, **options)
        waits = _is_celerys_own_read(self.app) if _waits.get() is None else _waits.get()
        return outlast(read, task_id) if waits else read()

    def _set_with_state(self, key: Any, value: Any, *values: Any) -> Any:
        outcome = self._inherited._set_with_state(key, value, *values)
        if isinstance(self, CacheBackend) and outcome == 0 and _waits.get() and len(value) < _MEMCACHED_BYTES_MAX:
            raise ConnectionError("Memcached has not stored the result")  # Some of its clients raise nothing.
        return outcome

    def store_result(self, task_id: str, result: Any, state: str, *values: Any, **options: Any) -> Any:
        store = partial(super().store_result, task_id, result, state, *values, **options)  # type: ignore[misc]  # see `extend`
        if state not in (states.STARTED, states.RETRY) or not is_received(options.get("request")):
            return _outlast_in_job(store, options.get("request"))
        # A later state replaces these two, so neither waits. The retry has been sent, and may end first.
        try:
            with stopped_clock(), _waits.set(False):
                if state == states.RETRY:
                    _raise_if_hung(self, task_id)
                return store()
        except Exception as error:  # noqa: BLE001 - each backend has errors of its own
            log.warning("The state %s of the task %s is not stored: %r", state, task_id, error)
            renew_django_connections()
            return None

    def on_chord_part_return(self, request: Any, *values: Any, **options: Any) -> Any:
        report = partial(super().on_chord_part_return, chords.sending_body_once(self, request), *values, **options)
        attempts = count()

        def attempt() -> Any:
            with chords.repeating_report() if next(attempts) else nullcontext():
                return report()

        return _outlast_in_job(attempt, request)

    def get_state(self, task_id: str) -> Any:
        return self._inherited.get_state(task_id) if _deferred_to.get() is None else states.PENDING

    def mark_as_done(self, task_id: str, *values: Any, **options: Any) -> Any:
        _note_if_own(task_id)
        return super().mark_as_done(task_id, *values, **options)  # type: ignore[misc]  # see `extend`

    def mark_as_failure(self, task_id: str, *values: Any, **options: Any) -> Any:
        _note_if_own(task_id)
        return self._end_task(partial(super().mark_as_failure, task_id, *values, **options), task_id, options)

    def mark_as_revoked(self, task_id: str, *values: Any, **options: Any) -> Any:
        if _deferred_to.get() is not None and chords.is_in_cluster(self) and not (values[1:] or options.get("request")):
            return None  # The cancellation is its result. Without an origin, this one could end a later task.
        return self._end_task(partial(super().mark_as_revoked, task_id, *values, **options), task_id, options)

    def _end_task(self, store: Callable[[], Any], task_id: str, options: dict[str, Any]) -> Any:
        if not is_received(request := options.get("request")):
            return store() if (calls := _deferred_to.get()) is None else self._defer(calls, store, task_id)
        try:
            with waiting():
                return store()
        except Exception:  # It is no outage.
            # Celery stores the first error in place of the task's. That second try comes after the task has left.
            if request is _running_request():
                raise
            log.exception("The result of the task %s cannot be stored", task_id)
            return None

    def _defer(self, calls: BackgroundCalls, store: Callable[[], Any], task_id: str) -> None:
        def store_unless_started() -> None:
            with waiting():
                if read_result(self, task_id)["status"] in _UNSTARTED_STATES:
                    store()

        if len(calls) >= _DEFERRED_MAX:
            raise OverflowError(f"{_DEFERRED_MAX} results of this worker are waiting for the result backend")
        calls.submit(store_unless_started)


def _note_if_own(task_id: str) -> None:
    """A task may also store the results of others, or run one eagerly."""
    if is_received(running := _running_request()) and running.id == task_id:
        note_outcome()


def _raise_if_hung(backend: Any, task_id: str) -> None:
    began_s = monotonic()
    read_result(backend, task_id)
    if monotonic() - began_s > _STALE_S:
        raise TimeoutError("the result backend was slow, so the retry may have stored its result meanwhile")
