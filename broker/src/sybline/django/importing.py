"""Has a worker import a task by its path when it first gets one, as Django's other backends do."""

import logging
from collections.abc import Callable
from typing import Any

from celery import bootsteps
from celery.app.trace import build_tracer

from sybline.celery.application.installation import JobWorker
from sybline.celery.mixins import Extension, with_mixin
from sybline.django.declarations import find_task, is_in_source
from sybline.django.running import register

log = logging.getLogger(__name__)


def _import_task(app: Any, name: str) -> bool:
    """Register a task that this process has not imported. Return whether it can run now."""
    if not is_in_source(name):
        return False
    try:
        own = register(app, find_task(name))
    except Exception:  # A module may raise anything. Its task then waits for another worker.
        log.exception("The task %s could not be imported", name)
        return False
    own.__trace__ = build_tracer(own.name, own, app.loader, app=app)
    return bool(own.name == name)


class ImportingRegistry(Extension):
    """A process of the pool may have been forked before its parent imported a task."""

    app: Any

    def __missing__(self, name: object) -> Any:
        is_found = isinstance(name, str) and _import_task(self.app, name)
        return self.app.tasks[name] if is_found else self._inherited.__missing__(name)


class _ImportingConsumer:
    def create_task_handler(self: Any, *values: Any, **options: Any) -> Callable[[Any], object]:
        handle = super().create_task_handler(*values, **options)  # type: ignore[misc]  # see `with_mixin`

        def import_and_handle(message: Any) -> None:
            if isinstance(name := (message.headers or {}).get("task"), str) and name not in self.strategies:
                with self.keepalive.active():
                    if _import_task(self.app, name):
                        self.update_strategies()
            handle(message)

        return import_and_handle


class ImportingWorker(bootsteps.Step):  # type: ignore[misc]  # celery is not checked
    """Extends a worker's consumer."""

    requires = (JobWorker,)

    def create(self, worker: Any) -> None:
        worker.consumer_cls = with_mixin(worker.consumer_cls, _ImportingConsumer)
