"""Keeps what Django's `TaskResult` has in the cluster's results (ADR-0081).

A task has two keys. `django:ID` has its record. `ID` has its outcome, as for any job: the job's page shows it, and a
cancel replaces it. While the task runs, its worker renews that key, so a reader can tell if the worker has died.

The broker does not report which debounced call it has replaced. So each such call stores a mark before it is sent,
which replaces the calls that were confirmed by then. A second mark, at a start, decides among those that have raced.
"""

import json
from dataclasses import dataclass, field, fields, replace
from datetime import datetime
from traceback import format_exception
from typing import Any, Final, Self

from celery.exceptions import TaskRevokedError, WorkerLostError
from django.tasks import TaskResult, TaskResultStatus
from django.tasks.base import TASK_MIN_PRIORITY, TaskError
from django.utils import timezone

from sybline import limits
from sybline.client.amqp_workers.results import ResultStore
from sybline.client.amqp_workers.tunnel import CALL_S
from sybline.client.debouncing import REPLACED_TEXT, mark_start, start_key
from sybline.django.declarations import find_task
from sybline.jobs.results import read_ttl_ms
from sybline.v1.results_pb2 import NewResult

SETTING: Final = "sybline_django"  # In a Celery application's settings: the aliases of the backends that use it.
PRIORITY_OFFSET: Final[int] = -TASK_MIN_PRIORITY  # The broker's priorities start at 0.
RENEW_S: Final = 5.0
_ALIVE_MS: Final = 15_000
_UNFINISHED_MS: Final = 30 * 86_400_000  # A task that is purged leaves its record behind, so this has an end.
_TRACEBACK_CHARS_MAX: Final = 16_000
_ERRORS_MAX: Final = 25
_TIMES: Final = ("enqueued_at", "started_at", "last_attempted_at", "finished_at")
_RANKS: Final = {"SUCCESSFUL": "succeeded", "FAILED": "failed"}
LOST_TEXT: Final = "its process or its worker was lost"


@dataclass(frozen=True, slots=True, kw_only=True)
class SyblineTaskResult(TaskResult):  # type: ignore[misc]  # django is not checked
    """`is_duplicate` says that the call was dropped for its unique key."""

    is_duplicate: bool = False


def _now() -> str:
    return str(timezone.now().isoformat())


def ttl_of(backend: Any) -> int:
    """Return how long a backend keeps the results of finished tasks."""
    return read_ttl_ms(backend.options.get("results", "1d"))


@dataclass(frozen=True, kw_only=True)
class TaskRecord:
    """One call of a task, and its attempts. Each field is JSON, and each time is ISO 8601."""

    id: str
    path: str
    backend: str
    queue: str
    priority: int
    args: list[Any]
    kwargs: dict[str, Any]
    ttl_ms: int
    run_after: str | None = None
    debounce_key: str = ""  # That of the marks.
    is_duplicate: bool = False
    status: str = "READY"
    enqueued_at: str = field(default_factory=_now)
    started_at: str | None = None
    last_attempted_at: str | None = None
    finished_at: str | None = None
    worker_ids: list[str] = field(default_factory=list)
    errors: list[list[str]] = field(default_factory=list)  # Each has the path of its class, and its traceback.
    value: Any = None  # It is stored only in the outcome.

    def started(self, worker: str) -> Self:
        """Return the record of the next attempt. One that is still running has been lost."""
        before, now = self.failed(WorkerLostError(LOST_TEXT)) if self.status == "RUNNING" else self, _now()
        times: dict[str, Any] = {"started_at": self.started_at or now, "last_attempted_at": now, "finished_at": None}
        return replace(before, status="RUNNING", worker_ids=[*self.worker_ids, worker], **times)

    def succeeded(self, value: object) -> Self:
        return replace(self, status="SUCCESSFUL", finished_at=_now(), value=value)

    def failed(self, error: BaseException, *, is_final: bool = True) -> Self:
        kind, text = type(error), "".join(format_exception(error))[-_TRACEBACK_CHARS_MAX:]
        errors = [*self.errors, [f"{kind.__module__}.{kind.__qualname__}", text]][-_ERRORS_MAX:]
        status, finished_at = ("FAILED", _now()) if is_final else ("READY", None)
        return replace(self, status=status, finished_at=finished_at, errors=errors)

    def to_result(self, task: Any = None) -> Any:
        """Return Django's view, or raise InvalidTask if the task is no longer declared."""
        run_after = self.run_after and datetime.fromisoformat(self.run_after)
        route = {"backend": self.backend, "queue_name": self.queue, "priority": self.priority, "run_after": run_after}
        values = {name: getattr(self, name) for name in ("id", "args", "kwargs", "backend", "is_duplicate")}
        values |= {name: (text := getattr(self, name)) and datetime.fromisoformat(text) for name in _TIMES}
        result = SyblineTaskResult(
            task=task or find_task(self.path).using(**route),
            status=TaskResultStatus(self.status),
            worker_ids=list(self.worker_ids),
            errors=[TaskError(exception_class_path=path, traceback=text) for path, text in self.errors],
            **values,
        )
        object.__setattr__(result, "_return_value", self.value)  # As in Django's own backends.
        return result


