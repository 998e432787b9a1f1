"""The Celery application, as Celery's guide for Django has it, with one further call."""

import os

from celery import Celery

import sybline.celery

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "shop.settings")

app = Celery("shop")
sybline.celery.setup(app, history="7d")
app.config_from_object("django.conf:settings", namespace="CELERY")
app.autodiscover_tasks()
