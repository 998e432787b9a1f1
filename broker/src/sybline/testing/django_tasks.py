"""Finds and runs the Celery application behind a backend of Django's tasks."""

from contextlib import AbstractContextManager
from typing import Any


def app_of_backend(alias: str) -> Any:
    """Return the application of an entry of `TASKS`."""
    from django.tasks import task_backends

    if not hasattr(backend := task_backends[alias], "app"):
        raise TypeError(f"TASKS[{alias!r}] is a {type(backend).__name__}, and not sybline.django.SyblineBackend")
    return backend.app


def thread_worker(app: Any, url: str) -> AbstractContextManager[object]:
    """Return Celery's worker for tests. It must not take the tasks of the project's real broker."""
    from celery.contrib.testing.worker import start_worker

    if app.conf.broker_read_url != url:
        raise RuntimeError("call use_django() before django_worker()")
    return start_worker(app, perform_ping_check=False)  # type: ignore[no-any-return]  # celery is not checked
