"""While other clients are active, a reader of old messages is throttled, but never below the growth of its stream."""

import asyncio
from contextlib import AsyncExitStack
from typing import Any
from unittest.mock import patch

import pytest

from sybline.delivery.entry_bodies import EntryBodies
from sybline.delivery.streams import turns as module
from sybline.delivery.streams.reader import StreamReader
from sybline.errors import DataDamaged
from sybline.state_machine.streams.reads import StreamView
from tests.support.api_server import Api
from tests.support.checkpoints import restarted
from tests.support.python_client import connect
from tests.support.waiting import HANG_S, wait_for

pytestmark = pytest.mark.slow
BACKLOG, GROWTH = 8_000, 3_000
_READ = StreamView.read


async def test_throttled_reader_advances_at_least_as_fast_as_its_stream_grows(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    turns = api.server.services.streams.turns
    monkeypatch.setattr(turns, "_are_other_clients_committing", lambda: True)
    monkeypatch.setattr(module, "_SHARE", 1e-9)  # A rest lasts until the test ends it.
    monkeypatch.setattr(module, "_WINDOW_S", 600)

    async def offset_at_rest() -> int:
        await wait_for(lambda: turns._resting, what="a throttled reader")
        return next(iter(turns._resting))._cursor

    async with connect(api) as broker:
        await broker.create_queue("s", queue_type="stream")
        await asyncio.gather(*(broker.publish("s", b"old") for _ in range(BACKLOG)))
        api.log.advance(5)
        async with broker.consume("s", start="first", prefetch=BACKLOG):
            before = await offset_at_rest()
            await asyncio.gather(*(broker.publish("s", b"new") for _ in range(GROWTH)))
            turns._run_next_throttled_reader()
            assert before + GROWTH <= await offset_at_rest() < BACKLOG


async def test_commit_does_not_wake_readers_of_unchanged_streams(api: Api) -> None:
    async with connect(api) as broker:
        for name in ("idle", "busy"):
            await broker.create_queue(name, queue_type="stream")
        async with broker.consume("idle", start="next"), broker.consume("busy", start="next") as busy:
            await broker.publish("busy", b"x")
            await anext(busy)
            machine, turns = api.log.machine, api.server.services.streams.turns
            assert machine.queue_number("idle") in turns._waiting
            assert turns._list_changed_streams(machine) == []
            assert machine.queue_number("idle") in turns._list_changed_streams(restarted(machine))


async def test_readers_at_the_tail_share_one_read_and_take_one_turn_for_each_message(api: Api) -> None:
    async with connect(api) as broker, AsyncExitStack() as stack:
        await broker.create_queue("s", queue_type="stream")
        readers = [await stack.enter_async_context(broker.consume("s", start="first", prefetch=10)) for _ in range(3)]
        await broker.publish("s", b"early")
        for each in readers:
            await (await anext(each)).ack()
        with _counting(EntryBodies, "rows") as reads, _counting(StreamReader, "deliver_next_batch") as turn:
            for body in (b"one", b"two"):
                await broker.publish("s", body)
                for each in readers:
                    async with await anext(each) as message:
                        assert message.body == body
        assert (reads.call_count, turn.call_count) == (2, 2 * len(readers))


async def test_reader_goes_on_with_each_credit_after_its_index_was_repaired(api: Api) -> None:
    async with connect(api) as broker:
        await broker.create_queue("s", queue_type="stream")
        await broker.publish_many("s", [b"1", b"2", b"3"])
        with patch.object(StreamView, "read", side_effect=DataDamaged("a page")) as read:
            async with broker.consume("s", start="first", prefetch=1) as reader:
                await wait_for(lambda: read.called, what="a failed read")
                StreamView.read = _READ
                for body in (b"1", b"2", b"3"):
                    async with await asyncio.wait_for(anext(reader), HANG_S) as message:
                        assert message.body == body


def _counting(owner: type, method: str) -> Any:
    return patch.object(owner, method, autospec=True, side_effect=getattr(owner, method))
