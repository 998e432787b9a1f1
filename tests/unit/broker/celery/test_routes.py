"""A call that reaches no queue raises, unless it is a broadcast."""

from typing import Any

import pytest
from celery import group
from kombu import Exchange, Queue
from kombu.common import Broadcast
from kombu.exceptions import InconsistencyError

from sybline import limits
from sybline.celery import batch
from tests.support.senders import Scene, run_sender

pytestmark = pytest.mark.slow
LATER = Exchange("later", "x-delayed-message", arguments={"x-delayed-type": "direct"})


def in_batch(scene: Scene, **options: Any) -> None:
    with batch(scene.app):
        scene.task.apply_async([1], **options)


def relay(scene: Scene, **options: Any) -> None:
    """Send as the relay of an outbox does."""
    amqp = scene.app.amqp
    with scene.app.producer_or_acquire() as producer:
        route = amqp.router.route({}, scene.task.name)
        amqp.send_task_message(producer, "job", amqp.as_task_v2("id", "job", **options), **route)


def direct_reply(scene: Scene, **options: Any) -> None:
    with scene.app.connection() as connection:
        connection.default_channel.basic_consume(limits.DIRECT_REPLY_TO, no_ack=True)
        scene.task.apply_async([1], connection=connection, reply_to=limits.DIRECT_REPLY_TO, **options)


CALLS = {
    "apply_async": lambda scene, **options: scene.task.apply_async([1], **options),
    "send_task": lambda scene, **options: scene.app.send_task(scene.task.name, [1], **options),
    "group": lambda scene, **options: group(scene.task.s(1), scene.task.s(2)).apply_async(**options),
    "batch": in_batch,
    "relay": relay,
    "direct reply": direct_reply,
}


def declare(scene: Scene, *entities: Any) -> None:
    with scene.app.connection() as connection:
        for each in entities:
            each(connection.default_channel).declare()


@pytest.mark.parametrize(
    ("exchange", "options"),
    [(Exchange("media", "topic"), {}), (Exchange("media", "fanout"), {}), (LATER, {"countdown": 60})],
    ids=["topic", "fanout", "delayed"],
)
async def test_call_raises_until_its_route_has_a_queue(exchange: Exchange, options: dict[str, Any]) -> None:
    def program(scene: Scene) -> None:
        scene.app.conf.task_routes = {scene.task.name: {"exchange": exchange.name, "routing_key": "video"}}
        declare(scene, exchange)
        for call in CALLS.values():
            with pytest.raises(InconsistencyError, match=f"'{exchange.name}', 'video'"):
                call(scene, **options)
        assert not scene.amqp.api.log.machine.queue("amq.delayed.later")
        declare(scene, Queue("video", exchange, routing_key="video"))
        for call in CALLS.values():
            call(scene, **options)
        stored = scene.amqp.api.log.machine.queue("amq.delayed.later" if options else "video")
        assert stored.ready + stored.scheduled == len(CALLS) + 1

    await run_sender(program)


async def test_broadcast_and_optional_call_need_no_listener() -> None:
    def program(scene: Scene) -> None:
        scene.app.conf.task_queues = [Queue("celery"), everybody := Broadcast("everybody")]
        declare(scene, everybody.exchange, (unlisted := Broadcast("unlisted")).exchange)
        scene.task.apply_async([1], queue="everybody")
        scene.task.apply_async([1], queue=unlisted)
        scene.task.apply_async([1], exchange="everybody", routing_key="as in a retry")
        scene.task.apply_async([1], exchange="amq.topic", routing_key="optional", mandatory=False)
        assert scene.stored == 0

    await run_sender(program)
