"""With an outbox, no kill loses a committed task, and none runs that was rolled back (docs/celery.md)."""

import json
import signal
import sys
from pathlib import Path

import pytest

from tests.frameworks.comparison.harness import CURRENT, IS_LONG, Side, _open_side
from tests.support.postgres_server import PostgresServer

pytestmark = [pytest.mark.integration, pytest.mark.slow]
WORKER = "-m celery -A outbox_app worker -Q celery,mail --pool=solo --without-mingle --without-gossip"
ORDERS, ROOM = 8, 5
# jaiminho stores functions with dill, which reads an attribute of code objects that Python 3.15 has removed.
PACKAGES = ["django_celery_outbox", *(["jaiminho"] if sys.version_info < (3, 15) else [])]


async def run_until_killed(side: Side, call: str) -> None:
    process = side.start(call.partition("(")[0], "-c", f"from outbox_app import *; {call}")
    process.is_stopping = True
    await side.wait(lambda: process.popen.poll() is not None, f"{call} has ended")
    assert process.popen.returncode == -signal.SIGKILL


@pytest.mark.parametrize("package", PACKAGES if IS_LONG else PACKAGES[:1])
async def test_committed_tasks_survive_a_full_queue_and_every_kill(tmp_path: Path, package: str) -> None:
    layers = ["django-outboxes", "sentry-2.53"]
    with PostgresServer() as database:
        async with _open_side(tmp_path, CURRENT, layers, CURRENT) as side:
            side.environment["OPTIONS"] = json.dumps({"package": package, "port": database.port})
            await side.broker.create_queue("celery", max_messages=ROOM)
            await run_until_killed(side, f"serve({ORDERS})")
            await run_until_killed(side, "relay(dies_at=2)")
            side.start("relay", "-c", "from outbox_app import *; relay()")
            await side.wait(lambda: len((n := side.notes())["attempts"]) > len(n["confirms"]) + 1, "the queue is full")
            side.cluster[1].kill()
            await side.cluster.restart(1)
            await side.broker.update_queue("celery", max_messages=100)
            side.start("worker", *WORKER.split())
            await side.wait(lambda: len(dict(side.notes()["mails"])) >= ORDERS, "each order has its mail")
            assert dict(side.notes()["mails"]) == dict.fromkeys(range(ORDERS), "acme")
