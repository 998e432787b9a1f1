"""A Celery application with its defaults, with the settings of the tutorial, or with `setup`."""

from celery import Celery

from tests.frameworks.workers.programs import jobs

app = Celery("matrix", broker=jobs.setting("URL"))
app.conf.task_default_queue = jobs.setting("QUEUE")
if jobs.setting("SETTINGS") == "tutorial":
    app.conf.update(
        broker_transport_options={"confirm_publish": True}, task_acks_late=True, worker_prefetch_multiplier=1
    )
if jobs.setting("SETTINGS") == "setup":
    import sybline.celery

    sybline.celery.setup(app)


@app.task(name="job")
def run(job: str) -> None:
    jobs.run(job)
