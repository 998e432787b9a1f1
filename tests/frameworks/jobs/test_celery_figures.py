"""The figures of real Celery workers are exact, and name the member whose part a failover has taken."""

from collections import Counter
from urllib.parse import quote

import pytest

import sybline
from sybline.v1 import queues_pb2 as pb
from tests.support.admin_cli import ask
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, STEADY, Cluster
from tests.support.job_apps import JobApp

pytestmark = [pytest.mark.integration, pytest.mark.slow]
INVOICE = "facturación.tasks.render_and_send_monthly_invoice"
ROUND = {"shop.tasks.charge": (0, 0, 4), "shop.tasks.sync": (4, 8, 0), INVOICE: (4, 0, 0)}
WORKER = "celery -A timed_app worker -c 2 --without-mingle --without-gossip --without-heartbeat"


async def test_counts_are_exact_across_a_failover(tmp_path):
    with Cluster(tmp_path / "cluster", members=3, amqp=True, settings=STEADY) as cluster:
        leader = await cluster.start_and_wait()
        serving, asked = (each for each in cluster.members if each != leader)
        url = f"sybline://{ADMIN}:{quote(ADMIN_PASSWORD)}@{cluster[serving].address}"

        async def read():
            return await ask(cluster[asked].address, "Queues.ListJobFigures", pb.ListJobFiguresRequest())

        async def has(rounds, kind=None):
            listed = await read()
            counts = {each.job: (each.done, each.retried, each.failed) for each in listed.jobs}
            gaps = [(each.kind, each.member) for each in listed.gaps if each.member]
            is_exact = counts == {name: tuple(rounds * count for count in each) for name, each in ROUND.items()}
            return is_exact and gaps == ([(kind, leader)] if kind else [])

        async def has_figures():
            return (await read()).queues

        async with sybline.connect(url) as broker:
            with JobApp(tmp_path, "timed_app", cluster.amqp_url(serving)) as app:
                app.start_worker(*WORKER.split())
                await app.wait(has_figures, "the worker has turned the figures on")
                await app.run("send()")
                await app.wait(lambda: has(1), "the first round is counted")
                await broker.update_queue("jobs", paused=True)
                await app.run("send()")
                cluster[leader].kill()
                await broker.update_queue("jobs", paused=False)
                await app.wait(lambda: has(2, "member_missing"), "both rounds are counted, without the old leader")
                await cluster.restart(leader)
                await app.wait(lambda: has(2, "member_started"), "the old leader has reported its start")
                request = pb.FindJobRunsRequest(name="jobs", page_size=100)
                history = await ask(cluster[leader].address, "Queues.FindJobRuns", request)
                assert Counter(each.outcome for each in history.runs) == {"done": 16, "retried": 16, "failed": 8}
                assert all(each.worker.startswith("celery@") for each in history.runs)
                jobs = {each.job: each for each in (await read()).jobs}
                assert (jobs[INVOICE].run.count, jobs[INVOICE].wait.count) == (8, 8)
                assert jobs[INVOICE].run.p50_ms >= 290  # A busy machine only adds to it.
                print({name: (each.wait.p50_ms, each.run.p50_ms, each.run.p95_ms) for name, each in jobs.items()})
