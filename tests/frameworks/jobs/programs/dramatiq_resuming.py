"""Actors that run until the test lets them end."""

import os

import dramatiq
from dramatiq.results import Results
from dramatiq.results.backends import StubBackend
from job_notes import note, wait_for_file

from sybline.dramatiq import SyblineBroker
from sybline.jobs import orphans


class Notes(Results):
    def after_worker_boot(self, broker, worker):
        note("ready")

    def after_nack(self, broker, message):
        note("errback", type(message._exception).__name__)


orphans.POLL_S, dramatiq.worker.CONSUMER_RESTART_DELAY_SECS = 0.2, 0.5
broker = SyblineBroker(
    url=os.environ["BROKER_URL"],
    history="1h",
    queues={"jobs": {"max_attempts": int(os.environ.get("ATTEMPTS", "1"))}},
    silence_timeout=3,
    resume_grace=os.environ.get("GRACE"),
)
broker.add_middleware(Notes(backend=StubBackend()))
dramatiq.set_broker(broker)


@dramatiq.actor(queue_name="jobs", max_retries=0)
def held(name):
    note("start", name)
    wait_for_file(name)
    note("end", name)
    if name == "failing":
        raise LookupError("no such order")


send = held.send
