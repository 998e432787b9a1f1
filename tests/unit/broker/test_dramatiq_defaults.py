"""What a dramatiq worker does if its queue cannot get the job defaults."""

import asyncio

import dramatiq
import pytest

from tests.support.dramatiq_apps import queue, serving, working
from tests.support.waiting import wait_for

pytestmark = pytest.mark.slow


async def test_worker_consumes_only_once_its_queue_keeps_failed_jobs(caplog, monkeypatch) -> None:
    monkeypatch.setattr("dramatiq.worker.CONSUMER_RESTART_DELAY_SECS", 0.05)
    async with serving() as (amqp, broker):
        await asyncio.to_thread(dramatiq.actor((ran := list[int]()).append, broker=broker).send, 1)
        rejected = {"x-sybline-job-defaults": True, "x-sybline-job-limits": {"unknown_to_the_member": 1}}
        with monkeypatch.context() as patch:
            patch.setattr("sybline.jobs.support.job_defaults_arguments", lambda *_: rejected)
            async with working(broker):
                await wait_for(lambda: caplog.text.count("sybline queues update default") > 1, what="it says why")
                assert queue(amqp).ready == 1
                patch.undo()
                await wait_for(lambda: ran, what="the job runs")
