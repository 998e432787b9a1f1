"""Runs a task of Django as one of Celery, and records each attempt."""

import logging
import os
import signal
import threading
from collections import UserDict
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any, Final

from celery import Task, states
from celery.backends.base import BaseBackend
from celery.exceptions import TaskRevokedError, WorkerShutdown, WorkerTerminate
from celery.utils.time import get_exponential_backoff_interval
from django.core.cache import close_caches
from django.db import close_old_connections, connections, reset_queries
from django.tasks import TaskContext, task_backends
from django.tasks.exceptions import InvalidTask
from django.tasks.signals import task_finished, task_started
from django.utils.json import normalize_json
from kombu.utils.json import register_type

from sybline.celery.application.backends import guard_backend
from sybline.celery.application.workers.result_guards import outlast
from sybline.django.declarations import function_of, is_in_source, read_options
from sybline.django.records import PRIORITY_OFFSET, RENEW_S, SETTING, Records, TaskRecord, ttl_of
from sybline.jobs.origins import origin_of

_BACKOFF_S_MAX: Final = 600  # Celery's default.
_STATES: Final = {"SUCCESSFUL": states.SUCCESS, "FAILED": states.FAILURE}
log = logging.getLogger(__name__)


def register(app: Any, task: Any) -> Any:
    """Return the Celery task that stands for a task of Django."""
    if (name := task.module_path) not in app.tasks:
        attributes = {"name": name, "run": staticmethod(function_of(task)), **read_options(task)}
        own = type(task.name, (_Runner,), attributes)()
        own.backend = create_backend(app)
        app.register_task(own)
    return app.tasks[name]


def create_backend(app: Any) -> "RecordBackend":
    """Return a result backend for these tasks, with the mixins of `setup`."""
    guard_backend(backend := RecordBackend(app))
    return backend


class _PlainDict(UserDict[str, Any]):
    """An argument that kombu's JSON would take for one of its own types, such as a datetime."""


register_type(_PlainDict, "sybline.dict", lambda each: list(each.items()), dict)


def _escape(value: Any) -> Any:
    if isinstance(value, dict):
        escaped = {key: _escape(each) for key, each in value.items()}
        return _PlainDict(escaped) if value.keys() == {"__type__", "__value__"} else escaped
    return list(map(_escape, value)) if isinstance(value, list | tuple) else value


class _Runner(Task):  # type: ignore[misc]  # celery is not checked
    """Its `run` only declares the parameters, from which `setup` reads a call's tenant and unique key."""

    typing = False
    ignore_result = store_errors_even_if_ignored = True

    def apply_async(self, args: Any = None, kwargs: Any = None, **options: Any) -> Any:
        """Retries and periodic tasks are sent through this too."""
        return super().apply_async(
            *(_escape([args, kwargs]) if self.serializer == "json" else (args, kwargs)), **options
        )

    def __call__(self, /, *args: Any, **kwargs: Any) -> None:
        request, records = self.request, Records(self.app)
        stored, current = outlast(partial(records.read, request.id), request.id)
        if current is not None and current.status == "SUCCESSFUL":  # Only its ack was lost.
            return
        record = (stored or _record_of(self.app, request)).started(f"{request.hostname}/{os.getpid()}")
        self.backend.save(record, request)
        with _as_request(), _renewing(records, record, request):
            try:
                result = record.to_result()
                task_started.send_robust(type(result.task.get_backend()), task_result=result)
                context = [TaskContext(task_result=result)] if result.task.takes_context else []
                value = normalize_json(result.task.call(*context, *result.args, **result.kwargs))
                self.backend.save(record.succeeded(value), request)
            except BaseException as error:  # As in Django, `sys.exit` fails a task.
                if _is_shutdown(error):
                    raise
                self._fail(record, error)

    def _fail(self, record: TaskRecord, error: BaseException) -> None:
        cause = error if isinstance(error, Exception) else RuntimeError(f"the task has raised {error!r}")
        if (retries := self.request.retries) >= self.max_retries:
            self.backend.save(record.failed(error), self.request)
            raise cause
        most_s = max(self.retry_backoff, _BACKOFF_S_MAX)
        delay_s = get_exponential_backoff_interval(self.retry_backoff, min(retries, 32), most_s)
        # The retry may start at once, so this comes first.
        self.backend.save(record.failed(error, is_final=False), self.request, int(delay_s * 1000))
        raise self.retry(exc=cause, countdown=delay_s)


