"""Real workers with `setup`: each shape of a task against each outcome. `make test SUITE=jobs` runs the whole table."""

import os
from collections import Counter
from pathlib import Path

import pytest

import sybline
from sybline.v1 import queues_pb2 as pb
from tests.support.admin_cli import ask
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.job_apps import JobApp

pytestmark = [pytest.mark.integration, pytest.mark.slow]

IS_WHOLE = "JOBS_PYTHON" in os.environ
SHAPES = ("plain", "retried", "delayed", "chain", "group", "chord", "subtask", "send_task", "shared_task", "base")
COSTLY_SHAPES = SHAPES if IS_WHOLE else SHAPES[:1]  # For the outcomes that replace a process.
DUPLICATE = """
import sys
first, second = send("plain/success"), plain.delay(account="acme", name="plain/success")
send_unrunnable()
print(first.is_duplicate, second.is_duplicate, second.state, "grpc" in sys.modules)
"""


def names(shapes: tuple[str, ...], *outcomes: str) -> list[str]:
    return [f"{shape}/{outcome}" for shape in shapes for outcome in outcomes]


async def count_errors(cluster: Cluster) -> Counter[str]:
    request = pb.PeekMessagesRequest(name="jobs-dlq", page_size=100)
    peeked = await ask(cluster.addresses[0], "Queues.PeekMessages", request)
    return Counter(each.error.partition(":")[0].rpartition(".")[2] for each in peeked.messages)


@pytest.mark.parametrize("pool", ["prefork", "gevent"])
async def test_every_task_ends_as_done_dead_letter_or_duplicate(tmp_path: Path, pool: str) -> None:
    worker = f"celery -A celery_app worker -P {pool} -c 4 --without-mingle --without-heartbeat".split()
    with Cluster(tmp_path / "cluster", members=3 if IS_WHOLE else 1, amqp=True) as cluster:
        leader = await cluster.start_and_wait()
        members = sorted(cluster.members, key=lambda each: each != leader)
        url = ";".join(map(cluster.amqp_url, members))
        async with sybline.connect(*cluster.addresses, username=ADMIN, password=ADMIN_PASSWORD) as broker:
            with JobApp(tmp_path, "celery_app", url) as app:

                async def send(tasks: list[str]) -> None:
                    await app.run(f"for name in {tasks}: send(name)")

                def done() -> list[str]:
                    return sorted(name for (name,) in app.notes("done"))

                # The queue has a backlog before its first worker starts.
                assert await app.run(DUPLICATE) == "False True REVOKED False"
                await send(
                    names(SHAPES, "success", "exception")
                    + names(COSTLY_SHAPES, "time-limit")
                    + names(("plain",), "expected", "ignored")
                )
                app.start_worker(*worker)
                await app.wait_until_empty(broker)
                assert done() == sorted(names(SHAPES, "success"))
                assert set(Counter(app.notes("start")).values()) == {1}
                errors = Counter(LookupError=len(SHAPES), TimeLimitExceeded=len(COSTLY_SHAPES))
                assert await count_errors(cluster) == errors + Counter(NotRegistered=1, ContentDisallowed=1)
                assert ("plain/exception", "LookupError") in app.notes("errback")
                queue = (await ask(cluster.addresses[0], "Queues.GetQueue", pb.GetQueueRequest(name="jobs"))).queue
                assert queue.totals.duplicates == 2

                (tmp_path / "repaired").touch()
                await send(names(COSTLY_SHAPES, "killed-once") if pool == "prefork" else [])
                await ask(cluster.addresses[0], "Queues.RedriveMessages", pb.RedriveMessagesRequest(name="jobs-dlq"))
                await app.wait_until_empty(broker)
                assert set(done()) >= set(names(SHAPES, "exception"))
                assert pool != "prefork" or set(done()) >= set(names(COSTLY_SHAPES, "killed-once"))

                if IS_WHOLE:
                    await send(names(SHAPES, "held"))
                    await app.wait(lambda: any("held" in name for name, _ in app.notes("start")), "a task runs")
                    cluster[leader := await cluster.wait_leader()].kill()
                    (tmp_path / "released").touch()
                    await app.wait(lambda: set(done()) >= set(names(SHAPES, "held")), "all held tasks are done")
                    await cluster.restart(leader)
                    await app.wait_until_empty(broker)

                await broker.purge("jobs-dlq")
                await broker.update_queue("jobs", max_attempts=2, max_unacked=0 if pool == "prefork" else 1)
                await send(names(COSTLY_SHAPES, "killed"))
                await app.wait_until_empty(broker)
                # With gevent, the whole worker dies, so only the broker can report an error.
                assert await count_errors(cluster) == {
                    "WorkerLostError" if pool == "prefork" else "WorkerLost": len(COSTLY_SHAPES)
                }
                # The pool itself repeats a task whose process dies before it has reported the start.
                assert all(
                    app.notes("start").count((name, "acme")) in (2, 3, 4) for name in names(COSTLY_SHAPES, "killed")
                )
                assert pool != "prefork" or ("plain/killed", "WorkerLostError") in app.notes("errback")
                assert {tenant for _, tenant in app.notes("start")} == {"acme"}
