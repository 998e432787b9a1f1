"""A plugin of pytest that calls `sybline.celery.setup` for each application of Celery's test fixtures."""

from typing import Any

import pytest
from celery.contrib.testing import app as testing

import sybline.celery

LATE_ACKS = "expects that a running task is acked already"
DIFFERENT = {
    "test_Inspect::test_active": LATE_ACKS,
    "test_Inspect::test_query_task": LATE_ACKS,
    "test_Inspect::test_scheduled": "a countdown waits in the broker, and not in the worker",
}
_create_app = testing.TestApp


def _create_app_with_setup(*values: Any, **options: Any) -> Any:
    app = _create_app(*values, **options)
    sybline.celery.setup(app)
    return app


testing.TestApp = _create_app_with_setup


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    for item in items:
        if reason := DIFFERENT.get(item.nodeid.partition("::")[2]):
            item.add_marker(pytest.mark.xfail(reason=reason, strict=True))
