"""A task whose confirm is lost is stored once, and gets the answer of its first attempt."""

import asyncio
import os
import random
import subprocess
import sys
from unittest.mock import patch

import pytest
from amqp.exceptions import MessageNacked
from celery import chord, group
from celery.app.task import Context
from dramatiq import Middleware
from dramatiq.errors import ConnectionClosed
from kombu import Producer
from kombu.exceptions import OperationalError

from tests.support.celery_apps import take_all, url_of
from tests.support.python_client import connect
from tests.support.senders import QUEUE, Scene, run_sender
from tests.support.waiting import HANG_S

pytestmark = pytest.mark.slow
ACK, NACK = b"\0\x3c\0\x50", b"\0\x3c\0\x78"
FORKING = """
import os, sys, celery, sybline.celery
sybline.celery.setup(app := celery.Celery(broker=sys.argv[1], task_publish_retry=False))
def send(count):
    for _ in range(count):
        app.send_task("job")
send(1)
with sybline.celery.batch(app):
    app.send_task("job").is_duplicate
    if not os.fork():
        send(10)
        sys.exit()
    send(10)
    if not os.fork():
        sys.exit()
    assert os.wait()[1] == os.wait()[1] == 0
    send(10)
send(1)
"""


def lose_once(scene: Scene, method: bytes = ACK) -> list[bool]:
    """Break the connection in place of the next such response. The returned list is empty once that has happened."""
    left = [True]
    scene.proxies[0].breaks_at = lambda data: method in data and bool(left) and left.pop()
    return left


@pytest.mark.parametrize("kind", ["amqp", "dramatiq"])
async def test_resent_call_is_stored_once(kind: str) -> None:
    def program(scene: Scene) -> None:
        left = lose_once(scene)
        scene.send(1)
        scene.send(2)
        assert (scene.stored, left) == (2, [])
        assert len(scene.amqp.api.log.machine._state.producers.rows) == 1

    await run_sender(program, kind)


async def test_dramatiq_gets_a_new_answer_once_it_has_declared_a_missing_queue() -> None:
    def program(scene: Scene) -> None:
        scene.send(1)
        scene.app.channel.queue_delete(QUEUE)
        scene.send(2)
        assert scene.stored == 1

    await run_sender(program, "dramatiq")


async def test_hook_of_dramatiq_may_publish_on_the_channel_of_the_job() -> None:
    class Audit(Middleware):
        def before_enqueue(self, broker, *_) -> None:
            broker.channel.basic_publish("", QUEUE, b"audit")

        after_enqueue = before_enqueue

    def program(scene: Scene) -> None:
        scene.app.add_middleware(Audit())
        scene.send(1)
        assert scene.stored == 3

    await run_sender(program, "dramatiq")


async def test_group_through_many_breaks_revokes_only_its_real_duplicates() -> None:
    print("SEED", seed := int(os.environ.get("SEED") or random.randrange(1 << 30)))
    chance = random.Random(seed)
    numbers, breaks = [chance.randrange(300) for _ in range(400)], iter([True, *chance.choices([True, False], k=12)])

    def program(scene: Scene) -> None:
        scene.proxies[0].breaks_at = lambda data: ACK in data and next(breaks, False)
        results = group(list(map(scene.task.s, numbers))).apply_async(retry_policy={"max_retries": 20}).results
        expected = ["REVOKED" if each in numbers[:at] else "PENDING" for at, each in enumerate(numbers)]
        assert [each.state for each in results] == expected
        assert scene.stored == len(set(numbers))

    await run_sender(program, addresses=1, unique=True)


async def test_resent_task_learns_that_it_was_rejected() -> None:
    def program(scene: Scene) -> None:
        scene.send(1)
        left = lose_once(scene, NACK)
        with pytest.raises((MessageNacked, OperationalError), match="rejected the task"):
            scene.send(2)
        assert not left

    await run_sender(program, room=1)


@pytest.mark.parametrize("kind", ["amqp", "dramatiq"])
async def test_error_for_a_full_queue_names_its_limit(kind: str) -> None:
    async def limit_queue(scene: Scene) -> None:
        async with connect(scene.amqp.api) as broker:
            await broker.update_queue(QUEUE, max_messages=1, overflow="reject")

    def program(scene: Scene) -> None:
        scene.send(1)
        asyncio.run(limit_queue(scene))
        with pytest.raises((MessageNacked, OperationalError, ConnectionClosed), match="holds 1 of 1 messages"):
            scene.send(2)

    await run_sender(program, kind)


async def test_resent_part_of_a_chord_is_stored_once_and_shows_a_tracers_late_header() -> None:
    publish = Producer.publish

    def publish_traced(self, body, headers, **options):
        publish(self, body, headers=headers | {"trace": "1"}, **options)

    def program(scene: Scene) -> None:
        lose_once(scene)
        with patch.object(Producer, "publish", publish_traced):
            chord([scene.task.s(each).set(headers={"own": 1}) for each in range(20)], scene.task.s())()
        stored = take_all(scene.app)
        assert [Context(each).headers for each in stored] == [{"own": 1, "trace": "1"}] * 20

    await run_sender(program)


async def test_forked_children_neither_repeat_nor_hide_tasks_of_their_parent() -> None:
    def program(scene: Scene) -> None:
        subprocess.run([sys.executable, "-c", FORKING, url_of(scene.amqp)], check=True, timeout=HANG_S)
        assert scene.stored == 33

    await run_sender(program, addresses=1)


async def test_rejected_calls_share_one_producer() -> None:
    def program(scene: Scene) -> None:
        scene.send(0)
        for number in range(3):
            with pytest.raises((MessageNacked, OperationalError), match="rejected the task"):
                scene.task.apply_async([number], retry=False)
        assert len({getattr(each, "producer", b"") for each in scene.amqp.api.log.proposed} - {b""}) == 1

    await run_sender(program, room=1)


async def test_celerys_sender_takes_a_plain_tuple_for_a_message() -> None:
    def program(scene: Scene) -> None:
        with scene.app.producer_or_acquire() as producer:
            scene.app.amqp.send_task_message(producer, "job", tuple(scene.app.amqp.as_task_v2("id", "job")))
        assert scene.stored == 1

    await run_sender(program)
