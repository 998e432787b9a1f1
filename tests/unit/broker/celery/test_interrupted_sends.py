"""Whatever interrupts a send, no later call takes its confirm."""

import gc
import os
import random
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest
from amqp.exceptions import MessageNacked
from celery import group
from celery.exceptions import SoftTimeLimitExceeded
from greenlet import GreenletExit
from kombu import Queue
from kombu.exceptions import OperationalError

from sybline import limits
from sybline.celery import batch
from sybline.celery.beat import Scheduler
from sybline.celery.beat.record import Record
from tests.support.senders import Scene, run_sender

pytestmark = pytest.mark.slow
ACK = b"\0\x3c\0\x50"
ERRORS = SoftTimeLimitExceeded, KeyboardInterrupt, GreenletExit, SystemExit
FULL = Queue("full", routing_key="full", max_length=1, queue_arguments={"x-overflow": "reject-publish"})
RANDOM_PLACES = int(os.environ.get("N") or 4)


def interrupt(send: Callable[[], object], error: type[BaseException], line: int | None) -> int:
    """Raise at that line of py-amqp or a sender, as a signal would, or else at the first read after a publish."""
    seen = SimpleNamespace(lines=0, has_published=False)

    def trace(frame: Any, event: str, _: Any) -> Any:
        module, name = frame.f_globals.get("__name__", ""), frame.f_code.co_name
        seen.has_published |= (name, event) == ("_basic_publish", "return")
        seen.lines += event == "line"
        if seen.lines == line or (line is None and seen.has_published and name == "read_frame"):
            raise error
        is_wanted = module in ("amqp.channel", "amqp.abstract_channel", "amqp.transport")
        return trace if is_wanted or module.endswith((".pipeline", ".channels", ".outgoing")) else None

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        with suppress(error):
            send()
    finally:
        sys.settrace(before)
    return int(seen.lines)


def single(scene: Scene, **options: Any) -> None:
    scene.task.apply_async([1], **options)


def in_group(scene: Scene, **options: Any) -> None:
    group(scene.task.s(1)).apply_async(**options)


def in_batch(scene: Scene, **options: Any) -> None:
    with batch(scene.app):
        single(scene, **options)


def command(scene: Scene, **options: Any) -> None:
    single(scene, **options) if options else scene.app.control.rate_limit("job", "1/s")


def direct_reply(scene: Scene, **options: Any) -> None:
    with scene.app.producer_or_acquire() as producer:
        if not producer.channel.callbacks:
            producer.channel.basic_consume(limits.DIRECT_REPLY_TO, no_ack=True)
        single(scene, producer=producer, reply_to=limits.DIRECT_REPLY_TO, **options)


def beat(scene: Scene, **options: Any) -> None:
    """Write a schedule's record, on a connection that is dropped after an ordinary error."""
    if "scheduler" not in vars(scene):
        vars(scene)["scheduler"] = Scheduler(scene.app, lazy=True)
    scheduler = vars(scene)["scheduler"]
    record = Record(scheduler, SimpleNamespace(name="entry", task="job"))
    queue = options.get("queue", "celery")
    record.route = {"routing_key": getattr(queue, "name", queue)}
    try:
        record.request({})
    except ConnectionError:
        scheduler.drop_connection()
        record.request({})


@pytest.mark.filterwarnings("ignore::ResourceWarning")  # An interrupted connect or close leaves its socket.
@pytest.mark.parametrize("send", [single, in_group, in_batch, command, direct_reply, beat])
async def test_call_after_an_interrupted_one_gets_its_own_answer(send: Callable[..., None]) -> None:
    print("SEED", seed := int(os.environ.get("SEED") or random.randrange(1 << 30)))
    chance = random.Random(seed)

    def program(scene: Scene) -> None:
        single(scene, queue=FULL)
        single(scene)
        send(scene)
        for each in scene.proxies:  # A confirm is late, so the next publish does not read it first.
            each.breaks_at = lambda data: ACK in data and bool(time.sleep(0.02))
        lines = interrupt(partial(send, scene), KeyboardInterrupt, -1)
        places = [(chance.choice(ERRORS), chance.randint(1, lines)) for _ in range(RANDOM_PLACES)]
        for error, line in (*((each, None) for each in ERRORS), *places):
            interrupt(partial(send, scene), error, line)
            with pytest.raises((MessageNacked, OperationalError), check=lambda each: "closed" not in str(each)):
                send(scene, queue=FULL, retry=False)
            send(scene, queue="celery", retry=False)
        if "scheduler" in vars(scene):
            vars(scene)["scheduler"].close()

    await run_sender(program)
    gc.collect()
