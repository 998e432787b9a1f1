"""Gives result backends their mixins."""

from typing import Any

from sybline.celery.application.workers.result_guards import ResultGuard
from sybline.celery.application.workers.result_keys import KeyFreeing, has_key
from sybline.celery.mixins import extend


class JobBackend(KeyFreeing, ResultGuard):
    """What a worker needs of a result backend."""


def on_task_prerun(task: Any, **_: Any) -> None:
    """Extend a task's own result backend. That of the application has the mixin already."""
    if has_key(task.request) or (task.request.chord and isinstance(task.app.backend, JobBackend)):
        extend(task.backend, JobBackend)
