"""The settings of `django_app`. With `SHARED`, its tasks share the workers of a Celery application."""

import os

own = {"app": "django_celery.app"} if os.environ.get("SHARED") else {"url": os.environ["BROKER_URL"]}
INSTALLED_APPS = ["sybline.django"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db.sqlite3"}}
TASKS = {
    "default": {
        "BACKEND": "sybline.django.SyblineBackend",
        "QUEUES": ["default", "ordered", "ticks"],
        "OPTIONS": {
            **own,
            "imports": ["django_app"],
            "queues": {"ticks": {"max_unacked": 1}},
            "schedule": {"tick": {"task": "django_app.tick", "every": 1, "args": ["tock"]}},
        },
    }
}
