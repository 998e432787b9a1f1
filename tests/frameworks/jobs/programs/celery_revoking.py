"""Tasks that are revoked in each of their states. `plain` is a sender without `setup`."""

import os

from celery import Celery, chord, group, signals  # noqa: F401 - the tests' programs use it
from job_notes import note, wait_for_file

import sybline.celery

plain = Celery(broker=os.environ["BROKER_URL"], set_as_current=False, task_default_queue="jobs")
app = Celery(broker=os.environ["BROKER_URL"], backend=os.environ.get("RESULTS_URL"), task_default_queue="jobs")
sybline.celery.setup(app, **({} if "RESULTS_URL" in os.environ else {"results": "1h"}))
app.conf.worker_cancel_long_running_tasks_on_connection_loss = "NO_RESUMING" in os.environ
app.conf.worker_pool_start_method = "spawn" if "SPAWN" in os.environ else "fork"


@app.task(bind=True)
def work(self, name, then="", gate="go-on"):
    note("ran", name)
    if then:
        wait_for_file(gate)
    if then == "report":
        self.update_state(state="PROGRESS")
    if then == "retry":
        raise self.retry(countdown=0)
    if then == "fail":
        raise LookupError(name)
    if then == "replace":
        raise self.replace(job("replacing") | job("replacing-too"))
    if then == "send-canvas":
        chord([job("new-1") | job("new-2"), job("new-3")], job("new-4")).delay()
    if then == "send":
        work.apply_async(["sent-again"], task_id="sent-by-a-task", headers=self.request.headers)


@app.task
def on_error(request, *_):
    note("errback", request.id)


@signals.task_revoked.connect
def on_revoked(request, terminated, signum, **_):
    note("revoked", request.id, *([int(signum)] if terminated else []))


def job(name, then="", gate="go-on", **options):
    return work.si(name, then, gate).set(task_id=name, **options)


def print_states(names):
    print(*(app.AsyncResult(each).state for each in names.split()))
