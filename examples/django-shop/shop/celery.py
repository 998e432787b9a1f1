"""The Celery application, as Celery's guide for Django has it, with one further call."""

import os

from celery import Celery

import sybline.celery

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "shop.settings")

app = Celery("shop")
sybline.celery.setup(
    app,
    results="1d",
    history="7d",
    queues={
        "payments": {"rate_limit": "20/s", "group_max_unacked": 2},  # The provider's limits, overall and by merchant.
        "exports": {"max_unacked": 1},  # Long tasks must not take all slots.
    },
)
app.config_from_object("django.conf:settings", namespace="CELERY")
app.autodiscover_tasks()
