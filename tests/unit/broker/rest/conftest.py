"""The fixture of the REST tests."""

from collections.abc import AsyncIterator

import pytest

from tests.unit.broker.rest.rest_site import Site, serving_rest


@pytest.fixture
async def site() -> AsyncIterator[Site]:
    async with serving_rest() as made:
        yield made
