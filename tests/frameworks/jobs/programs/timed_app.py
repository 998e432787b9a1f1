"""An application with `setup` whose tasks take known times."""

import os
import time

from celery import Celery

import sybline.celery

app = Celery("shop", broker=os.environ["BROKER_URL"])
sybline.celery.setup(app, history="1d")
app.conf.update(task_default_queue="jobs", worker_proc_alive_timeout=60)


@app.task(name="facturación.tasks.render_and_send_monthly_invoice")
def invoice():
    time.sleep(0.3)


@app.task(name="shop.tasks.charge")
def charge(order):
    raise ConnectionError(f"no route to the bank for order {order}")


@app.task(name="shop.tasks.sync", bind=True)
def sync(self):
    if self.request.retries < 2:
        raise self.retry(countdown=0.1)


def send():
    for order in range(4):
        invoice.delay()
        charge.delay(order)
        sync.delay()