def _is_shutdown(error: BaseException) -> bool:
    """At a signal, the process of a pool exits with the signal's number minus 256."""
    is_signal = isinstance(error, SystemExit) and error.code in range(-255, signal.NSIG - 256)
    return is_signal or isinstance(error, KeyboardInterrupt | WorkerShutdown | WorkerTerminate)


def _record_of(app: Any, request: Any) -> TaskRecord:
    """Return the record of a task that has none, such as a periodic one."""
    backend, route = task_backends[app.conf[SETTING][0]], request.delivery_info
    priority = 0 if route.get("priority") is None else min(route["priority"] - PRIORITY_OFFSET, PRIORITY_OFFSET)
    call = {
        "path": request.task,
        "args": list(request.args or ()),
        "kwargs": request.kwargs or {},
        "priority": priority,
    }
    return TaskRecord(id=request.id, backend=backend.alias, queue=route["routing_key"], ttl_ms=ttl_of(backend), **call)


def _origin_of(request: Any) -> int:
    return 0 if request is None else origin_of({**(request.headers or {}), **vars(request)})


@contextmanager
def _as_request() -> Iterator[None]:
    """Treat connections as Django does around a request."""
    reset_queries()
    close_old_connections()
    try:
        yield
    finally:
        close_old_connections()
        close_caches()


def close_connections(**_: Any) -> None:
    """Leave no connection for a forked process to share."""
    for each in connections.all():
        each.close()
        if each.settings_dict["OPTIONS"].get("pool"):
            each.close_pool()
    close_caches()


@contextmanager
def _renewing(records: Records, record: TaskRecord, request: Any) -> Iterator[None]:
    def renew() -> None:
        while not has_ended.wait(RENEW_S):
            try:
                records.renew(record, origin)
            except (ConnectionError, ValueError) as error:
                log.warning("The running task %s may appear as READY: %s", record.id, error)

    has_ended, origin = threading.Event(), _origin_of(request)
    threading.Thread(target=renew, name="sybline running task", daemon=True).start()
    try:
        yield
    finally:
        has_ended.set()


class RecordBackend(BaseBackend):  # type: ignore[misc]  # celery is not checked
    """Celery's result backend for these tasks. `setup` has it outlast outages, and free a unique key before a result.

    A running task stores its own states. Celery reports the ends that it could not: a lost process, a time limit, a
    cancel, and a task that no worker knows.
    """

    supports_autoexpire = True  # Otherwise schedulers would send a daily task that deletes results.

    def save(self, record: TaskRecord, request: Any, delay_ms: int = 0) -> None:
        """Store a state, and send the signal if it is the task's end."""
        state = _STATES.get(record.status, record.status)
        is_stored = self.store_result(record.id, record, state, request=request, delay_ms=delay_ms)
        if is_stored and record.finished_at and (record.path in self.app.tasks or is_in_source(record.path)):
            with suppress(InvalidTask):  # No receiver could be given a task that this process does not know.
                result = record.to_result()
                task_finished.send_robust(type(result.task.get_backend()), task_result=result)

    def store_result(self, _id: str, record: Any, _state: str, *, request: Any, delay_ms: int = 0, **_: Any) -> bool:
        return Records(self.app).save(record, _origin_of(request), delay_ms)

    def _get_task_meta_for(self, task_id: str) -> dict[str, Any]:
        stored, current = Records(self.app).read(task_id)
        has_succeeded = current is not None and current.status == "SUCCESSFUL"
        return {"status": states.SUCCESS if has_succeeded else states.PENDING, "result": None, "record": stored}

    def mark_as_failure(self, task_id: str, exc: BaseException, *_: Any, request: Any, **_options: Any) -> None:
        meta = self._get_task_meta_for(task_id)
        if (record := meta["record"]) and record.status != "FAILED" and meta["status"] != states.SUCCESS:
            self.save(record.failed(exc), request)
            connections.close_all()  # The worker's own threads call this, and receivers may have used the database.

    def mark_as_revoked(self, task_id: str, reason: str = "", request: Any = None, *_: Any, **_options: Any) -> None:
        self.mark_as_failure(task_id, TaskRevokedError(reason), request=request)

    def mark_as_done(self, *_: Any, **_options: Any) -> None:
        """The task has stored that itself."""

    mark_as_retry = mark_as_started = mark_as_done
