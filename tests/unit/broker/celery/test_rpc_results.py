"""What a job's end sends is confirmed before it returns, and so before the job's ack."""

import threading
from typing import Any

import pytest
from celery.app.task import Context
from celery.backends.rpc import RPCBackend
from kombu import Queue

from sybline import limits
from sybline.celery.application.senders.sending import _Backend
from sybline.celery.mixins import extend
from sybline.replication.pressure import Resource, ResourceAlarm
from tests.support.senders import Scene, run_sender
from tests.support.waiting import HANG_S

pytestmark = pytest.mark.slow
ACK = b"\0\x3c\0\x50"


def store(scene: Scene, reply_to: str, value: Any = "done") -> None:
    request = Context(id="id", correlation_id="id", reply_to=reply_to, delivery_info={"routing_key": "celery"})
    extend(RPCBackend(scene.app), _Backend).mark_as_done("id", value, request)


def declare_replies(scene: Scene, **options: Any) -> None:
    with scene.app.connection() as connection:
        Queue("replies", **options)(connection.default_channel).declare()


async def test_result_whose_confirm_is_lost_is_stored_once() -> None:
    def program(scene: Scene) -> None:
        declare_replies(scene)
        left = [True]
        scene.proxies[0].breaks_at = lambda data: ACK in data and bool(left) and left.pop()
        store(scene, "replies")
        assert (scene.amqp.api.log.machine.queue("replies").ready, left) == (1, [])

    await run_sender(program)


async def test_result_that_nobody_can_get_neither_holds_nor_fails_its_job(caplog) -> None:
    def program(scene: Scene) -> None:
        store(scene, "gone")
        store(scene, f"{limits.DIRECT_REPLY_TO}.gone")
        assert not caplog.messages
        declare_replies(scene, max_length=1, queue_arguments={"x-overflow": "reject-publish"})
        for value in ("x" * limits.BODY_BYTES_DEFAULT, "first", "second"):
            store(scene, "replies", value)
        assert sum("has rejected the result" in each for each in caplog.messages) == 2
        assert scene.amqp.api.log.machine.queue("replies").ready == 1

    await run_sender(program)


async def test_direct_reply_gets_its_result() -> None:
    def program(scene: Scene) -> None:
        with scene.app.connection() as connection:
            channel, replies = connection.default_channel, []
            channel.basic_consume(limits.DIRECT_REPLY_TO, no_ack=True, callback=replies.append)
            scene.task.apply_async([1], connection=connection, reply_to=limits.DIRECT_REPLY_TO)
            store(scene, channel.basic_get("celery", no_ack=True).properties["reply_to"])
            while not replies:
                connection.drain_events(timeout=HANG_S)

    await run_sender(program)


@pytest.mark.parametrize("end", ["result", "error callback"])
async def test_end_of_a_job_outlasts_the_send_timeout(end: str) -> None:
    def program(scene: Scene) -> None:
        scene.send(0)
        log = scene.amqp.api.log
        log.short = ResourceAlarm(1, Resource.DISK)
        threading.Timer(1.5, setattr, (log, "short", None)).start()
        if end == "result":
            store(scene, "celery")
        else:  # As in a worker's main process, no task is running.
            request = Context(id="id", errbacks=[scene.task.s()], delivery_info={})
            scene.app.backend.mark_as_failure("id", TimeoutError(), request=request)
        assert scene.stored == 2

    await run_sender(program, send_timeout=1)
