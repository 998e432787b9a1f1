"""One member's AMQP listener on a real port, in front of a log in memory."""

import asyncio
from collections.abc import AsyncIterator, Callable

import pytest
import uvloop

from sybline.amqp import connection, intake, publisher, server
from sybline.delivery import consumer
from tests.support.amqp import Amqp, serving_amqp
from tests.support.waiting import wait_for
from tests.unit.broker.amqp.steps import leftovers, renew

_SOON_S = 0.005


def pytest_asyncio_loop_factories() -> dict[str, Callable[[], asyncio.AbstractEventLoop]]:
    """Members run on uvloop, whose transports and TLS differ from asyncio's."""
    return {"uvloop": uvloop.new_event_loop}


@pytest.fixture
async def amqp() -> AsyncIterator[Amqp]:
    async with serving_amqp() as serving:
        yield serving


@pytest.fixture
async def member(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Amqp]:
    """Like `amqp`, with quick ticks and retries. Once its clients have gone, it must hold nothing for them."""
    for module, name in (
        (connection, "_TICK_S_MAX"),
        (server, "_TICK_S"),
        (publisher, "RETRY_S"),
        (intake, "RETRY_S"),
        (consumer, "RETRY_S"),
    ):
        monkeypatch.setattr(module, name, _SOON_S)
    async with serving_amqp() as serving:
        yield serving
        log = serving.api.log
        log.error, log.short, log.has_leader = None, None, True
        log.released.set()
        log.disk_answers.set()
        for client in serving.clients:
            await client.drop()

        def is_clean() -> bool:
            renew(serving)  # It repeats the commands that a test has made fail.
            return not leftovers(serving)

        try:
            await wait_for(is_clean, what="no leftovers", poll_s=0.002)
        finally:
            assert leftovers(serving) == {}
