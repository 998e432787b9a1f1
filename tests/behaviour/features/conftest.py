"""Short examples of the manual's rules: one file for each feature page, and one test for each rule."""

from collections.abc import AsyncIterator

import pytest

import sybline.testing
from tests.support.amqp import Amqp, serving_amqp


@pytest.fixture
async def broker() -> AsyncIterator[sybline.Broker]:
    async with sybline.testing.broker() as opened:
        yield opened


@pytest.fixture
async def amqp() -> AsyncIterator[Amqp]:
    async with serving_amqp() as serving:
        yield serving
