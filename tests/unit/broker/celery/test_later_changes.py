"""A call of a task follows the settings, tasks and routes of that moment, whatever the earlier calls have seen."""

from types import SimpleNamespace
from typing import Any

import pytest
from celery import Celery, uuid

from sybline.celery.application.senders.settings import read_setting
from tests.support.celery_apps import new_app, take_all

TENANT = "x-sybline-group"


def sync(account: str = "") -> None:
    pass


@pytest.fixture
def app() -> Any:
    return new_app(task_default_queue=uuid())


@pytest.mark.parametrize(
    ("namespace", "key"),
    [(None, "task_always_eager"), (None, "CELERY_ALWAYS_EAGER"), ("CELERY", "CELERY_TASK_ALWAYS_EAGER")],
)
def test_setting_is_read_as_celery_reads_it_from_each_source(namespace: str | None, key: str) -> None:
    app, source = Celery(set_as_current=False), SimpleNamespace(**{key: "object"})
    app.config_from_object(source, namespace=namespace)
    assert read_setting(app, "task_always_eager") == "object", "the first read loads the configuration"
    for change in (
        lambda: setattr(source, key, "changed object"),
        lambda: app.add_defaults({"task_always_eager": "default"}),
        lambda: app.conf.update(task_always_eager="update"),
        lambda: app.conf.update({key: "own spelling"}),
        app.conf.changes.clear,
    ):
        change()
        assert read_setting(app, "task_always_eager") == app.conf.task_always_eager
    assert read_setting(app, "broker_transport_options") is app.conf.broker_transport_options


def test_settings_count_from_the_next_call_on(app: Any) -> None:
    task = app.task(sync, shared=False)
    task.delay()
    app.conf.broker_transport_options = {"send_timeout": -1}
    with pytest.raises(ValueError, match="send_timeout"):
        task.delay()
    app.conf.update(broker_transport_options={}, task_always_eager=True)
    with pytest.raises(TypeError, match="unique is an option of a task"):
        task.apply_async(unique=True)


def test_task_that_is_registered_or_routed_after_its_first_call_gets_its_headers(app: Any) -> None:
    app.send_task("late", ("acme",))
    app.task(sync, name="late", shared=False, tenant="account")
    app.send_task("late", ("acme",))
    app.tasks.unregister("late")
    app.send_task("late", ("acme",))
    app.amqp.router.routes = [lambda *_, **__: {"headers": {TENANT: "routed"}}]
    app.send_task("late", ("acme",))
    assert [each.get(TENANT) for each in take_all(app)] == [None, "acme", None, "routed"]
