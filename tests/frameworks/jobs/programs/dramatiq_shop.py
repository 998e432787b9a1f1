"""Actors that fail, hang and succeed."""

import os
import time

import dramatiq

from sybline.dramatiq import SyblineBroker

dramatiq.set_broker(SyblineBroker(url=os.environ["BROKER_URL"], history="1d"))


@dramatiq.actor(queue_name="jobs", max_retries=1, min_backoff=10, max_backoff=10)
def send_invoice(order):
    return {}["address"]


@dramatiq.actor(queue_name="jobs", min_backoff=3_600_000)
def call_partner():
    raise ConnectionError("the partner is down")


@dramatiq.actor(queue_name="jobs", tenant="merchant")
def sync_stock(merchant, seconds):
    time.sleep(seconds)
