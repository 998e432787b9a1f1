"""A plugin of pytest that calls `sybline.celery.setup` for each application of Celery's test fixtures."""

from typing import Any

from celery.contrib.testing import app as testing

import sybline.celery

_create_app = testing.TestApp


def _create_app_with_setup(*values: Any, **options: Any) -> Any:
    app = _create_app(*values, **options)
    sybline.celery.setup(app)
    return app


testing.TestApp = _create_app_with_setup
