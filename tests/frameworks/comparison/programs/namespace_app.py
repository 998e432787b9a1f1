"""An application that has one setting in its namespace, as Django's have, and also assigns it."""

from types import SimpleNamespace

from celery import Celery
from observing import BROKER_URL, note

import sybline.celery

app = Celery(broker=BROKER_URL)
app.config_from_object(SimpleNamespace(CELERY_BROKER_TRANSPORT_OPTIONS={"send_timeout": 60}), namespace="CELERY")
sybline.celery.setup(app)


def send_with_both():
    app.send_task("job")  # This loads the settings.
    app.conf.broker_transport_options = {"send_timeout": -1}
    try:
        app.send_task("job")
    except ValueError:
        note("sends that have read the assigned setting")
