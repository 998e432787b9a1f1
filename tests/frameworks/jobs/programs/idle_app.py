"""An application with `setup` whose task does nothing."""

import os

from celery import Celery

import sybline.celery

app = Celery("shop", broker=os.environ["BROKER_URL"])
sybline.celery.setup(app)
app.conf.update(task_default_queue="jobs", worker_proc_alive_timeout=60)


@app.task(name="shop.tasks.send_invoice", tenant="account")
def send_invoice(account):
    pass
