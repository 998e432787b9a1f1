"""With a function as `broker_password`, each connection logs in with the current token, and a worker renews it."""

import asyncio
from pathlib import Path

import pytest

import sybline
from tests.support.celery_apps import connected_app
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.issuer import Issuer
from tests.support.ports import free_port
from tests.support.waiting import wait_until, wall_clock_s
from tests.unit.broker.celery.noting_worker import noting_worker

pytestmark = pytest.mark.slow
LIFE_S = 20
SCOPE = "sybline.configure:*/* sybline.write:*/*/* sybline.read:*/*/*"


async def test_worker_keeps_its_task_and_a_sender_reconnects_when_their_first_token_expires(tmp_path: Path) -> None:
    async def is_acked() -> bool:
        info = await broker.queue_info("celery")
        return not (info.ready or info.leased)

    token = tmp_path / "token"
    with (
        Issuer(tmp_path / "issuer") as issuer,
        Cluster(tmp_path / "cluster", members=1, amqp=True, settings=issuer.environment()) as cluster,
    ):
        await cluster.start_and_wait()
        # The first member is down, and kombu forgets the password when it fails over.
        url = f"amqp://127.0.0.1:{free_port()};amqp://{cluster.amqp_url(1).rpartition('@')[2]}"
        token.write_text(issuer.token(LIFE_S, scope=SCOPE))
        expired_s = wall_clock_s() + LIFE_S + 2
        with noting_worker(tmp_path, url) as worker, connected_app(url, broker_password=token.read_text) as app:
            await worker.wait(lambda: "ready." in worker.log, "the worker is ready")
            await asyncio.to_thread(app.send_task, "waiting", ["long"], declare=[])
            await worker.wait(lambda: worker.texts, "the task has started")
            token.write_text(issuer.token(scope=SCOPE))
            await worker.wait(lambda: wall_clock_s() > expired_s, "the token has expired")
            await asyncio.to_thread(app.send_task, "note", ["revoked"], task_id="revoked", countdown=600, declare=[])
            await asyncio.to_thread(app.control.revoke, "revoked")
            await asyncio.to_thread(app.send_task, "note", ["later"], declare=[])
            await worker.wait(lambda: "later" in worker.texts, "the later task has run")
            assert "Connection to broker lost" not in worker.log
            worker.release_tasks()
            async with sybline.connect(*cluster.addresses, username=ADMIN, password=ADMIN_PASSWORD) as broker:
                await wait_until(is_acked, what="all tasks are acked")
            assert worker.texts == ["later", "long"]
