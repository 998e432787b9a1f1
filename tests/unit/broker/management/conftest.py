"""The fixture of the management API's tests."""

from collections.abc import AsyncIterator

import pytest

from tests.support.api_server import Api
from tests.unit.broker.management.management_site import Site, serving_management


@pytest.fixture
async def site(api: Api) -> AsyncIterator[Site]:
    async with serving_management(api) as made:
        yield made
