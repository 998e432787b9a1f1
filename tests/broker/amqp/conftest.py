"""One member's AMQP listener on a real port, in front of a log in memory."""

from collections.abc import AsyncIterator

import pytest

from tests.support.amqp import Amqp, serving_amqp


@pytest.fixture
async def amqp() -> AsyncIterator[Amqp]:
    async with serving_amqp() as serving:
        yield serving
