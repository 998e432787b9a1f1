"""Real workers that serve three queues, with limits in their code. `make test SUITE=jobs` runs every variant."""

import asyncio
import json
import os
from pathlib import Path
from typing import Any

import pytest

import sybline
from sybline.v1 import queues_pb2
from tests.frameworks.flow_control.bounds import needed_burst, peak_concurrency
from tests.support.admin_cli import ask
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.job_apps import JobApp, serving_jobs
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.integration, pytest.mark.slow]

IS_WHOLE = "JOBS_PYTHON" in os.environ
QUEUES = ("urgent", "mail", "jobs")


def write_setup(app: JobApp, **options: Any) -> None:
    (app.directory / "setup.json").write_text(json.dumps(options))


async def start(app: JobApp, flags: str) -> None:
    before = len(app.notes("ready"))
    app.start_worker(*f"celery -A slots_app worker --without-mingle --without-gossip {flags}".split())
    await app.wait(lambda: len(app.notes("ready")) > before, "the worker is ready")


async def wait_for_starts(app: JobApp, count: int) -> list[str]:
    await app.wait(lambda: len(app.notes("start")) >= count, f"{count} tasks have started")
    return [name for name, _ in app.notes("start")]


async def count_unacked(broker: sybline.Broker) -> int:
    return sum([(await broker.queue_info(queue)).leased for queue in QUEUES])


async def list_consumers(address: str, queue: str) -> Any:
    request = queues_pb2.GetQueueRequest(name=queue, with_consumers=True)
    return (await ask(address, "Queues.GetQueue", request)).queue.consumers


@pytest.mark.parametrize("pool", ["prefork", "threads", "gevent"] if IS_WHOLE else ["prefork"])
async def test_worker_holds_one_task_for_its_slot_and_takes_the_most_urgent(tmp_path: Path, pool) -> None:
    async with serving_jobs(tmp_path, "slots_app") as (app, broker, address):
        write_setup(app, queue_order=QUEUES, queues={"urgent": {"max_unacked": 1}, "mial": {}})
        await app.run("send(*['jobs', 'mail', 'urgent'] * 2, gate='open')")
        await start(app, f"-P {pool} -c 1 -Q jobs,mail --without-heartbeat")
        await wait_for_starts(app, 1)
        await app.run("assert app.control.add_consumer('urgent', reply=True, limit=1, timeout=30)")
        await app.wait(lambda: list_consumers(address, "urgent"), "the added queue is consumed")
        assert await count_unacked(broker) == 1
        assert (await broker.queue_info("urgent")).effective_options.max_unacked == 1
        (tmp_path / "open").touch()
        assert await wait_for_starts(app, 6) == ["mail", "urgent", "urgent", "mail", "jobs", "jobs"]
        await app.run("for _ in range(9): limited.apply_async(queue='mail')\nsend('jobs')")
        await wait_for_starts(app, 7)  # The tasks that wait for Celery's own limit hold back only their queue.
        assert app.notes("own")
        assert "names the queue mial, but" in app.log


