"""Tasks of Django for `sybline.django`. Django 6.0 gets no further arguments."""

import os
import signal
import time

import django
from celery import current_app
from django.apps import apps
from django.db import connection
from django.dispatch import receiver
from django.tasks import task
from django.tasks.signals import task_finished, task_started
from job_notes import note, wait_for_file

if not apps.loading:
    django.setup()


def further(**options):
    return options if django.VERSION >= (6, 1) else {}


@receiver([task_started, task_finished])
def on_signal(sender, task_result, **_):
    note("signal", task_result.id, task_result.status, sender.__name__)


@task(queue_name="ordered")
def ordered(name):
    note("ordered", name)


@task(queue_name="ticks", priority=7, takes_context=True)
def tick(context, word):
    note("tick", context.task_result.id, word, context.task_result.task.priority)


@task
async def add(first, second):
    return first + second


@task
def query():
    was_open = connection.connection is not None
    connection.ensure_connection()
    return was_open


@task
def name_current_app():
    return current_app.main


@task
def fail():
    raise LookupError("no such account") if not os.path.exists("fixed") else SystemExit(-1)


@task(takes_context=True)
def die(context, times):
    if context.attempt <= times:
        os.kill(os.getpid(), signal.SIGKILL)
    return context.attempt


@task(takes_context=True, **further(tenant="account", retries=2, retry_backoff=3600))
def flaky(context, account):
    if context.attempt == 1:
        raise ConnectionError(account)
    return context.attempt


@task(**further(unique=["account"]))
def invoice(account, text=""):
    return text


@task(**further(debounce="1h", unique=["account"]))
def sync(account, text=""):
    return account


@task(**further(time_limit=3))  # The two calls that record its start may each count for up to a second.
def hang():
    wait_for_file("never")


def show(result, until=lambda result: True):
    """Print a result's status, attempts, errors and value, once it meets a condition."""
    result.refresh()
    while not until(result):
        time.sleep(0.05)
        result.refresh()
    value = [result.return_value] if result.status == "SUCCESSFUL" else []
    print(result.status, result.attempts, *(each.exception_class.__name__ for each in result.errors), *value)


def show_end(result):
    show(result, lambda result: result.is_finished)
