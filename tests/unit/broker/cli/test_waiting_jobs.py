"""The commands that change a waiting job, or free its key."""

import json

from tests.support.admin_cli import Typed
from tests.support.api_server import Api
from tests.support.python_client import connect


async def test_job_is_cancelled_or_loses_its_key(api: Api, typed: Typed) -> None:
    async with connect(api) as broker:
        await broker.create_queue("q")
    assert await typed("publish q old new --unique-key a --replace") == (0, "published: 2")
    published = await typed("publish q 1 2 --unique-key b --unique-until ack --unique-for 5m")
    assert published == (0, "published: 2, of which duplicates: 1\nsybline: message 2 is a duplicate in: q")
    status, text = await typed("publish q job --replace")
    assert (status, "need a --unique-key" in text) == (2, True)
    assert await typed("queues cancel q a --yes") == (0, "1 message cancelled")
    shown = " ".join((await typed("queues show q"))[1].replace(":", "").split())
    assert all(each in shown for each in ("replaced 1 by", "cancelled 1 by", "unique keys 1 taken"))
    assert await typed("queues free-key q b") == (0, "the key is free now")
    assert await typed("queues free-key q b") == (0, "the key was not taken")
    assert await typed("queues cancel q b --yes") == (0, "1 message cancelled")  # It still waits, and has that key.
    assert (await typed("queues cancel q b --yes"))[0] == 1


async def test_run_now_takes_a_filter_and_a_count(api: Api, typed: Typed) -> None:
    async with connect(api) as broker:
        await broker.create_queue("q")
        for group in "aaabb":
            await broker.publish("q", b"job", group=group, delay="1d")
    status, text = await typed("queues run-now q --state ready --yes")
    assert (status, "only scheduled and delayed" in text) == (1, True)
    assert await typed("queues run-now q --group a --count 2 --yes") == (0, "2 messages made ready")
    assert await typed("queues run-now q --group a --yes") == (0, "1 message made ready")
    last = json.loads((await typed("queues peek q --state scheduled --output json"))[1])["messages"][-1]["id"]
    assert (await typed(f"queues run-now q --id {last} --group b --yes"))[0] == 2
    for said in ("1 message made ready", "0 messages made ready"):
        assert await typed(f"queues run-now q --id {last} --yes") == (0, said)
    assert await typed("queues run-now q --yes") == (0, "1 message made ready")
