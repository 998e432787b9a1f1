"""Sends healthy jobs to two queues and one that kills its whole worker, and starts workers until it is stopped.

The arguments are the framework and the broker's URL. Workers are forked, which spares each of them the imports.
With a third argument, a plain sender first adds jobs that wait an hour in the worker. With "plain", that is plain too.
"""

import os
import signal
import sys
import time

import dramatiq
from celery import Celery
from dramatiq.brokers.rabbitmq import RabbitmqBroker

from sybline.celery import setup
from sybline.dramatiq import SyblineBroker

JOBS = ["long", 0, 1, "poison", *range(2, 15)]
COUNTDOWNS = range(5 if sys.argv[3:] else 0)
IS_PLAIN = "plain" in sys.argv


def work(job):
    if job == "poison":
        os.killpg(0, signal.SIGKILL)
    time.sleep(1 if job == "long" else 0.1)


def run_dramatiq(url, jobs):
    broker = SyblineBroker(url=url, resume_grace=0)
    actor = dramatiq.actor(work, broker=broker, queue_name="q")
    other = dramatiq.actor(work, broker=broker, queue_name="long", actor_name="other")
    for _ in COUNTDOWNS if jobs else ():
        RabbitmqBroker(url=url, confirm_delivery=True).enqueue(actor.message("countdown"), delay=3_600_000)
    for job in jobs:
        (other if job == "long" else actor).send(job)
    dramatiq.Worker(broker, worker_threads=8).start()
    signal.pause()


def run_celery(url, jobs):
    app = Celery(broker=url, task_default_queue="q", worker_enable_remote_control=False)
    if IS_PLAIN:
        app.conf.task_acks_late = True
    else:
        setup(app, resume_grace=0)
    task = app.task(work)
    sender = Celery(broker=url, task_default_queue="q", set_as_current=False)
    for _ in COUNTDOWNS if jobs else ():
        sender.send_task(task.name, ["countdown"], countdown=3_600)
    for job in jobs:
        task.apply_async([job], queue="long" if job == "long" else "q")
    app.worker_main(
        ["--quiet", "worker", "-c4", "-Qlong,q", "--without-gossip", "--without-mingle", "--without-heartbeat"]
    )


def supervise(run, url):
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    for life in range(12):
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])  # Python ignores an exit inside the hooks of a fork.
        if not (worker := os.fork()):
            os.setpgid(0, 0)
            signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGTERM])
            run(url, [] if life else JOBS)
            return
        os.setpgid(worker, worker)
        try:
            signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGTERM])
            os.waitpid(worker, 0)
        except SystemExit:
            os.killpg(worker, signal.SIGKILL)
            raise
        print("a worker has died", flush=True)


if __name__ == "__main__":
    supervise({"dramatiq": run_dramatiq, "celery": run_celery}[sys.argv[1]], sys.argv[2])
