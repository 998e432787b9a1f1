"""The guard of the result backend costs no result that Celery itself would store."""

import sys
from types import SimpleNamespace
from unittest.mock import Mock

from celery import Celery, uuid
from celery.app.trace import build_tracer

from sybline.celery.application.backends import JobBackend
from sybline.celery.application.workers import result_guards
from sybline.celery.application.workers.consuming import JobConsumer
from sybline.celery.mixins import extend
from tests.support.celery_apps import new_app


def test_failure_is_stored_at_celerys_second_try_in_the_workers_own_process(monkeypatch) -> None:
    """With early acks, no orphan would store it later."""
    app, task_id = new_app(backend="cache+memory://"), uuid()

    @app.task(shared=False)
    def fail():
        raise LookupError("no such order")

    backend = extend(fail.backend, JobBackend)
    monkeypatch.setattr(backend, "set", Mock(side_effect=[OSError("a stale connection"), None]))
    result_guards.guard(received := Mock(task=fail, request_dict={"id": task_id, "properties": {"priority": 0}}))
    monkeypatch.setattr("celery.app.trace.warn", Mock())  # Celery warns of an error outside the task's body.
    build_tracer(fail.name, fail, app=app)(task_id, (), {}, received.request_dict)
    assert (backend.set.call_count, received.is_unstored) == (2, False)


def test_database_that_cannot_be_checked_keeps_no_other_from_its_renewal(monkeypatch) -> None:
    class Connections(dict[str, Mock]):
        def all(self):
            return self.values()

    unchecked, dropped = Mock(in_atomic_block=False), Mock(in_atomic_block=False)
    unchecked.is_usable.side_effect, dropped.is_usable.return_value = NotImplementedError, False
    monkeypatch.setitem(sys.modules, "django.db", SimpleNamespace(connections=Connections(a=unchecked, b=dropped)))
    monkeypatch.setitem(sys.modules, "django.conf", Mock())
    result_guards.renew_django_connections()
    assert (unchecked.close.called, dropped.close.called) == (False, True)


def test_worker_starts_if_a_tasks_backend_needs_a_request() -> None:
    app = Celery(broker="memory://", set_as_current=False)
    base = type("PerTenant", (app.Task,), {"backend": property(lambda task: task.request.args[0])})
    app.task(new_app, name="own", shared=False, base=base)
    JobConsumer.update_strategies(consumer := Mock(app=app))
    consumer._inherited.update_strategies.assert_called_once()
