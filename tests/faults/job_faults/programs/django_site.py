"""The application on Django's own tasks, which have neither callbacks nor chords."""

import os
import time
from datetime import timedelta

from celery import current_task
from django.core.management import call_command
from django.tasks import task
from django.test import override_settings
from django.utils import timezone
from site_base import COUNTDOWN_S, DEADLINE_S, PART_S, URLS, note, serve, stay_long

options = {"url": URLS, "results": "1h", "send_timeout": DEADLINE_S}
override_settings(
    INSTALLED_APPS=["sybline.django"],
    TASKS={
        "default": {"BACKEND": "sybline.django.SyblineBackend", "QUEUES": ["default", "reports"], "OPTIONS": options}
    },
).enable()


def run(name, duration_s=0):
    note("start", name, is_redelivered=bool(current_task.request.delivery_info["redelivered"]), value=[])
    stay_long(name)
    time.sleep(duration_s)
    note("end", name, value=(result := [name, time.monotonic_ns()]))
    return result


@task
def work(name, duration_s=0):
    return run(name, duration_s)


@task(unique=["key"], unique_for=3600)
def sync(key, name):
    return run(name)


@task
def fail(name):
    run(name)
    raise LookupError(name)


def single(name):
    return {name: work.enqueue(name)}


def countdown(name):
    return {name: work.using(run_after=timezone.now() + timedelta(seconds=COUNTDOWN_S)).enqueue(name)}


def report(name):
    return {name: work.using(queue_name="reports", priority=9).enqueue(name, PART_S)}


def unique(name):
    first = sync.enqueue(name, name)
    sync.enqueue(name, f"{name}/duplicate")
    return {name: first}


def failing_alone(name):
    return {name: fail.enqueue(name)}


def read_result(result):
    try:
        result.refresh()
    except ConnectionError:  # The cluster is down.
        return None
    if result.status == "FAILED":
        return "FAILURE", result.errors[-1].exception_class_path
    return ("SUCCESS", result.return_value) if result.is_finished else None


def worker(slots):
    call_command("sybline_worker", pool=os.environ["POOL"], concurrency=slots)


def web():
    serve([single, countdown, report, unique, failing_alone], [], read_result)
