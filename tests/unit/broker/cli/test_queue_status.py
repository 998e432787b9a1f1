"""`sybline queues show` reports a queue's problems and consumers."""

import json
import re

from tests.support.admin_cli import Typed
from tests.support.api_server import Api
from tests.support.python_client import connect
from tests.support.refusals import refused


async def test_queues_show_reports_full_queue_and_stuck_consumer(api: Api, typed: Typed) -> None:
    async with api.client() as client:
        await client.create_queue("orders", size=2)
        assert not re.search("trouble|rejected p|CONSUMER", (await typed("queues show orders"))[1])
        await client.publish_batch([("orders", b"x")] * 2)
        await client.fetch("orders", 20)
        api.log.advance(120)
        with refused("RESOURCE_EXHAUSTED"):
            await client.publish("orders", b"x")
        api.log.advance(5)
        _, shown = await typed("queues show orders")
        assert re.findall(r"^trouble +([\w ]+):", shown, re.M) == ["full", "rejecting", "old unacked"]
        assert re.search(r"^rejected publishes +1 for lack of room, the last 5 s ago$", shown, re.M)
        assert re.search(r"^sybline +127\.0\.0\.1:\d+ +m1 +polling +20 +2 +2 min +\w+$", shown, re.M)
        [consumer] = json.loads((await typed("queues show orders --output json"))[1])["consumers"]
        assert (consumer["kind"], consumer["prefetch"], consumer["unacked"]) == ("polling", 20, 2)


async def test_queues_show_uses_singular_nouns_for_one_message_and_one_consumer(api: Api, typed: Typed) -> None:
    async with api.client() as client:
        await client.create_queue("orders", size=1)
        await client.publish("orders", b"x")
        await client.fetch("orders")
        shown = (await typed("queues show orders"))[1]
    assert "1 by 1 consumer" in shown
    assert not re.search(r"\b1 (messages|consumers)", shown)


async def test_queues_show_counts_only_consumers_that_hold_messages(api: Api, typed: Typed) -> None:
    async with api.client() as client:
        await client.create_queue("orders")
        await client.publish("orders", b"x")
        await client.fetch("orders")
        assert "may still run" in (await typed("queues purge orders --unacked --yes"))[1]
        assert re.search(r"^unacked +0$", (await typed("queues show orders"))[1], re.M)


async def test_setting_a_limit_on_unacked_messages_names_its_precondition(typed: Typed) -> None:
    for command, is_named in (
        ("queues create a --max-unacked 2", True),
        ('queues create b --type classic --arguments {"x-max-unacked":2}', True),
        ("queues update a --group-max-unacked 2", True),
        ("queues update a --max-unacked 0", False),
        ('policies set p a {"max-unacked":2}', True),
    ):
        status, printed = await typed(command)
        assert (status, "only if consumers ack after the job" in printed) == (0, is_named), printed


async def test_queues_show_warns_before_a_consumer_loses_its_message(api: Api, typed: Typed) -> None:
    async with connect(api) as broker:
        await broker.create_queue("orders", consumer_timeout_ms="12s")
        await broker.publish("orders", b"x")
        async with broker.consume("orders") as consumer:
            await anext(consumer)
            assert "near timeout" not in (await typed("queues show orders"))[1]
            api.log.advance(10)
            assert "near timeout: A consumer reaches its timeout of 12s" in (await typed("queues show orders"))[1]
