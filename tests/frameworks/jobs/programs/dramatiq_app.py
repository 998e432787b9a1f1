"""A dramatiq application with tenants and unique jobs."""

import os

import dramatiq
from job_notes import note

from sybline.dramatiq import SyblineBroker

dramatiq.set_broker(SyblineBroker(url=os.environ["BROKER_URL"]))


@dramatiq.actor(queue_name="jobs", tenant="account", unique=True, max_retries=2, min_backoff=50)
def work(name, account=None):
    note("start", name)
    if name == "parent":
        work.send_with_options(args=("child",), delay=50)
    if name == "child" and not os.path.exists("repaired"):
        raise LookupError("no such account")


@dramatiq.actor(queue_name="jobs", unique="account", debounce="1h")
def debounced(name, account):
    note("debounced", name)
