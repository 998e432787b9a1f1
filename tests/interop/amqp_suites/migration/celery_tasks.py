"""A Celery application with a topic exchange, whose task retries once. CELERY_BROKER_URL names the worker's broker."""

from pathlib import Path

from celery import Celery, Task
from kombu import Exchange, Queue

QUEUE = "celery"

app = Celery("migrated", set_as_current=False)
app.conf.update(
    broker_transport_options={"confirm_publish": True},
    task_acks_late=True,
    task_queues=[Queue(QUEUE, Exchange("celery", "topic"), "#")],
    worker_enable_remote_control=False,
)


@app.task(name="touch", bind=True, shared=False)
def touch(task: Task, path: str) -> None:
    if not task.request.retries:
        raise task.retry(countdown=0)
    Path(path).touch()
