"""A project's tests that pass with the fixtures of the last release too."""

import pytest
from celery import Celery
from celery.contrib.testing.worker import start_worker
from observing import note

import sybline.celery

pytest_plugins = ["sybline.testing.fixtures"]
sybline.celery.setup(app := Celery("project"))


@app.task(name="project.mail", queue="mail")
def mail(): ...


@app.task(name="project.follow_up")
def follow_up():
    mail.delay()


@app.task(name="project.plan", queue="mail")
def plan():
    for _ in range(2):
        follow_up.apply_async(countdown=3600)


@app.task(name="project.poll", queue="mail")
def poll():
    for _ in range(2):
        poll.apply_async(countdown=3600)


@pytest.fixture
def broker(sybline_vhost, request):
    sybline_vhost.use_celery(app)
    failed = request.session.testsfailed
    yield sybline_vhost
    note(request.node.name.replace("_", " "), "passed" if request.session.testsfailed == failed else "failed")


def test_of_jobs_that_collect_in_another_queue(broker):
    with start_worker(app, perform_ping_check=False, shutdown_timeout=30):
        mail.delay()
        follow_up.apply_async(countdown=1.5)
        broker.wait_for_jobs(mail.name, count=2, timeout=4)


def test_with_a_routed_job_beside_a_scheduled_one(broker):
    with start_worker(app, perform_ping_check=False, shutdown_timeout=30):
        follow_up.apply_async(countdown=3600)
        plan.delay()
        broker.wait_for_jobs(count=3, timeout=12)


def test_with_a_routed_job_that_sends_itself_beside_another_services_job(broker):
    with start_worker(app, perform_ping_check=False, shutdown_timeout=30):
        with Celery("billing", broker=app.conf.broker_url, set_as_current=False) as other:
            other.send_task("billing.charge", queue="billing")
        poll.delay()
        broker.wait_for_jobs(poll.name, count=2, timeout=12)


def test_of_another_services_task(broker):
    assert broker.jobs("charge_card") == []
