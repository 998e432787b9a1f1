"""Sends a job with a tenant to the broker at the given URL, and runs it in a worker."""

import queue
import sys

import dramatiq

from sybline.dramatiq import SyblineBroker

broker, done = SyblineBroker(url=sys.argv[1]), queue.SimpleQueue()


@dramatiq.actor(broker=broker, tenant="account")
def sync(account):
    done.put(account)


sync.send("acme")
worker = dramatiq.Worker(broker, worker_threads=1, worker_timeout=100)
worker.start()
print(done.get(timeout=60))
worker.stop()
