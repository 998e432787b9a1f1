"""A publish that is cancelled or interrupted leaves its answer to no later one."""

import asyncio
from contextlib import suppress

import pytest

import sybline
from sybline.client.loop_thread import supervisor
from tests.support.python_client import connect

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("options", [{}, {"idempotency_key": "key"}], ids=["stream", "unary"])
async def test_publish_after_a_cancelled_one_gets_its_own_answer(api, options) -> None:
    async with connect(api) as broker:
        await broker.create_queue("q")
        for turns in range(30):
            for first, second in (("q", "missing"), ("missing", "q")):
                keyed = {name: f"{value} {turns} {first}" for name, value in options.items()}
                cancelled = asyncio.create_task(broker.publish(first, b"first", **keyed))
                for _ in range(turns):
                    await asyncio.sleep(0)
                cancelled.cancel()
                outcomes = await asyncio.gather(cancelled, broker.publish(second, b"second"), return_exceptions=True)
                assert isinstance(outcomes[1], sybline.PublishError if second == "missing" else type(None))


async def test_blocking_publish_after_an_interrupted_one_gets_its_own_answer(api) -> None:
    def interrupt_second_wait(waits: list[float]) -> float:
        if not waits:
            raise KeyboardInterrupt
        return waits.pop()

    def program() -> None:
        with connect(api).blocking() as broker:
            broker.create_queue("q")
            for step in range(20):
                for first in ("q", "missing"):
                    token = supervisor.set(lambda waits=[step / 10_000]: interrupt_second_wait(waits))
                    with suppress(KeyboardInterrupt, sybline.PublishError):
                        broker.publish(first, b"first")
                    supervisor.reset(token)
                    if first == "missing":
                        assert broker.publish("q", b"second") is None
                    else:
                        with pytest.raises(sybline.PublishError):
                            broker.publish("missing", b"second")

    await asyncio.to_thread(program)
