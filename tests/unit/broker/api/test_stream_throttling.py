"""While other clients are active, a reader of old messages is throttled, but never below the growth of its stream."""

import asyncio

import pytest

from sybline.delivery.streams import turns as module
from tests.support.api_server import Api
from tests.support.checkpoints import restarted
from tests.support.python_client import connect
from tests.support.waiting import wait_for

pytestmark = pytest.mark.slow
BACKLOG, GROWTH = 8_000, 3_000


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
