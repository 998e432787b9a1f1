"""The entry for `INSTALLED_APPS`."""

from contextlib import suppress

from django.apps import AppConfig
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.tasks import task_backends

from sybline.django.backend import SyblineBackend


class SyblineConfig(AppConfig):  # type: ignore[misc]  # django is not checked
    name = "sybline.django"
    label = "sybline"

    def ready(self) -> None:
        """Add to a project's own Celery application now, so that `celery worker` and `celery beat` serve our tasks."""
        for alias, params in settings.TASKS.items():
            with suppress(ImproperlyConfigured):  # The system checks report it, and so does each use of the backend.
                if "app" in (params.get("OPTIONS") or ()) and isinstance(task_backends[alias], SyblineBackend):
                    _ = task_backends[alias].app
