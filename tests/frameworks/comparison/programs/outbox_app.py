"""A Django application whose tasks pass through django-celery-outbox or django-jaiminho."""

import os
import signal
from contextlib import suppress
from contextvars import ContextVar

import django
from celery import Celery, signals
from django.conf import settings
from django.core.management import call_command
from django.db import transaction
from observing import BROKER_URL, OPTIONS, note, noted

import sybline.celery

PACKAGE = OPTIONS["package"]
DATABASE = {"NAME": "postgres", "USER": "postgres", "HOST": "127.0.0.1", "PORT": OPTIONS["port"]}
settings.configure(
    INSTALLED_APPS=[PACKAGE],
    DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", **DATABASE}},
    SECRET_KEY="only for tests",
    CELERY_OUTBOX_APP="outbox_app.app",
    MONITORING_METRICS_ENABLED=False,
    JAIMINHO_CONFIG={"PERSIST_ALL_EVENTS": True, "PUBLISH_STRATEGY": "keep-order"},
)
django.setup()
if PACKAGE == "jaiminho":
    from jaiminho.send import save_to_outbox

    RELAY = "events_relay --run-in-loop --loop-interval 0.2"
    app = Celery("outbox_app", broker=BROKER_URL)
else:
    from django_celery_outbox import OutboxCelery

    RELAY = "celery_outbox_relay --idle-time 0.2 --stale-timeout-seconds 1 --broker-outage-cooldown 0.3"
    app, save_to_outbox = OutboxCelery("outbox_app", broker=BROKER_URL), lambda function: function
sybline.celery.setup(app)
account = ContextVar("account")  # As a middleware would set it.


@app.task(name="invoice", bind=True, tenant=lambda order: account.get(), unique=True)
def invoice(self, order):
    if order == 0 and not self.request.retries:
        raise self.retry(countdown=0.1)
    mail.delay(order)


@app.task(name="mail", bind=True, queue="mail")
def mail(self, order):
    note("mails", [order, self.request.get("x-sybline-group")])


@save_to_outbox
def send_invoice(order):
    account.set("acme")
    invoice.delay(order)


def die(**_):
    os.kill(os.getpid(), signal.SIGKILL)


def serve(orders):
    """Roll one transaction back, and die right after the commit of another."""
    call_command("migrate", verbosity=0, skip_checks=True)
    with suppress(LookupError), transaction.atomic():
        send_invoice(-1)
        raise LookupError
    with transaction.atomic():
        transaction.on_commit(die)
        for order in range(orders):
            send_invoice(order)


def relay(dies_at=None):
    """Run the relay. It can die between a task's confirm and its own record of that."""

    def on_confirmed(**_):
        note("confirms")
        if len(noted("confirms")) == dies_at:
            die()

    signals.before_task_publish.connect(lambda **_: note("attempts"), weak=False)
    signals.after_task_publish.connect(on_confirmed)
    call_command(*RELAY.split())
