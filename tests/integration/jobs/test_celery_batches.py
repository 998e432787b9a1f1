"""A group loses no task when the leader is killed, and a chord's body still waits for all of its parts."""

import json
import os
from contextlib import ExitStack
from pathlib import Path
from urllib.parse import quote

import pytest

import sybline
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.job_apps import JobApp
from tests.support.redis_server import RedisServer
from tests.support.waiting import HANG_S

pytestmark = [pytest.mark.integration, pytest.mark.slow]

TASKS = int(os.environ.get("GROUP_TASKS", "2000"))  # The long form has 10,000.
PARTS, REPEATS_MAX = 100, 200


async def send_and_kill_leader(cluster: Cluster, app: JobApp, function: str, count: int) -> int:
    """Send through the leader, whose death takes the connection with it."""
    leader = await cluster.wait_leader()
    process = cluster[leader].process
    assert process is not None
    urls = [cluster.amqp_url(each) for each in sorted((1, 2, 3), key=lambda each: each != leader)]
    await app.run(f"app.conf.broker_url = {urls}; kill_after({count // 2}, {process.pid}); {function}({count})")
    cluster[leader].wait_stopped()
    return leader


async def test_killed_leader_loses_no_task_of_a_group_and_repeats_no_part_of_a_chord(tmp_path: Path, monkeypatch):
    with Cluster(tmp_path / "cluster", members=3, amqp=True) as cluster, ExitStack() as stack:
        stack.callback((redis := RedisServer(tmp_path / "redis").start()).stop)
        monkeypatch.setenv("REDIS_URL", f"redis://127.0.0.1:{redis.port}")
        await cluster.start_and_wait()
        app = stack.enter_context(JobApp(tmp_path, "batch_app", ";".join(map(cluster.amqp_url, (1, 2, 3)))))
        await cluster.restart(await send_and_kill_leader(cluster, app, "send_group", TASKS))
        await send_and_kill_leader(cluster, app, "send_chord", PARTS)
        app.start_worker("celery", "-A", "batch_app", "worker", "--pool=solo", "--without-mingle", "--without-gossip")
        async with sybline.connect(
            f"sybline://{ADMIN}:{quote(ADMIN_PASSWORD)}@{','.join(cluster.addresses)}"
        ) as broker:
            stored, numbers = (await broker.queue_info("group")).ready, []
            print("repeated tasks:", stored - TASKS)
            assert TASKS <= stored <= TASKS + REPEATS_MAX
            async with broker.consume("group", prefetch=1000) as consumer:
                while len(numbers) < stored:
                    message = await consumer.receive(timeout=HANG_S)
                    assert message is not None
                    numbers.append(json.loads(message.body)[0][0])
                    message.ack()
            assert list(dict.fromkeys(numbers)) == list(range(TASKS))
            await app.wait_until_empty(broker)
        assert app.notes("body") == [tuple(map(str, range(PARTS)))]
