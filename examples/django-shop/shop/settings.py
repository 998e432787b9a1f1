"""Django's settings. `run.py` and kubernetes/shop.yaml set the variables."""

import os
import secrets
from pathlib import Path

from kombu import Queue

INSTALLED_APPS = ["shop"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": os.environ["SHOP_DATABASE"]}}
DATABASES["default"]["OPTIONS"] = {"timeout": 60}  # All processes take turns to write.
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
INCIDENT = Path(os.environ["SHOP_DATABASE"]).with_name("incident")  # While this file exists, three tasks misbehave.

# For the page with a merchant's failed tasks, which `run.py` serves.
ROOT_URLCONF = "shop.urls"
ALLOWED_HOSTS = ["127.0.0.1", "localhost"]
SECRET_KEY = secrets.token_hex()
MIDDLEWARE = ["django.middleware.common.CommonMiddleware", "django.middleware.csrf.CsrfViewMiddleware"]
TEMPLATES = [{"BACKEND": "django.template.backends.django.DjangoTemplates", "APP_DIRS": True}]
SYBLINE_URL = os.environ.get("SYBLINE_URL")

CELERY_BROKER_URL = os.environ["AMQP_URL"]
if os.environ.get("SHOP_ROLE") == "web":  # A request must not wait for the end of an alarm, but a worker should.
    CELERY_BROKER_TRANSPORT_OPTIONS = {"send_timeout": 20}
CELERY_TASK_DEFAULT_QUEUE = "shop"
CELERY_TASK_QUEUES = [Queue(name, routing_key=name) for name in ("shop", "payments", "exports")]
CELERY_TASK_ROUTES = {"shop.tasks.charge": {"queue": "payments"}, "shop.tasks.export_orders": {"queue": "exports"}}
CELERY_BEAT_SCHEDULE = {"unpaid-orders": {"task": "shop.tasks.count_unpaid", "schedule": 10}}
