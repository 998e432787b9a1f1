"""A job that kills a whole worker of a real framework is the only dead letter (N-11)."""

import asyncio
import os
import sys

import pytest

from sybline.delivery import consumer
from tests.support.amqp import serving_amqp
from tests.support.api_server import ADMIN, ADMIN_PASSWORD
from tests.support.cluster import ROOT
from tests.support.python_client import connect
from tests.support.waiting import wait_for

pytestmark = pytest.mark.slow
ATTEMPTS = int(os.environ.get("POISON_ATTEMPTS") or 1)  # The job defaults have 5, which takes four more workers.
WORKERS = [("dramatiq", "amqp", "q.XQ"), ("celery", "amqp", "q-dlq"), ("celery", "sybline", "q-dlq")]


@pytest.mark.parametrize(("framework", "scheme", "letters"), WORKERS if ATTEMPTS > 1 else WORKERS[:2])
async def test_poison_job_goes_alone(framework, scheme, letters):
    async with serving_amqp() as amqp, connect(amqp.api) as broker:
        machine, address = amqp.api.log.machine, f"127.0.0.1:{amqp.server.port}"
        for name in ("q", "long"):
            routing = {"dead_letter_routing_key": f"{name}.XQ"} if framework == "dramatiq" else {}
            await broker.create_queue(name, max_attempts=ATTEMPTS, **routing)
        url = f"{scheme}://{ADMIN}:{ADMIN_PASSWORD}@{address if scheme == 'amqp' else amqp.api.address}"
        program = sys.executable, "-m", "tests.integration.poisoned_application", framework, url
        supervisor = await asyncio.create_subprocess_exec(*program, cwd=ROOT)

        def is_done():
            queues = map(machine.queue, ("q", "long"))
            is_empty = all(each.counters.published and not each.ready + each.leased for each in queues)
            return supervisor.returncode is not None or is_empty

        try:
            await wait_for(is_done, what="an empty queue", deadline_s=240)
        finally:
            if supervisor.returncode is None:
                supervisor.terminate()
            await supervisor.wait()
        [letter] = machine.peek(letters, 0)
        assert (machine.queue("q").counters.settled, letter.dead_letter_info.failures) == (15, ATTEMPTS)
        assert "its worker died" in letter.error
        assert machine.queue("long").counters.settled == 1


async def test_consumer_with_a_suspect_stops_asking_and_gets_the_next_one_with_its_ack(monkeypatch):
    monkeypatch.setattr(consumer, "RETRY_S", 3_600)
    async with serving_amqp() as amqp, connect(amqp.api) as broker:
        machine = amqp.api.log.machine
        await broker.create_queue("q", max_attempts=5, dead_letters=True)
        await broker.publish_many("q", [b"1", b"2"])
        for _ in range(2):
            lost = await amqp.channel()
            await lost.call("basic.consume", queue="q")
            assert [(await lost.receive()).body for _ in range(2)] == [b"1", b"2"]
            await lost.client.drop()
            await wait_for(lambda: not machine.queue("q").leased, what="the loss of the worker")
        async with broker.consume("q", prefetch=10) as worker:
            first, index = await worker.receive(), machine.applied_index
            for _ in range(50):
                assert (await broker.queue_info("q")).leased == 1
            assert machine.applied_index < index + 10
            await first.ack()
            assert (await worker.receive()).body == b"2"
