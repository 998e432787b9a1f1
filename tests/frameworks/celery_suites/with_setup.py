"""A plugin of pytest that calls `sybline.celery.setup` for each application of Celery's test fixtures."""

import os
from typing import Any

from celery.contrib.testing import app as testing

import sybline.celery

_create_app = testing.TestApp


def _create_app_with_setup(*values: Any, **options: Any) -> Any:
    app = _create_app(*values, **options)
    sybline.celery.setup(app)
    if os.environ.get("RESULTS"):
        # The option `results` would reject the setting `result_backend`, without which the tests for Redis are skipped.
        app.backend_cls = "sybline.celery.application.results.backend:ClusterBackend+sybline://3600000"
    return app


testing.TestApp = _create_app_with_setup
