"""A send of dramatiq gets its own confirm, whatever has happened to the one before it, and never waits for ever."""

import math
import os
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Any
from unittest.mock import Mock, patch

import pytest
from dramatiq.errors import ConnectionClosed
from dramatiq.middleware import Shutdown, TimeLimitExceeded
from pika.adapters.blocking_connection import BlockingChannel

from sybline.client.amqp_workers import failover
from tests.support.senders import QUEUE, Scene, run_sender

pytestmark = pytest.mark.slow


def interrupt_wait(scene: Scene, error: type[BaseException], call: Callable[[], object]) -> None:
    """Raise an error in a call that has written its frames, and waits for the response."""

    def write_and_raise(*_: Any) -> None:
        flush()
        raise error

    flush = scene.app.channel.connection._flush_output
    with patch.object(scene.app.channel, "_flush_output", write_and_raise), pytest.raises(error):
        call()


@pytest.mark.parametrize("error", [TimeLimitExceeded, Shutdown, KeyboardInterrupt, TimeoutError])
@pytest.mark.parametrize("is_direct", [False, True])
async def test_send_does_not_take_the_confirm_of_an_interrupted_one(
    error: type[BaseException], is_direct: bool
) -> None:
    def program(scene: Scene) -> None:
        scene.app.declare_queue("roomy", ensure=True)
        scene.send(1)
        message, channel = scene.task.message(2).copy(queue_name="roomy"), scene.app.channel
        interrupt_wait(
            scene, error, lambda: channel.basic_publish("", "roomy", b"") if is_direct else scene.app.enqueue(message)
        )
        assert is_direct or channel.connection.is_closed
        with pytest.raises(ConnectionClosed, match="NackError"):
            scene.send(3)
        with suppress(Exception):
            channel.connection.close()

    with patch("sybline.dramatiq.broker.SyblineBroker._declare_queue", declare_unless_limited):
        await run_sender(program, "dramatiq", room=1)


def declare_unless_limited(broker: Any, name: str) -> Any:
    return broker.channel.queue_declare(name, passive=name == QUEUE, durable=True)


async def test_channel_whose_opening_was_interrupted_is_not_used_without_confirms() -> None:
    def program(scene: Scene) -> None:
        with patch.object(BlockingChannel, "confirm_delivery", side_effect=Shutdown), pytest.raises(Shutdown):
            scene.app.declare_queue(QUEUE, ensure=True)
        with scene.app.connection:
            assert scene.app.channel._delivery_confirmation

    await run_sender(program, "dramatiq")


async def test_forked_process_does_not_share_the_confirms_of_its_parent() -> None:
    def program(scene: Scene) -> None:
        scene.send(1)
        with scene.app.connection, patch("sybline.dramatiq.publishing.os", Mock(getpid=lambda: os.getpid() + 1)):
            scene.send(2)
        assert (scene.stored, scene.proxies[0].accepted) == (2, 2)

    await run_sender(program, "dramatiq")


async def test_call_that_reaches_no_queue_raises() -> None:
    def program(scene: Scene) -> None:
        with patch.object(scene.app, "_declare_queue"), pytest.raises(ConnectionClosed, match="nroutable"):
            scene.send(1)

    await run_sender(program, "dramatiq")


async def test_login_has_a_deadline_without_a_stack_timeout(monkeypatch) -> None:
    def program(scene: Scene) -> None:
        scene.proxies[0].hung_below, scene.app.parameters[0].stack_timeout = math.inf, None
        scene.app.parameters[0].socket_timeout = None
        scene.send(1)

    monkeypatch.setattr(failover, "CONNECT_S", 1.0)
    await run_sender(program, "dramatiq")


async def test_consumer_leaves_a_member_that_falls_silent_after_the_login(monkeypatch) -> None:
    def program(scene: Scene) -> None:
        def hang_after_login(data: bytes) -> bool:
            if has_logged_in.is_set():
                scene.proxies[0].hung_below = 2
            if data[7:11] == b"\0\x0a\0\x29":  # connection.open-ok
                has_logged_in.set()
            return False

        scene.send(1)
        scene.proxies[0].breaks_at = hang_after_login
        scene.app.consume(QUEUE).close()
        assert scene.proxies[1].accepted == 1
        scene.proxies[0].hung_below = 0

    has_logged_in = threading.Event()
    monkeypatch.setattr(failover, "WORKER_SILENCE_S", 1.0)
    await run_sender(program, "dramatiq")