class Records:
    """The records of a Celery application. Each method raises the errors of `Tunnel.call`."""

    def __init__(self, app: Any, timeout_s: float = CALL_S) -> None:
        self._results, self._timeout_s = ResultStore(app.amqp.sybline_tunnel, _ALIVE_MS), timeout_s

    def add(self, record: TaskRecord, delay_ms: int) -> None:
        """Store the record of a call that is about to be sent."""
        waiting_ms = record.ttl_ms if record.debounce_key else max(record.ttl_ms, _UNFINISHED_MS)
        own, mark = _pack(record, delay_ms + waiting_ms), record.debounce_key
        marks = [NewResult(queue=own.queue, key=mark, ttl_ms=own.ttl_ms)] if mark else []
        self._results.store(own, *marks, timeout_s=self._timeout_s)  # A record that is rejected replaces no call.

    def note_sent(self, record: TaskRecord, delay_ms: int) -> None:
        """Store that the broker has confirmed a debounced call."""
        kept_ms = min(delay_ms + record.ttl_ms, limits.RESULT_TTL_MS_MAX)
        sent = NewResult(queue=record.queue, key=f"django:sent:{record.id}", ttl_ms=kept_ms)
        self._results.store(sent, timeout_s=self._timeout_s)

    def save(self, record: TaskRecord, origin: int = 0, delay_ms: int = 0) -> bool:
        """Store a later state. Return False if it does not count, because the task has been cancelled or has ended."""
        kept_ms = record.ttl_ms if record.status in _RANKS else delay_ms + max(record.ttl_ms, _UNFINISHED_MS)
        new = [_pack_outcome(record, origin), _pack(record, kept_ms)]
        if record.debounce_key and record.status == "RUNNING":
            new.append(mark_start(record.queue, record.debounce_key, origin, record.ttl_ms))
        return bool(self._results.store(*new, timeout_s=self._timeout_s).stored[0])

    def renew(self, record: TaskRecord, origin: int) -> None:
        """Show that a running task's process is alive."""
        self._results.store(_pack_outcome(record, origin), timeout_s=self._timeout_s)

    def read(self, job_id: str) -> tuple[TaskRecord | None, TaskRecord | None]:
        """Return a record as it was stored, and as it is now. Only the second knows of cancels and lost workers."""
        found = self._results.get((key := f"django:{job_id}", job_id), timeout_s=self._timeout_s)
        if key not in found:
            return None, None
        stored = json.loads(found[key].value)  # A later release may add fields.
        record = TaskRecord(**{each.name: stored[each.name] for each in fields(TaskRecord) if each.name in stored})
        if record.status == "READY" and record.debounce_key and self._is_replaced(record, found[key].revision):
            return record, record.failed(TaskRevokedError(REPLACED_TEXT))
        return record, _apply_outcome(record, found.get(job_id))

    def _is_replaced(self, record: TaskRecord, revision: int) -> bool:
        keys = record.debounce_key, f"django:sent:{record.id}", start_key(record.debounce_key)
        newest, sent, started = map(self._results.get(keys, queue=record.queue, timeout_s=self._timeout_s).get, keys)
        is_followed = newest is not None and sent is not None and newest.revision > max(sent.revision, revision)
        return is_followed or (started is not None and int(started.value) > revision)


def _apply_outcome(record: TaskRecord, outcome: Any) -> TaskRecord | None:
    match record.status, None if outcome is None else outcome.status:
        case _, "succeeded":
            return replace(record, status="SUCCESSFUL", value=json.loads(outcome.value))
        case ("READY" | "RUNNING" | "SUCCESSFUL", "cancelled") | ("SUCCESSFUL", "failed"):  # The last has run on.
            return record.failed(TaskRevokedError(f"cancelled by {outcome.cancelled_by or 'a user'}"))
        case "SUCCESSFUL", _:  # Its value has expired or was forgotten.
            return None
        case "RUNNING", None:
            return record.failed(WorkerLostError(LOST_TEXT), is_final=False)
    return record


def _pack(record: TaskRecord, ttl_ms: int) -> NewResult:
    """All states have one rank, because a failed task can be redriven."""
    value, kept_ms = json.dumps(vars(record) | {"value": None}).encode(), min(ttl_ms, limits.RESULT_TTL_MS_MAX)
    return NewResult(queue=record.queue, key=f"django:{record.id}", value=value, ttl_ms=kept_ms)


def _pack_outcome(record: TaskRecord, origin: int) -> NewResult:
    shown = record.errors[-1][1] if record.status in ("READY", "FAILED") else record.value
    return NewResult(
        queue=record.queue,
        key=record.id,
        value=b"" if record.status == "RUNNING" else json.dumps(shown).encode(),
        content_type="application/json",
        status=_RANKS.get(record.status, "running"),
        state=record.status,
        origin=origin,
        ttl_ms=record.ttl_ms if record.status in _RANKS else _ALIVE_MS,
    )
