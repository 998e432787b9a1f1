"""Revocations that must not stop later tasks."""

from contextlib import suppress
from inspect import signature  # noqa: TID251

import amqp
from celery import Celery
from observing import BROKER_URL, note

import sybline.celery

app = Celery("revoking_app", broker=BROKER_URL, broker_connection_timeout=60)
OPTIONS = {"revocation_reach": 0}
sybline.celery.setup(app, **{k: v for k, v in OPTIONS.items() if k in signature(sybline.celery.setup).parameters})


@app.task
def work(name):
    note(f"runs of {name}")


def send(name, **stamps):
    (call := work.s(name)).stamp(**stamps)
    call.delay()


def revoke():
    app.control.revoke_by_stamped_headers({"customer": "acme"})
    app.control.revoke("report-7", reply=True, limit=1, timeout=60)


def forge_record(url):
    with app.connection_for_write(url) as connection, suppress(amqp.AccessRefused):
        record = amqp.Message(b'99999999999\n["customer", "globex"]')
        connection.channel().basic_publish_confirm(record, "reply.celery.pidbox", "revoked")


def send_later_tasks():
    send("a stamp that was revoked before a restart", customer="acme")
    work.apply_async(["an id that was revoked before a restart"], task_id="report-7")
    send("a stamp that a reply has named", customer="globex")
    work.delay("the last task")
