"""Records what the Celery transport `sybline://` of release 0.11.0 asks of a member, as `calls.jsonl`.

Run it with that release's Python: `python record.py sybline://USER:PASSWORD@ADDRESS > calls.jsonl`.
"""

import json
import sys
import uuid
from datetime import UTC, datetime
from functools import partial

from celery import Celery, chain
from kombu import Exchange, Queue
from sybline.celery.transport.publishing import Publisher

import sybline.celery
from sybline.client.blocking import BlockingBroker

FAR = datetime(2100, 1, 1, tzinfo=UTC)
QUEUES = [Queue("celery", max_priority=9), Queue("mail", Exchange("tasks", "topic"), "mail.*")]


def record(method):
    original = getattr(BlockingBroker, method)

    def call(self, *values, **options):
        result = original(self, *values, **options)
        print(json.dumps([method, values, options], default=bytes.decode))
        return result

    setattr(BlockingBroker, method, call)


def note(text): ...


Publisher._publish_together = lambda *_: {}  # That would publish past the recorded method.
for each in ("create_queue", "create_exchange", "bind", "publish"):
    record(each)
plain, own = (Celery(broker=sys.argv[1], task_queues=QUEUES, backend="cache+memory://") for _ in range(2))
sybline.celery.setup(own)
for app in (plain, own):
    app.amqp.create_task_message = partial(app.amqp.as_task_v2, origin="sender")  # It would name this host.

plain.send_task("note", ["plain"], task_id="plain")
plain.send_task("note", ["compressed"], compression="zlib")
plain.send_task("note", [b"\xff pickled"], serializer="pickle")
plain.send_task("retried", ["routed"], exchange="tasks", routing_key="mail.send", queue="mail")
plain.send_task("note", ["too early"], eta=FAR, task_id="too early", nautobot_job_profile=True)
plain.send_task("note", ["expired"], expires=datetime(2020, 1, 1, tzinfo=UTC))
unique = own.task(note, name="note", shared=False, unique=True, tenant="text")
unique.apply_async(["acme"], priority=7, expires=FAR, nautobot_job_user_id=uuid.UUID(int=7))
own.send_task("note", ["countdown"], countdown=60)
own.send_task("retried", ["retried"])
chain(own.signature("note", ["first link"]), own.signature("note", ["second link"], immutable=True)).delay()
own.send_task("failing", ["failing"], task_id="failing")
own.send_task("unknown", ["unknown"], task_id="unknown", compression="zlib", nautobot_job_profile=True)
own.send_task("note", ["revoked"], task_id="revoked").revoke()
plain.conf.task_protocol = 1
plain.amqp.create_task_message = plain.amqp.as_task_v1
plain.send_task("note", ["protocol 1"])
