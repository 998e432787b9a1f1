"""One member's AMQP listener on a real port, in front of a log in memory."""

import asyncio
from collections.abc import AsyncIterator, Callable

import pytest
import uvloop

from tests.support.amqp import Amqp, serving_amqp


def pytest_asyncio_loop_factories() -> dict[str, Callable[[], asyncio.AbstractEventLoop]]:
    """Members run on uvloop, whose transports and TLS differ from asyncio's."""
    return {"uvloop": uvloop.new_event_loop}


@pytest.fixture
async def amqp() -> AsyncIterator[Amqp]:
    async with serving_amqp() as serving:
        yield serving
