"""An application that passes its own options to `apply_async` and reads them from the request, as Nautobot does."""

from celery import Celery
from observing import BROKER_URL, note

import sybline.celery

OPTIONS = {"nautobot_job_user_id": "7", "nautobot_job_profile": False}

app = Celery("options_app", broker=BROKER_URL)
sybline.celery.setup(app)


@app.task(bind=True)
def job(self, name):
    note("options", [name, {key: value for key, value in self.request.properties.items() if key in OPTIONS}])


def send():
    job.apply_async(["now"], **OPTIONS)
    job.apply_async(["later"], countdown=0.1, **OPTIONS)
    app.send_task(job.name, ["by name"], **OPTIONS)
