"""The fixture of the tests of logins without a password."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from tests.unit.broker.login.login_site import Site, serving_logins


@pytest.fixture
async def site(tmp_path: Path) -> AsyncIterator[Site]:
    async with serving_logins(tmp_path, oidc={"roles": "senders=PRODUCER, ops=ROOT, eu=PRODUCER@eu, own=late"}) as made:
        yield made
