"""Runs a task of Django on the broker in the first argument, and prints its result."""

import sys
import time

import django
from celery.contrib.testing.worker import start_worker
from django.conf import settings
from django.tasks import default_task_backend, task

entry = {"BACKEND": "sybline.django.SyblineBackend", "QUEUES": ["django"], "OPTIONS": {"url": sys.argv[1]}}
settings.configure(INSTALLED_APPS=["sybline.django"], TASKS={"default": entry})
django.setup()


@task(queue_name="django")
def add(first, second):
    return first + second


result = add.enqueue(2, 3)
with start_worker(default_task_backend.app, perform_ping_check=False, shutdown_timeout=60):
    while not result.is_finished:
        time.sleep(0.1)
        result.refresh()
print(result.return_value)
