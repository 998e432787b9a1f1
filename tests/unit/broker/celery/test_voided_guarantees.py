"""A starting worker names each setting that makes an exception to a guarantee of the README."""

from unittest.mock import Mock

import pytest
from kombu.common import Broadcast

from sybline.celery.application.defaults import list_voided_guarantees
from tests.support.celery_apps import new_app


@pytest.mark.parametrize(
    ("settings", "text"),
    [
        ({"task_publish_retry": False}, "a call raises"),
        ({"broker_connection_retry": False}, "this worker exits"),
        ({"worker_cancel_long_running_tasks_on_connection_loss": True}, "a task starts again"),
        ({"task_protocol": 1}, "may stay PENDING"),
        ({"result_backend": "cache+memory://"}, "the body may start early"),
        ({"task_queues": [Broadcast("all", "everybody")]}, "no dead letters (everybody)"),
        ({"result_backend": "redis://localhost"}, ""),
        ({}, ""),
    ],
)
def test_setting_gets_one_warning(settings: dict[str, object], text: str) -> None:
    (app := new_app()).conf.update(settings)
    app.tasks.clear()  # Other tests share theirs.
    warnings = list_voided_guarantees(Mock(app=app, prefetch_multiplier=1))
    assert [text in each for each in warnings] == [True] * bool(text)
