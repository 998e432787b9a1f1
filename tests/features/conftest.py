"""Short examples of the manual's rules: one file for each feature page, and one test for each rule."""

from collections.abc import AsyncIterator

import pytest

import sybline.testing


@pytest.fixture
async def broker() -> AsyncIterator[sybline.Broker]:
    async with sybline.testing.broker() as opened:
        yield opened
