"""Django's settings. `run.py` sets the two variables."""

import os
from pathlib import Path

INSTALLED_APPS = ["shop"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": os.environ["SHOP_DATABASE"]}}
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
INCIDENT = Path(os.environ["SHOP_DATABASE"]).with_name("incident")  # While this file exists, two tasks misbehave.

CELERY_BROKER_URL = os.environ["AMQP_URL"]
CELERY_TASK_DEFAULT_QUEUE = "shop"
