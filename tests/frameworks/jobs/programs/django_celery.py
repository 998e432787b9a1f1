"""The Celery application of a project that also has tasks of Django."""

import os

from celery import Celery

import sybline.celery

app = Celery("shop", broker=os.environ["BROKER_URL"], include=["django_celery"])
sybline.celery.setup(app, results="1h")


@app.task
def double(number):
    return 2 * number
