"""Gives result backends their mixins."""

from typing import Any

from celery.backends.base import Backend
from celery.exceptions import WorkerTerminate
from celery.worker import state

from sybline.celery.application.chords import is_in_cluster
from sybline.celery.application.senders.results import ResultSending
from sybline.celery.application.workers.cancelled_runs import CancelGuard
from sybline.celery.application.workers.result_guards import ResultGuard, is_received, outlast
from sybline.celery.application.workers.result_keys import KeyFreeing
from sybline.celery.application.workers.time_limits import start_clock
from sybline.celery.mixins import extend
from sybline.client.amqp_workers.failover import raise_if_stopping


class JobBackend(CancelGuard, KeyFreeing, ResultGuard):
    """What a worker needs of a result backend."""


class _OwnBackend(ResultSending, JobBackend):
    """That of one task."""

    def on_chord_part_return(self, *values: Any, **options: Any) -> Any:
        if is_in_cluster(self.app.backend) and not is_in_cluster(self):  # The chord's sender has stored it there.
            return self.app.backend.on_chord_part_return(*values, **options)
        return super().on_chord_part_return(*values, **options)


def guard_backend(backend: object) -> None:
    """Extend a task's own result backend. That of the application has the mixins already."""
    if isinstance(backend, Backend) and not isinstance(backend, JobBackend):
        extend(backend, _OwnBackend)


def _raise_if_terminating() -> None:
    """End a task's wait without a verdict. A cold shutdown cannot kill the tasks of the pools threads and solo."""
    if state.should_terminate:
        raise WorkerTerminate(state.should_terminate)


def on_task_prerun(task: Any, **_: Any) -> None:
    """Prepare the run of a received task. Its backend may be its own, and may connect when it is created."""
    if is_received(task.request) and hasattr(task.app, "sybline_options"):
        start_clock(task.request)
        raise_if_stopping.set(_raise_if_terminating)
        guard_backend(outlast(lambda: task.backend, task.request.id))
