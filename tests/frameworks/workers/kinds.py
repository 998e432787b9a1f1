"""The workers of the matrix: how each is started, and how it is sent a job."""

import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from itertools import product

import pika
from celery import Celery

import sybline
from tests.support.cluster import ROOT, Member

PROGRAMS = "tests.frameworks.workers.programs"
PACKAGES = ROOT / "build" / "workers"  # `make test SUITE=workers` installs dramatiq and nameko there.
_INSTALLED = {"PYTHONPATH": f"{PACKAGES}:{ROOT}"}
# The columns of the manual's table.
RESUMING, CELERY_SETUP, SYBLINE_BROKER, TASKIQ, DJANGO, CELERY_AMQP, OTHER_AMQP, EARLY_ACKS = range(8)


@dataclass(frozen=True)
class Kind:
    name: str
    column: int
    scheme: str
    arguments: tuple[str, ...]  # of Python
    send: Callable[[str, str, str], None]  # It takes a URL, a queue and a job.
    environment: Mapping[str, str] = field(default_factory=dict)
    own_queue: str = ""
    has_supervisor: bool = False  # A child has the connections, and works on without the first process.
    slots: int = 2

    @property
    def queue(self) -> str:
        return self.own_queue or self.name

    def address_at(self, member: Member) -> str:
        return f"127.0.0.1:{member.amqp_port}" if self.scheme == "amqp" else member.address


def _send_to_celery(url: str, queue: str, job: str, task: str = "job", **settings: object) -> None:
    with Celery(broker=url, set_as_current=False) as app:
        app.conf.update(task_default_queue=queue, broker_transport_options={"confirm_publish": True}, **settings)
        with app.connection_for_write() as connection:
            app.send_task(task, (job,), connection=connection)


def _send_to_django(url: str, queue: str, job: str) -> None:
    _send_to_celery(url, queue, job, "__main__.run", task_queue_max_priority=200)


def _publish(url: str, queue: str, body: str) -> None:
    with pika.BlockingConnection(pika.URLParameters(url)) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        properties = pika.BasicProperties(content_type="application/json", content_encoding="utf-8", headers={})
        channel.basic_publish("", queue, body.encode(), properties, mandatory=True)


def _send_to_dramatiq(url: str, queue: str, job: str) -> None:
    message = {"queue_name": queue, "actor_name": "job", "args": [job], "kwargs": {}, "options": {}}
    _publish(url, queue, json.dumps(message | {"message_id": job, "message_timestamp": 0}))


def _send_to_nameko(url: str, queue: str, job: str) -> None:
    _publish(url, queue, json.dumps(job))


def _send_with_client(url: str, queue: str, job: str) -> None:
    with sybline.connect(url).blocking() as broker:
        broker.publish(queue, job.encode())


def _send_to_taskiq(url: str, queue: str, job: str) -> None:
    message = {"task_id": job, "task_name": "job", "labels": {}, "args": [job], "kwargs": {}}
    with sybline.connect(url).blocking() as broker:
        broker.publish(queue, json.dumps(message).encode(), {"task_id": job, "task_name": "job"})


def _celery(pool: str, settings: str) -> Kind:
    name = f"celery-{pool}-{settings}"
    column = {"defaults": EARLY_ACKS, "tutorial": CELERY_AMQP, "setup": CELERY_SETUP}[settings]
    slots = 1 if pool == "solo" else 2
    worker = ("worker", "--pool", pool, "--concurrency", str(slots), "--hostname", name, "--loglevel", "INFO")
    if pool == "gevent" and settings != "setup":  # As docs/celery.md advises.
        worker += ("--without-heartbeat",)
    arguments = ("-m", "celery", "--app", f"{PROGRAMS}.celery_app", *worker)
    environment = {"WORKER_SETTINGS": settings, "C_FORCE_ROOT": "1"}
    return Kind(name, column, "amqp", arguments, _send_to_celery, environment, slots=slots)


def _dramatiq(name: str, column: int, settings: str) -> Kind:
    arguments = ("-m", "dramatiq", f"{PROGRAMS}.dramatiq_app", "--processes", "1", "--threads", "2")
    environment = _INSTALLED | {"WORKER_SETTINGS": settings}
    return Kind(name, column, "amqp", arguments, _send_to_dramatiq, environment, has_supervisor=True)


KINDS = {
    each.name: each
    for each in (
        *(_celery(*each) for each in product(("prefork", "gevent"), ("defaults", "tutorial"))),
        *(_celery(pool, "setup") for pool in ("prefork", "gevent", "threads", "solo")),
        _dramatiq("dramatiq", OTHER_AMQP, "defaults"),
        _dramatiq("dramatiq-setup", SYBLINE_BROKER, "setup"),
        Kind(
            name="nameko",
            column=OTHER_AMQP,
            scheme="amqp",
            arguments=("-m", f"{PROGRAMS}.nameko_app"),
            send=_send_to_nameko,
            environment=_INSTALLED,
            own_queue="evt-shop-job--orders.run",
        ),
        Kind(
            name="taskiq",
            column=TASKIQ,
            scheme="sybline",
            arguments=("-m", "taskiq", "worker", f"{PROGRAMS}.taskiq_app:broker", "-w1", "--max-async-tasks=2"),
            send=_send_to_taskiq,
            has_supervisor=True,
        ),
        Kind("django", DJANGO, "amqp", ("-m", f"{PROGRAMS}.django_app"), _send_to_django),
        Kind("get-loop", OTHER_AMQP, "amqp", ("-m", f"{PROGRAMS}.get_loop"), _publish),
        Kind("process-pool", RESUMING, "sybline", ("-m", f"{PROGRAMS}.process_pool"), _send_with_client),
    )
}
