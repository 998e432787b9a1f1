"""The in-memory broker of `sybline.testing`."""

import asyncio
import re
import subprocess
import sys
from pathlib import Path

import pytest

import sybline
import sybline.testing
from tests.support.repository import ROOT
from tests.support.waiting import wait_for

RUN_S = 240.0
WAIT_S = 60.0


@pytest.mark.slow
def test_documented_example_test_passes(tmp_path: Path) -> None:
    page = (ROOT / "docs/clients.md").read_text(encoding="utf-8")
    program = re.search(r"```python\n(import sybline\.testing\n.*?)```", page, flags=re.DOTALL)
    assert program is not None
    (tmp_path / "test_orders.py").write_text(program[1])
    command = [sys.executable, "-m", "pytest", "-q", "-W", "error", "-p", "no:asyncio", "-p", "no:cacheprovider"]
    ran = subprocess.run(command, cwd=tmp_path, stdout=subprocess.PIPE, text=True, timeout=RUN_S, check=False)
    assert "1 passed" in ran.stdout, ran.stdout


async def test_in_memory_broker_rejects_overflow_unroutable_keys_and_conflicting_declares_and_redelivers_nacks() -> (
    None
):
    async with asyncio.timeout(WAIT_S), sybline.testing.broker() as broker:
        await broker.create_queue("orders", max_messages=2)
        await broker.publish("orders", b"1", {"type": "new"})
        await broker.publish("orders", b"2")
        for key, reason in (("orders", "QUEUE_FULL"), ("nowhere", "KEY_NOT_FOUND")):
            with pytest.raises(sybline.PublishError) as refused:
                await broker.publish(key, b"3")
            assert refused.value.reason == reason
        with pytest.raises(sybline.BrokerError, match="max_messages 2"):
            await broker.create_queue("orders", max_messages=3)
        async with broker.consume("orders", prefetch=1) as messages:
            first = await anext(messages)
            first.nack()
            again = await anext(messages)
            assert (again.body, again.headers, first.failures, again.failures) == (b"1", {"type": "new"}, 0, 1)
        assert await broker.purge("orders") == 2


async def test_in_memory_brokers_are_isolated_and_close_their_consumers() -> None:
    async with asyncio.timeout(WAIT_S), sybline.testing.broker() as one, sybline.testing.broker() as other:
        await one.create_queue("orders")
        with pytest.raises(sybline.PublishError):
            await other.publish("orders", b"x")
        waiting = asyncio.create_task(anext(one.consume("orders")))
        await asyncio.sleep(0)
        await one.close()
        with pytest.raises((StopAsyncIteration, sybline.ClosedError)):
            await waiting


async def test_in_memory_broker_supports_idempotency_keys_acks_and_ping_and_leaks_no_task() -> None:
    before = asyncio.all_tasks()
    broker = await sybline.testing.broker()
    await broker.create_queue("orders")
    await broker.publish("orders", b"1")
    for _ in range(2):
        await broker.publish("orders", b"2", idempotency_key="two")
    orders = broker.consume("orders", prefetch=1)
    await (await anext(orders)).ack()
    await broker.ping()
    info = await broker.queue_info("orders")
    assert (broker.is_connected, info.ready + info.leased) == (True, 1)
    await broker.close()
    await wait_for(lambda: asyncio.all_tasks() <= before, what="all tasks end", deadline_s=WAIT_S)
