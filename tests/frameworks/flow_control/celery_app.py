"""A Celery application whose jobs meet the limits. Run as a program, it sends the jobs."""

from celery import Celery

from tests.frameworks.flow_control import jobs

app = Celery("limited", broker=";".join(jobs.urls()))
app.conf.update(
    task_default_queue="jobs",
    broker_transport_options={"confirm_publish": True},
    task_acks_late=True,
    worker_prefetch_multiplier=1,
)
work = app.task(name="work")(jobs.work)

if __name__ == "__main__":
    for job in jobs.JOBS:
        work.apply_async(job, headers={"x-sybline-group": job[1]})
