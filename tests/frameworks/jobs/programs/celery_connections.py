"""Tasks that block the worker's loop, or end one of its connections as a load balancer would."""

import os
import socket
from contextlib import suppress

from amqp import ConsumerCancelled
from celery import Celery, signals
from celery.worker.consumer import Control
from job_notes import note, wait_for_file

import sybline.celery
from sybline.celery.application.workers import job_queues

job_queues.RETRY_S = 0.5
app = Celery(broker=os.environ["BROKER_URL"])
sybline.celery.setup(app)
app.conf.update(task_default_queue="jobs", broker_heartbeat=int(os.environ.get("HEARTBEAT_S", "60")))
consumers = []


@signals.worker_ready.connect
def on_ready(sender, **_):
    consumers.append(sender)
    note("ready")


@signals.task_received.connect
def block_loop(request, **_):
    if request.args[0] == "blocking":
        note("blocked")
        while not os.path.exists("unblocked"):
            sum(range(100_000))  # Unlike a sleep, this lets no greenlet run.


@signals.task_received.connect
def swallow_cancellation(request, sender, **_):
    if request.args[0] == "swallowing" and not sender.restart_count:
        note("reading")
        with suppress(ConsumerCancelled):  # So does Celery's first read, which lasts only a moment.
            while True:
                sender.connection.drain_events()


@app.task
def held(name):
    note("start", name)
    wait_for_file(name)


@app.task
def cut(which):
    [consumer] = consumers
    [control] = [each for each in consumer.steps if isinstance(each, Control)]
    connections = {
        "control": control.box.node.channel.connection,
        "events": consumer.event_dispatcher.connection.connection,
        "tasks": consumer.connection.connection,
    }
    connections[which].sock.shutdown(socket.SHUT_RDWR)
