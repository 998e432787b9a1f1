"""A job that kills a whole worker of a real framework is the only dead letter (N-11)."""

import asyncio
import os
import sys

import pytest

from sybline.delivery import consumer
from tests.support.amqp import serving_amqp
from tests.support.celery_apps import url_of
from tests.support.cluster import ROOT
from tests.support.python_client import connect
from tests.support.waiting import wait_for

pytestmark = pytest.mark.slow
ATTEMPTS = int(os.environ.get("POISON_ATTEMPTS") or 1)  # The job defaults have 5, which takes four more workers.
WORKERS = [  # The last item says which processes lack our package, so that countdowns wait in the worker (N-12).
    ("dramatiq", "q.XQ", ["sender"]),
    ("celery", "q-dlq", ["plain"]),
    ("celery", "q-dlq", ["sender"]),
    ("celery", "q-dlq", []),
]


@pytest.mark.parametrize(("framework", "letters", "plain"), WORKERS if ATTEMPTS > 1 else WORKERS[:3], ids=str)
async def test_poison_job_goes_alone_and_countdowns_stop_nothing(framework, letters, plain):
    async with serving_amqp() as amqp, connect(amqp.api) as broker:
        machine = amqp.api.log.machine
        names = ["q", "long", *(["q.DQ"] if framework == "dramatiq" else [])]
        for name in names:
            routing = (
                {"dead_letter_routing_key": f"{name.removesuffix('.DQ')}.XQ"}
                if framework == "dramatiq"
                else {"dead_letters": bool(plain) or None}
            )
            await broker.create_queue(name, max_attempts=ATTEMPTS, **routing)
        program = sys.executable, "-m", "tests.frameworks.jobs.poisoned_application", framework, url_of(amqp), *plain
        supervisor = await asyncio.create_subprocess_exec(*program, cwd=ROOT)

        def is_done():
            queues = [machine.queue(each) for each in names]
            left = sum(each.ready for each in queues), sum(each.leased for each in queues)
            has_run = (
                queues[0].counters.settled >= 15 and queues[0].counters.dead_lettered and queues[1].counters.settled
            )
            return supervisor.returncode is not None or (has_run and left == (0, 5 * len(plain)))

        try:
            await wait_for(is_done, what="only countdowns in the queues", deadline_s=240)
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
            assert (await broker.queue_info("q")).held_by == "suspects"
            await first.ack()
            assert (await worker.receive()).body == b"2"