@pytest.mark.parametrize("fault", ["kill", "stop"] if IS_WHOLE else ["kill"])
async def test_starts_keep_to_rates_caps_and_pauses_through_a_failover(tmp_path: Path, fault) -> None:
    with Cluster(tmp_path / "cluster", amqp=True) as cluster:
        leader = await cluster.start_and_wait()
        others = sorted({1, 2, 3} - {leader})
        addresses = [cluster[each].address for each in others]
        async with sybline.connect(*addresses, username=ADMIN, password=ADMIN_PASSWORD) as broker:
            with JobApp(tmp_path, "slots_app", ";".join(map(cluster.amqp_url, (leader, *others)))) as app:
                write_setup(app, queues={"mail": {"rate_limit": "2/s", "rate_burst": 1}, "urgent": {"max_unacked": 1}})
                await app.run("send(*['jobs'] * 6, gate='open')")
                await start(app, "-P threads -c 6")
                await wait_for_starts(app, 6)
                await app.run("send(*['jobs', 'mail', 'urgent'] * 6)")
                consumers = await wait_until(lambda: list_consumers(cluster.addresses[0], "jobs"), what="a consumer")
                lost = int(consumers[0].member.removeprefix("member-"))
                later = queues_pb2.ConfigureQueueRequest(name="jobs", job_defaults=True, job_limits={"max_unacked": 9})
                await ask(cluster.addresses[0], "Queues.ConfigureQueue", later)  # As a newer worker does.
                await asyncio.to_thread(getattr(cluster[lost], fault))
                await cluster.restart(lost)
                await app.run("while not app.control.ping(limit=1): pass")
                await broker.update_queue("jobs", paused=True)
                assert [(await broker.queue_info(queue)).leased for queue in ("mail", "urgent")] == [0, 0]
                (tmp_path / "open").touch()
                for queue in ("mail", "urgent"):
                    await app.wait_until_empty(broker, queue)
                assert (await broker.queue_info("jobs")).effective_options.max_unacked == 9
    runs = {name: [(float(a), float(b)) for queue, a, b in app.notes("end") if queue == name] for name in QUEUES}
    assert [len(each) for each in runs.values()] == [6, 6, 6]
    assert peak_concurrency(runs["urgent"]) == 1
    assert needed_burst([(at_s - 1, at_s) for at_s, _ in runs["mail"]], 2) <= 1  # A start may lag by a second.


class TestLongForms:
    __test__ = IS_WHOLE

    async def test_task_that_kills_its_worker_is_the_only_dead_letter(self, tmp_path: Path) -> None:
        async with serving_jobs(tmp_path, "slots_app") as (app, broker, _):
            write_setup(app, queues={queue: {"max_attempts": 1} for queue in QUEUES}, queue_order=["urgent"])
            await app.run("fatal.apply_async(queue='urgent'); send(*['jobs', 'mail'] * 50)")
            await start(app, "-P threads -c 3")
            for queue in QUEUES:
                await app.wait_until_empty(broker, queue)
            assert [(await broker.queue_info(f"{queue}-dlq")).ready for queue in QUEUES] == [1, 0, 0]

    async def test_slots_follow_the_autoscaler_on_quorum_queues(self, tmp_path: Path, monkeypatch) -> None:
        monkeypatch.setenv("QUORUM", "1")
        async with serving_jobs(tmp_path, "slots_app") as (app, broker, _):
            write_setup(app)
            await start(app, "--autoscale 2,1")
            await app.run("send(*['jobs', 'mail', 'urgent'] * 3, gate='open')")
            await wait_for_starts(app, 2)
            assert await count_unacked(broker) == 2
            await app.run("app.control.autoscale(3, 3)")
            await wait_for_starts(app, 3)
            assert await count_unacked(broker) == 3

    @pytest.mark.parametrize(("flags", "held"), [("-P solo -c 4", 1), ("-P threads -c 1 --prefetch-multiplier 2", 6)])
    async def test_solo_has_one_slot_and_another_multiplier_counts_by_queue(self, tmp_path: Path, flags, held) -> None:
        async with serving_jobs(tmp_path, "slots_app") as (app, broker, _):
            write_setup(app)
            await start(app, flags)
            await app.run("send(*['jobs', 'mail', 'urgent'] * 3, gate='open')")
            assert await count_unacked(broker) == held

    async def test_rollback_to_code_without_limits_frees_a_limited_queue(self, tmp_path: Path) -> None:
        async with serving_jobs(tmp_path, "slots_app") as (app, _, _):
            write_setup(app, queues={"mail": {"rate_limit": "1/h", "rate_burst": 1}}, queue_order=["mail"])
            await app.run("send('mail', 'mail', 'jobs')")
            await start(app, "-P threads -c 2")
            await wait_for_starts(app, 2)
            await app.stop_worker()
            assert len(app.notes("start")) == 2
            write_setup(app)
            await start(app, "-P threads -c 2")
            await wait_for_starts(app, 3)
