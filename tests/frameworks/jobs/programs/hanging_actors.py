"""A dramatiq application whose actors retry and hang, for the runbooks."""

import os
import time

import dramatiq
from job_notes import note

from sybline.dramatiq import SyblineBroker

dramatiq.set_broker(SyblineBroker(url=os.environ["BROKER_URL"], history="1d"))


@dramatiq.actor(queue_name="reports", max_retries=1, min_backoff=1, max_backoff=10)
def send_invoice():
    raise KeyError("id")


@dramatiq.actor(queue_name="reports")
def hang():
    note("hang")
    time.sleep(3600)
