"""The backends for `TASKS`."""

from dataclasses import replace
from datetime import UTC
from functools import cached_property
from typing import Any, Final

from celery import uuid
from celery.exceptions import TaskRevokedError
from django.apps import apps
from django.core import checks
from django.tasks.backends import base, dummy, immediate
from django.tasks.exceptions import TaskResultDoesNotExist
from django.tasks.signals import task_enqueued
from django.utils.json import normalize_json
from kombu.exceptions import OperationalError

from sybline.amqp_codec.properties import DELAY_HEADER, UNIQUE_KEY_HEADER
from sybline.celery.application.senders.task_headers import TaskHeaders
from sybline.client.amqp_workers.failover import read_send_timeout
from sybline.client.amqp_workers.tunnel import CALL_S
from sybline.django.application import app_of, route
from sybline.django.declarations import SyblineTask
from sybline.django.options import list_problems
from sybline.django.records import Records, TaskRecord, ttl_of
from sybline.django.running import register

_ID_CHARS_MAX: Final = 200


class SyblineBackend(base.BaseTaskBackend):  # type: ignore[misc]  # django is not checked
    """Keeps the tasks of `django.tasks` and their results in Sybline."""

    task_class = SyblineTask
    supports_defer = supports_async_task = supports_get_result = supports_priority = True

    def __init__(self, alias: str, params: dict[str, Any]) -> None:
        super().__init__(alias, params)
        self._params = params

    @cached_property
    def app(self) -> Any:
        """The Celery application that sends and runs the tasks."""
        return app_of(self.alias, self._params)

    @property
    def _records(self) -> Records:
        timeout_s = read_send_timeout(self.app.conf.broker_transport_options.get("send_timeout"))
        return Records(self.app, min(timeout_s, CALL_S))

    def enqueue(self, task: Any, args: Any, kwargs: Any) -> Any:
        """Return once the task is stored.

        Raises:
            ConnectionError: The broker has not confirmed it in time. It may still be stored.
        """
        self.validate_task(task)
        own, call = register(self.app, task), {"args": normalize_json(args), "kwargs": normalize_json(kwargs)}
        timed = call | {"eta": task.run_after and task.run_after.astimezone(UTC)}
        headers = TaskHeaders(self.app, own.name, timed)  # A wrong call raises here, before anything is stored.
        key = headers.debounce_headers.get(UNIQUE_KEY_HEADER)
        record = TaskRecord(
            id=uuid(),
            path=own.name,
            backend=self.alias,
            queue=task.queue_name,
            priority=int(task.priority),
            run_after=task.run_after and task.run_after.isoformat(),
            debounce_key=f"django:{key}" if key else "",
            ttl_ms=ttl_of(self),
            **call,
        )
        self._records.add(record, delay_ms := headers.delay_headers().get(DELAY_HEADER, 0))
        try:
            is_duplicate = own.apply_async(task_id=record.id, **timed, **route(self.app, task)).is_duplicate
        except OperationalError as error:
            raise ConnectionError(f"the task {own.name} could not be enqueued: {error}") from error
        if is_duplicate:
            dropped = replace(record, is_duplicate=True).failed(TaskRevokedError("dropped as a duplicate"))
            self._records.save(dropped)
            return dropped.to_result(task)
        if key:
            self._records.note_sent(record, delay_ms)
        task_enqueued.send(type(self), task_result=(result := record.to_result(task)))
        return result

    def get_result(self, result_id: Any) -> Any:
        """Return a task's present state, or raise TaskResultDoesNotExist if the id is unknown or has expired."""
        text = str(result_id)
        record = self._records.read(text)[1] if text.isprintable() and 0 < len(text) <= _ID_CHARS_MAX else None
        if record is None:
            raise TaskResultDoesNotExist(result_id)
        return record.to_result()

    def check(self, **_: Any) -> list[Any]:
        """Return an error for each wrong option. This does not connect."""
        found = [checks.Error(text, id="sybline.E001") for text in list_problems(self.alias, self._params)]
        if not apps.is_installed("sybline.django"):
            text = "'sybline.django' is not in INSTALLED_APPS, so there is no command sybline_worker"
            found.append(checks.Warning(text, id="sybline.W001"))
        return found


class ImmediateBackend(immediate.ImmediateBackend):  # type: ignore[misc]  # django is not checked
    """Django's backend of this name, for tests. It checks the further arguments of `@task`, and ignores them."""

    task_class = SyblineTask


class DummyBackend(dummy.DummyBackend):  # type: ignore[misc]  # django is not checked
    """Django's backend of this name, for tests. It checks the further arguments of `@task`, and ignores them."""

    task_class = SyblineTask
