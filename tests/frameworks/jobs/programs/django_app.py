"""A Django project in one module, with the manual's settings for `django.tasks`."""

import os
from datetime import timedelta

import django
from celery import Celery
from django.conf import settings
from django.tasks import task
from django.utils import timezone
from job_notes import note
from settings import TASKS

import sybline.celery

settings.configure(TASKS=TASKS, USE_TZ=True)
django.setup()
app = Celery("shop", broker=os.environ["BROKER_URL"])
sybline.celery.setup(app)


@task
def work(name):
    if name == "failing":
        raise LookupError("no such account")
    note("ran", name)


def send():
    work.enqueue("now")
    work.enqueue("failing")
    work.using(run_after=timezone.now() + timedelta(days=1)).enqueue("later")
