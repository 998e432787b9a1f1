"""An application on a made-up release of Celery, which may have changed a method that `setup` overrides."""

import celery
from celery.worker.request import Request
from observing import BROKER_URL, IS_CONVERTED, OPTIONS, note

celery.__version__ = "5.99.0"
if OPTIONS["release"] == "changed":
    Request.on_timeout = lambda self, reason, soft, timeout: None
    Request.on_timeout.__module__ = Request.__module__

app = celery.Celery(broker=BROKER_URL, broker_transport_options={"confirm_publish": True})
if IS_CONVERTED:
    import sybline.celery

    sybline.celery.setup(app)


@app.task
def work():
    note("_ran")


work.delay()
