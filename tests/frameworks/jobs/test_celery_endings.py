"""A revoked task does not run on any worker, and a task that is given up has a result."""

import subprocess
from pathlib import Path

import pytest

from tests.support.cluster import ADMIN, ADMIN_PASSWORD, SYBLINE, Cluster
from tests.support.job_apps import JobApp, serving_jobs
from tests.support.waiting import HANG_S

pytestmark = [pytest.mark.integration, pytest.mark.slow]
WORKER = ("celery", "-A", "celery_endings:app", "worker", "-c", "2", "--without-mingle", "--without-gossip")
WITHOUT_WORKERS = """
for each in (later("id"), later("stamp", {"campaign": ["spring", "fall"]}), later("kept", {"campaign": "winter"})):
    each.delay()
later("plain").delay(), later("destination").delay()
(later("first") | work.si("link").set(task_id="link")).delay()
with app.connection_for_write() as own:
    app.control.revoke([str(each) for each in range(2500)] + ["id", "link", "reused"], connection=own)
app.control.revoke_by_stamped_headers({"campaign": "fall"})
app.control.revoke(plain.send_task(work.name, ["plain-countdown"], queue="jobs", countdown=1).id)
later("reused", {"campaign": "fall"}).delay()
work.delay("ready")
"""
WITHOUT_SETUP = "plain.control.revoke('plain'); plain.control.revoke('destination', destination=['celery@other'])"


def run_command(address: str, line: str) -> None:
    login = {"SYBLINE_URL": f"sybline://{ADMIN}@{address}", "SYB_PASSWORD": ADMIN_PASSWORD}
    subprocess.run([SYBLINE, *line.split()], input=ADMIN_PASSWORD.encode(), env=login, timeout=HANG_S, check=True)


async def test_revoked_countdown_does_not_run_after_all_workers_were_replaced(tmp_path: Path) -> None:
    async with serving_jobs(tmp_path, "celery_endings") as (admin, broker, address):
        run_command(address, "users create shop --celery=jobs --new-password-file=/dev/stdin")
        (tmp_path / "shop").mkdir()
        with JobApp(tmp_path / "shop", "celery_endings", admin.url.replace(f"//{ADMIN}:", "//shop:")) as app:
            await app.run(WITHOUT_WORKERS)
            app.start_worker(*WORKER)
            await app.wait(lambda: app.notes("ran"), "the first worker runs")
            await app.run(WITHOUT_SETUP)
            await app.wait(lambda: app.run("print(app.AsyncResult('destination').ready() or '')"), "they are cancelled")
            await app.stop_worker()
            run_command(address, "queues run-now jobs --job=celery_endings.work --yes")
            app.start_worker(*WORKER)
            await app.wait_until_empty(broker)
            assert sorted(app.notes("ran")) == [("first",), ("kept",), ("ready",), ("reused",)]
            await app.wait(lambda: app.run("print(app.AsyncResult('link').ready() or '')"), "the link has ended")
            assert (await app.run("print_states('id stamp plain destination link')")).split() == ["REVOKED"] * 5


GIVEN_UP = """
for name, first in {
    "requeued": reject.s(True),
    "rejected": reject.s(False),
    "unknown": plain.signature("missing", headers={"x-sybline-unknown-ms": 900_000}, queue="jobs"),
}.items():
    (first.set(task_id=name).on_error(on_error.s()) | work.si(name).set(task_id=name + "-next")).delay()
work.apply_async(["pickled"], task_id="pickled", serializer="pickle")
with app.producer_or_acquire() as producer:
    headers = {"id": "garbled", "task": work.name}
    producer.publish(b"{", "jobs", headers=headers, content_type="application/json", content_encoding="utf-8")
"""


async def test_task_that_is_given_up_has_a_result(tmp_path: Path) -> None:
    async with serving_jobs(tmp_path, "celery_endings") as (app, broker, _):
        await app.run(GIVEN_UP)
        app.start_worker(*WORKER)
        await app.wait_until_empty(broker)
        names = "requeued requeued-next rejected rejected-next unknown unknown-next pickled garbled"
        assert (await app.run(f"print_states({names!r})")).split() == ["FAILURE"] * 8
        assert sorted(app.notes("errback")) == [
            ("rejected", "Reject"),
            ("requeued", "Reject"),
            ("unknown", "NotRegistered"),
        ]
        assert (await broker.queue_info("jobs-dlq")).ready == 5


async def test_chain_continues_after_an_outage(tmp_path: Path) -> None:
    with (
        Cluster(tmp_path / "cluster", members=1, amqp=True) as cluster,
        JobApp(tmp_path, "celery_endings", cluster.amqp_url(1)) as app,
    ):
        await cluster.start_and_wait()
        app.start_worker(*WORKER)
        await app.run("(work.si('held') | work.si('next').set(task_id='next')).delay()")
        await app.wait(lambda: app.notes("ran"), "the first link runs")
        cluster.kill_all()
        (tmp_path / "go-on").touch()
        await app.wait(lambda: app.log.count("until the broker is back") > 1, "the send waits")
        assert await app.run("print_states('next')") == "PENDING"
        await cluster.start_and_wait()
        await app.wait(lambda: ("next",) in app.notes("ran"), "the next link runs")
